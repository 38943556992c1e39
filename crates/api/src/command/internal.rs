//! Declares the internal commands that Quorate needs in addition to the Redis commands. Clients
//! cannot send internal commands over RESP.

use super::{CommandId as Id, Cost, Family, Flags, Format, Merge, Routing, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::KvGet, "KV.GET", 2, Family::Internal, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .flags(Flags::INTERNAL)
        .doc("0.1.0", "O(1)", "Value, revision and expiry of a string key.", "key"),
    Spec::data(Id::KvPut, "KV.PUT", 5, Family::Internal, Format(1), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .flags(Flags::INTERNAL)
        .doc("0.1.0", "O(1)", "Sets a string under a condition.", "key value condition ttl-ms"),
    Spec::data(Id::KvDelete, "KV.DELETE", 3, Family::Internal, Format(1), Cost::ByArguments)
        .write()
        .fast()
        .keys(1, 1, 1)
        .uses(&["RW delete"])
        .flags(Flags::INTERNAL)
        .doc("0.1.0", "O(1)", "Deletes a key under a condition.", "key condition"),
    Spec::data(Id::Revisions, "REVISIONS", -2, Family::Internal, Format(1), Cost::ByArguments)
        .read()
        .fast()
        .keys(1, -1, 1)
        .uses(&["RO"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.1.0",
            "O(N)",
            "The revisions of keys, 0 where absent, and the revision of the state read, for WATCH.",
            "key [key ...]",
        ),
    Spec::data(Id::KvContent, "KV.CONTENT", 2, Family::Internal, Format(2), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO access"])
        .flags(Flags::INTERNAL)
        .doc("0.2.0", "O(N)", "A value of any type, whole, for DUMP.", "key"),
    Spec::data(Id::KvRestore, "KV.RESTORE", -7, Family::Internal, Format(2), Cost::ByArguments)
        .grow()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.2.0",
            "O(N)",
            "Makes a collection of its elements, unless the key exists, for RESTORE.",
            "key ttl [REPLACE] [ABSTTL] type name value [name value ...]",
        ),
    Spec::data(Id::KvLoad, "KV.LOAD", -6, Family::Internal, Format(3), Cost::ByElements)
        .grow()
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.3.0",
            "O(N)",
            "As KV.RESTORE, for a large collection: each argument has many elements.",
            "key ttl replace absolute piece [piece ...]",
        ),
    Spec::data(Id::JsonRestore, "JSON.RESTORE", -6, Family::Internal, Format(5), Cost::ByElements)
        .grow()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.5.0",
            "O(N)",
            "RESTORE-PIECE with a JSON document, which needs a newer format and a work budget.",
            "key unix-time-milliseconds REPLACE type document",
        ),
    Spec::data(Id::SlotCount, "SLOT.COUNT", 2, Family::Internal, Format(3), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Slot(Merge::Sum))
        .doc("0.3.0", "O(N)", "How many keys a hash slot has, for CLUSTER.", "slot"),
    Spec::data(Id::SlotKeys, "SLOT.KEYS", 3, Family::Internal, Format(3), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Slot(Merge::Truncate))
        .doc("0.3.0", "O(N)", "Keys of a hash slot, for CLUSTER.", "slot count"),
    Spec::data(Id::KvList, "KV.LIST", -6, Family::Internal, Format(3), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Database(Merge::Page))
        .doc(
            "0.3.0",
            "O(N)",
            "A page of keys in byte order, with their types, revisions, expiries and sizes.",
            "prefix separator pattern type limit [after]",
        ),
    Spec::data(Id::KvDescribe, "KV.DESCRIBE", 2, Family::Internal, Format(3), Cost::ByElements)
        .read()
        .keys(1, 1, 1)
        .uses(&["RO"])
        .flags(Flags::INTERNAL)
        .doc("0.3.0", "O(1)", "Type, revision, expiry and size of a key.", "key"),
    Spec::data(Id::StageBegin, "STAGE.BEGIN", 1, Family::Internal, Format(2), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.2.0", "O(1)", "Begins a collection that has no key yet.", ""),
    Spec::data(Id::StagePut, "STAGE.PUT", 4, Family::Internal, Format(2), Cost::ByArguments)
        .grow()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.2.0", "O(N)", "Adds a piece to a staged collection.", "object number records"),
    Spec::data(
        Id::StagePublish,
        "STAGE.PUBLISH",
        -11,
        Family::Internal,
        Format(2),
        Cost::ByArguments,
    )
    .write()
    .keys(8, 8, 1)
    .counted_keys(9)
    .uses(&["OW update", "RO access"])
    .flags(Flags::INTERNAL)
    .routing(Routing::OwnGroup)
    .doc(
        "0.2.0",
        "O(N) where N is the number of sources.",
        "Gives a staged collection its key, unless a source has changed.",
        "object pieces command db replace record versions destination numkeys key [key ...]",
    ),
    Spec::data(Id::StageDrop, "STAGE.DROP", 2, Family::Internal, Format(2), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.2.0", "O(1)", "Gives up a staged object.", "object"),
    Spec::data(Id::StageAppend, "STAGE.APPEND", 4, Family::Internal, Format(7), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.7.0", "O(N)", "Adds a piece to a staged request.", "object number bytes"),
    Spec::data(Id::StageRun, "STAGE.RUN", 2, Family::Internal, Format(7), Cost::ByElements)
        .grow()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.7.0", "O(N)", "Applies a script's staged effects, and removes them.", "object"),
    Spec::data(Id::StageExec, "STAGE.EXEC", 2, Family::Internal, Format(7), Cost::ByElements)
        .write()
        .flags(Flags::INTERNAL.with(Flags::TRIED))
        .routing(Routing::OwnGroup)
        .doc("0.7.0", "O(N)", "Asks the leader to execute a staged transaction.", "object"),
    Spec::data(Id::ClockOffset, "CLOCK.OFFSET", 4, Family::Internal, Format(7), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.7.0", "O(1)", "Records a step of the wall clock.", "log-ms wall-ms hold-ms"),
    Spec::data(Id::AclPut, "ACL.PUT", 5, Family::Internal, Format(2), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc(
            "0.2.0",
            "O(N) where N is the length of the rules.",
            "Gives a user its rules, unless it was changed since.",
            "name changed keeps rules",
        ),
    Spec::data(Id::AclDelete, "ACL.DELETE", -2, Family::Internal, Format(2), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc("0.2.0", "O(N)", "Deletes users.", "name [name ...]"),
    Spec::data(Id::AclRoles, "ACL.ROLES", -3, Family::Internal, Format(4), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc(
            "0.4.0",
            "O(N) where N is the number of roles, and of users that hold one.",
            "Changes a role or etcd's authentication, unless any of them was changed since.",
            "changed <PUT name permissions | DELETE name | ENABLE | DISABLE>",
        ),
    Spec::data(Id::AlarmSet, "ALARM.SET", 3, Family::Internal, Format(4), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Root)
        .doc("0.4.0", "O(1)", "Raises or disarms etcd's alarm NOSPACE.", "member raised"),
    Spec::data(Id::SharedList, "SHARED.LIST", 1, Family::Internal, Format(4), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.4.0", "O(N)", "Lists what a shard has copied from the root.", ""),
    Spec::data(Id::SharedDiff, "SHARED.DIFF", 2, Family::Internal, Format(4), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.4.0", "O(N)", "Compares the root with the list of a shard.", "list"),
    Spec::data(Id::SharedCopy, "SHARED.COPY", 2, Family::Internal, Format(4), Cost::ByElements)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.4.0", "O(N)", "Gives a shard the changes of the root.", "difference"),
    Spec::data(Id::ImportStatus, "IMPORT.STATUS", 1, Family::Internal, Format(3), Cost::ByValues)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Root)
        .doc("0.3.0", "O(1)", "Returns the last step of the import that is under way.", ""),
    Spec::data(Id::ImportStep, "IMPORT.STEP", -4, Family::Internal, Format(3), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Root)
        .doc("0.3.0", "O(1)", "Stores a step of an import.", "previous step position [HOLD]"),
    Spec::data(Id::ImportEnd, "IMPORT.END", 1, Family::Internal, Format(3), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::AllGroups(Merge::First))
        .doc("0.3.0", "O(1)", "Forgets the import that is under way.", ""),
    Spec::data(
        Id::BackupRecord,
        "BACKUP.RECORD",
        4,
        Family::Internal,
        Format(3),
        Cost::ByArguments,
    )
    .write()
    .flags(Flags::INTERNAL)
    .routing(Routing::Root)
    .doc("0.3.0", "O(1)", "Replaces the record of backups.", "version not-before content"),
    Spec::data(Id::KeyEvents, "KEY.EVENTS", 2, Family::Internal, Format(2), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc("0.2.0", "O(1)", "Chooses which keyspace notifications are published.", "classes"),
    Spec::data(Id::ScriptLoad, "SCRIPT.LOAD", 2, Family::Internal, Format(2), Cost::ByElements)
        .write()
        .tried()
        .flags(Flags::INTERNAL)
        .routing(Routing::AllGroups(Merge::First))
        .doc("0.1.0", "O(N)", "Checks a script and has it kept.", "script"),
    Spec::data(Id::ScriptKeep, "SCRIPT.KEEP", 4, Family::Internal, Format(2), Cost::ByValues)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.1.0", "O(1)", "Keeps a script under its SHA1.", "sha1 script origin"),
    Spec::data(
        Id::ScriptExists,
        "SCRIPT.EXISTS",
        -2,
        Family::Internal,
        Format(2),
        Cost::ByArguments,
    )
    .read()
    .flags(Flags::INTERNAL)
    .routing(Routing::AllGroups(Merge::And))
    .doc("0.1.0", "O(N)", "Whether there are scripts of these SHA1s.", "sha1 [sha1 ...]"),
    Spec::data(Id::ScriptFlush, "SCRIPT.FLUSH", 1, Family::Internal, Format(2), Cost::ByElements)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::AllGroups(Merge::First))
        .doc("0.1.0", "O(N)", "Forgets all scripts.", ""),
    Spec::data(
        Id::AttemptRefused,
        "ATTEMPT.REFUSED",
        2,
        Family::Internal,
        Format(3),
        Cost::ByArguments,
    )
    .write()
    .flags(Flags::INTERNAL)
    .routing(Routing::OwnGroup)
    .doc("0.3.0", "O(1)", "Ends the wait of a blocked client with an OOM error.", "text"),
    Spec::data(Id::ScriptUsed, "SCRIPT.USED", 2, Family::Internal, Format(3), Cost::ByValues)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.3.0", "O(1)", "Keeps a script from being the next that is forgotten.", "sha1"),
    Spec::data(Id::FunctionLoad, "FUNCTION.LOAD", 3, Family::Internal, Format(3), Cost::ByElements)
        .grow()
        .tried()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc("0.3.0", "O(N)", "Runs a library, and has it stored.", "policy code"),
    Spec::data(
        Id::FunctionRestore,
        "FUNCTION.RESTORE",
        -2,
        Family::Internal,
        Format(3),
        Cost::ByElements,
    )
    .grow()
    .tried()
    .flags(Flags::INTERNAL)
    .routing(Routing::Shared)
    .doc("0.3.0", "O(N)", "Runs libraries, and has them stored.", "policy [code ...]"),
    Spec::data(Id::FunctionPut, "FUNCTION.PUT", -2, Family::Internal, Format(3), Cost::ByElements)
        .grow()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc(
            "0.3.0",
            "O(N)",
            "Stores libraries with their functions, or none of them.",
            "policy [library sha1 code listing ...]",
        ),
    Spec::data(
        Id::FunctionDelete,
        "FUNCTION.DELETE",
        2,
        Family::Internal,
        Format(3),
        Cost::ByElements,
    )
    .write()
    .flags(Flags::INTERNAL)
    .routing(Routing::Shared)
    .doc("0.3.0", "O(N)", "Removes a library.", "library"),
    Spec::data(
        Id::FunctionFlush,
        "FUNCTION.FLUSH",
        1,
        Family::Internal,
        Format(3),
        Cost::ByElements,
    )
    .write()
    .flags(Flags::INTERNAL)
    .routing(Routing::Shared)
    .doc("0.3.0", "O(N)", "Removes all libraries.", ""),
    Spec::data(
        Id::FunctionList,
        "FUNCTION.LIST",
        -2,
        Family::Internal,
        Format(3),
        Cost::ByElements,
    )
    .read()
    .flags(Flags::INTERNAL)
    .routing(Routing::Root)
    .doc("0.3.0", "O(N)", "Libraries with their functions.", "pattern [WITHCODE]"),
    Spec::data(Id::FunctionDump, "FUNCTION.DUMP", 1, Family::Internal, Format(3), Cost::ByElements)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Root)
        .doc("0.3.0", "O(N)", "The code of each library.", ""),
    Spec::data(
        Id::FunctionStats,
        "FUNCTION.STATS",
        -1,
        Family::Internal,
        Format(3),
        Cost::ByArguments,
    )
    .read()
    .flags(Flags::INTERNAL)
    .routing(Routing::Root)
    .doc(
        "0.3.0",
        "O(1)",
        "The numbers of libraries and functions, or also of scripts.",
        "[SCRIPTS]",
    ),
    Spec::data(Id::MemoryLimit, "MEMORY.LIMIT", 2, Family::Internal, Format(3), Cost::ByElements)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc("0.3.0", "O(N)", "Sizes the tables of requests and of scripts for a limit.", "bytes"),
    // SET with IFDEQ or IFDNE. It hashes the old value, so its arguments don't limit its work.
    Spec::data(Id::SetDigest, "SET.DIGEST", -5, Family::Internal, Format(3), Cost::ByElements)
        .grow()
        .keys(1, 1, 1)
        .uses(&["RW access update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.3.0",
            "O(N)",
            "SET with a condition on the digest.",
            "key value option [option ...]",
        ),
    Spec::data(Id::EvictionSet, "EVICTION.SET", -3, Family::Internal, Format(3), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc("0.3.0", "O(1)", "Changes settings of eviction.", "name value [name value ...]"),
    Spec::data(Id::CacheAdd, "CACHE.ADD", -3, Family::Internal, Format(5), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc(
            "0.5.0",
            "O(N) where N is the number of prefixes.",
            "Adds prefixes to the cache list, which limits eviction. Returns the new list.",
            "database prefix [database prefix ...]",
        ),
    Spec::data(Id::CacheRemove, "CACHE.REMOVE", -4, Family::Internal, Format(5), Cost::ByArguments)
        .write()
        .flags(Flags::INTERNAL)
        .routing(Routing::Shared)
        .doc(
            "0.5.0",
            "O(N) where N is the number of prefixes.",
            "Removes prefixes from the cache list. Only FORCE may leave the list empty.",
            "<SAFE | FORCE> database prefix [database prefix ...]",
        ),
    Spec::data(Id::CacheList, "CACHE.LIST", 1, Family::Internal, Format(5), Cost::ByValues)
        .read()
        .flags(Flags::INTERNAL)
        .routing(Routing::Root)
        .doc("0.5.0", "O(N) where N is the number of prefixes.", "Returns the cache list.", ""),
    // The next four commands undo a pop whose reply was never delivered. They ignore the memory
    // limit, because a producer may already have filled the space that the pop freed.
    Spec::data(Id::ListReturn, "LIST.RETURN", -4, Family::List, Format(6), Cost::ByArguments)
        .grow()
        .drains()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .flags(Flags::INTERNAL)
        .doc("0.6.0", "O(N)", "Pushes popped elements back.", "key <LEFT | RIGHT> element ..."),
    Spec::data(Id::ListUnmove, "LIST.UNMOVE", 6, Family::List, Format(6), Cost::ByElements)
        .grow()
        .drains()
        .keys(1, 2, 1)
        .uses(&["RW insert", "RW delete"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.6.0",
            "O(N)",
            "Moves an element back to the source of an LMOVE, if it is still in the destination.",
            "source destination <LEFT | RIGHT> <LEFT | RIGHT> element",
        ),
    Spec::data(Id::ZsetReturn, "ZSET.RETURN", -5, Family::SortedSet, Format(6), Cost::ByArguments)
        .grow()
        .drains()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW insert"])
        .flags(Flags::INTERNAL)
        .doc("0.6.0", "O(N log M)", "Adds popped members back.", "key NX score member ..."),
    Spec::data(Id::StreamReturn, "STREAM.RETURN", 8, Family::Stream, Format(6), Cost::ByElements)
        .grow()
        .drains()
        .keeps_keys()
        .keys(1, 1, 1)
        .uses(&["RW update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.6.0",
            "O(N)",
            "Makes a group's latest entries new again, unless a consumer has received them since.",
            "key first last count group consumer <ACK | NOACK>",
        ),
    Spec::data(Id::Evict, "EVICT", -3, Family::Internal, Format(3), Cost::ByArguments)
        .write()
        .keys(2, -1, 1)
        .uses(&["RM delete"])
        .flags(Flags::INTERNAL)
        .routing(Routing::OwnGroup)
        .doc(
            "0.3.0",
            "O(N)",
            "Evicts keys, unless they were written since.",
            "revision key [key ...]",
        ),
    Spec::data(Id::KvUsed, "KV.USED", -7, Family::Internal, Format(3), Cost::ByElements)
        .grow()
        .keys(1, 1, 1)
        .uses(&["OW update"])
        .flags(Flags::INTERNAL)
        .doc(
            "0.3.0",
            "O(N)",
            "A write for RESTORE, with the key's idle time or frequency.",
            "key seconds frequency command key arg [arg ...]",
        ),
];
