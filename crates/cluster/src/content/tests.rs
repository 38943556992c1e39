//! Tests that [`Content`] covers every record that the `keyspace` and `replica` crates store.
//!
//! Those crates keep their records private, so the tests read the declarations from the source. If
//! a test fails, assign the new record to a kind of content, and add a variant if none fits. Use
//! `INTERNAL` only for a record that users would not miss in a copy of their data.

use std::collections::BTreeSet;
use std::path::Path;

use super::{Content, Kind, alternatives};

/// The names of some constants or fields in the source, separated by spaces, and the kind of
/// content that is stored under those names.
type ContentMapping = (&'static str, Option<Content>);

const INTERNAL: Option<Content> = None;

/// The tags of the storage engine's key spaces. All Redis data types share the same spaces, so one
/// [`Content::Keys`] stands for all types.
const SPACES: &[ContentMapping] = &[
    ("META SUB SLOT EXPIRY FIELDS", Some(Content::Keys(Kind::String))),
    ("PRESENT PAST CHANGES", Some(Content::VersionedKeys)),
    ("LEASE_KEYS LEASES DEADLINES", Some(Content::Leases)),
    // See `SYSTEM_RECORDS`.
    ("SYSTEM", INTERNAL),
];

const SYSTEM_RECORDS: &[ContentMapping] = &[
    ("VERSIONED", Some(Content::VersionedKeys)),
    ("INDEX_SCHEMA INDEX_STATE", Some(Content::SearchIndexes)),
    ("FUNCTIONS", Some(Content::Functions)),
    ("SCRIPTS", Some(Content::Scripts)),
    ("USERS", Some(Content::Users)),
    ("ROLES ROLE_REVISIONS", Some(Content::Roles)),
    ("CACHES", Some(Content::Caches)),
    ("KEY_EVENTS EVICTION", Some(Content::ReplicatedSettings)),
    ("FORMAT STATE DATABASES HOUSEKEEPING TOMBSTONE GARBAGE ORPHAN STAGED COPIED", INTERNAL),
    ("ONCE_TABLE ONCE ONCE_ORDER MEMORY_LIMIT IMPORT BACKUPS ALARMS", INTERNAL),
    ("CLOCK_OFFSET CONVERTED_FROM", INTERNAL),
    // See `CATALOG`.
    ("NODE", INTERNAL),
];

const CATALOG: &[ContentMapping] = &[
    ("members", Some(Content::Members)),
    ("shards split", Some(Content::ShardLayout)),
    ("presentation", Some(Content::ReplicatedSettings)),
    ("forked_at format taken_over", INTERNAL),
];

const MEMBERS: &[ContentMapping] = &[
    ("present gone zones", Some(Content::Members)),
    ("policy", Some(Content::MemberPolicy)),
    ("forking highest_in_split", INTERNAL),
];

const LAYOUT: &[ContentMapping] = &[
    ("map placement wanted_shards wanted_prefixes", Some(Content::ShardLayout)),
    ("quotas", Some(Content::Quotas)),
    ("version initial_members initial_shards initial_format", INTERNAL),
    ("split wish made_by moves leaving", INTERNAL),
];

#[expect(clippy::disallowed_methods, reason = "the test compares the list with the source")]
fn source(file: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file);
    std::fs::read_to_string(path).expect(file)
}

/// Returns the names of the file's top-level constants that have the type `u8`.
fn tags(file: &str) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for line in source(file).lines().filter(|line| line.starts_with(['c', 'p'])) {
        let declaration = line.split_once("const ").and_then(|it| it.1.split_once(": u8 = "));
        names.extend(declaration.map(|(name, _)| name.to_owned()));
    }
    names
}

/// Returns the names of the fields of the struct `name`.
fn fields(file: &str, name: &str) -> BTreeSet<String> {
    let text = source(file);
    let (_, rest) = text.split_once(&format!("pub struct {name} {{\n")).expect(name);
    let mut names = BTreeSet::new();
    for line in rest.lines().take_while(|line| *line != "}") {
        if let Some((start, _)) = line.split_once(": ")
            && !line.trim_start().starts_with("//")
        {
            names.extend(start.split(' ').next_back().map(str::to_owned));
        }
    }
    names
}

#[test]
fn every_stored_record_belongs_to_a_kind_of_content_or_is_internal() {
    for (declared, rows) in [
        (tags("keyspace/src/layout/space.rs"), SPACES),
        (tags("keyspace/src/layout/system_space.rs"), SYSTEM_RECORDS),
        (fields("replica/src/state/catalog.rs", "Catalog"), CATALOG),
        (fields("replica/src/encoding/members.rs", "Members"), MEMBERS),
        (fields("replica/src/encoding/shards.rs", "Layout"), LAYOUT),
    ] {
        let names = rows.iter().flat_map(|(names, _)| names.split(' '));
        let assigned = BTreeSet::from_iter(names.map(str::to_owned));
        let differing = Vec::from_iter(declared.symmetric_difference(&assigned));
        assert!(differing.is_empty(), "update the tables of {} for {differing:?}", file!());
    }
}

#[test]
fn every_replicated_kind_of_content_has_a_stored_record() {
    let rows = [SPACES, SYSTEM_RECORDS, CATALOG, MEMBERS, LAYOUT].concat();
    for content in Content::all() {
        let needs_row = !matches!(content, Content::Keys(_) | Content::NodeSettings);
        assert!(!needs_row || rows.iter().any(|row| row.1 == Some(content)), "{content:?}");
    }
}

#[test]
fn a_list_of_content_kinds_is_joined_with_commas_and_or() {
    assert_eq!(alternatives(|it| it == Content::Users), "users");
    let three = [Content::Quotas, Content::Keys(Kind::Zset), Content::Users];
    assert_eq!(alternatives(|it| three.contains(&it)), "sorted sets, users or quotas");
}
