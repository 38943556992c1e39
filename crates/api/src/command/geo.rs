//! Declares the geospatial commands, which store coordinates in sorted sets.

use super::{CommandId as Id, Cost, Family, Format, Spec};

const SEARCH_COMPLEXITY: &str = "O(N+log(M)) where N is the number of members in the geohash cells that cover the search area, \
     and M the number of all members.";

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Geoadd, "GEOADD", -5, Family::Geo, Format(2), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .doc(
            "3.2.0",
            "O(log(N)) for each member added, where N is the size of the sorted set.",
            "Adds members with coordinates to a sorted set, which is created if it doesn't exist.",
            "key [NX | XX] [CH] longitude latitude member [longitude latitude member ...]",
        ),
    Spec::data(Id::Geodist, "GEODIST", -4, Family::Geo, Format(2), Cost::ByArguments)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "3.2.0",
            "O(1)",
            "Returns the distance between two members.",
            "key member1 member2 [M | KM | FT | MI]",
        ),
    Spec::data(Id::Geohash, "GEOHASH", -2, Family::Geo, Format(2), Cost::ByArguments)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "3.2.0",
            "O(1) for each member.",
            "Returns the positions of members as geohashes.",
            "key [member [member ...]]",
        ),
    Spec::data(Id::Geopos, "GEOPOS", -2, Family::Geo, Format(2), Cost::ByArguments)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "3.2.0",
            "O(1) for each member.",
            "Returns the longitudes and latitudes of members.",
            "key [member [member ...]]",
        ),
    Spec::data(Id::Geosearch, "GEOSEARCH", -7, Family::Geo, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "6.2.0",
            SEARCH_COMPLEXITY,
            "Returns the members in a circle or a rectangle.",
            "key <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS radius <M | KM | \
             FT | MI> | BYBOX width height <M | KM | FT | MI>> [ASC | DESC] [COUNT count [ANY]] \
             [WITHCOORD] [WITHDIST] [WITHHASH]",
        ),
    Spec::data(Id::Geosearchstore, "GEOSEARCHSTORE", -8, Family::Geo, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 2, 1)
        .uses(&["OW update", "RO access"])
        .doc(
            "6.2.0",
            SEARCH_COMPLEXITY,
            "Stores the members in a circle or a rectangle as a sorted set.",
            "destination source <FROMMEMBER member | FROMLONLAT longitude latitude> <BYRADIUS \
             radius <M | KM | FT | MI> | BYBOX width height <M | KM | FT | MI>> [ASC | DESC] \
             [COUNT count [ANY]] [STOREDIST]",
        ),
    Spec::data(Id::Georadius, "GEORADIUS", -6, Family::Geo, Format(2), Cost::ByElements)
        .grow()
        .copies()
        .keys(1, 1, 1)
        .stored_key(6)
        .uses(&["RO access", "OW update"])
        .doc(
            "3.2.0",
            SEARCH_COMPLEXITY,
            "Returns the members within a radius of a coordinate, or stores them as a sorted set.",
            "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
             [COUNT count [ANY]] [ASC | DESC] [STORE key] [STOREDIST key]",
        ),
    Spec::data(Id::GeoradiusRo, "GEORADIUS_RO", -6, Family::Geo, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .doc(
            "3.2.10",
            SEARCH_COMPLEXITY,
            "Returns the members within a radius of a coordinate.",
            "key longitude latitude radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] \
             [COUNT count [ANY]] [ASC | DESC]",
        ),
    Spec::data(
        Id::Georadiusbymember,
        "GEORADIUSBYMEMBER",
        -5,
        Family::Geo,
        Format(2),
        Cost::ByElements,
    )
    .grow()
    .copies()
    .keys(1, 1, 1)
    .stored_key(5)
    .uses(&["RO access", "OW update"])
    .doc(
        "3.2.0",
        SEARCH_COMPLEXITY,
        "Returns the members within a radius of a given member, or stores them as a sorted set.",
        "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count \
             [ANY]] [ASC | DESC] [STORE key] [STOREDIST key]",
    ),
    Spec::data(
        Id::GeoradiusbymemberRo,
        "GEORADIUSBYMEMBER_RO",
        -5,
        Family::Geo,
        Format(2),
        Cost::ByElements,
    )
    .read()
    .keys(1, 1, 1)
    .uses(&["RO access"])
    .doc(
        "3.2.10",
        SEARCH_COMPLEXITY,
        "Returns the members within a radius of a given member.",
        "key member radius <M | KM | FT | MI> [WITHCOORD] [WITHDIST] [WITHHASH] [COUNT count \
             [ANY]] [ASC | DESC]",
    ),
];
