//! The requests and responses of a node, for applications that run a [`Server`](crate::Server).

// Releases up to 0.5.0 exported all of `quorate_api`, so every path in this file must keep working.
// Add an item only if applications need it. Never re-export a module or use a glob, because every
// item that is added to that module later would become part of the library.

pub use quorate_api::{
    AdminReply, AdminRequest, Answer, Api, Args, Backup, Call, Caution, Channels, CommandId,
    Consistency, Delivery, Error, ErrorCode, Event, EventKind, EventPlace, EvictionOrder,
    EvictionPolicy, EvictionSettings, Figures, Handle, Histogram, Idempotency, KeyEvents, Kind,
    MemberPolicy, Message, OwnedArgs, OwnedCall, Place, Reply, ReplyError, Request, Session, Span,
    Spec, Status, Subscriber, Topic, TopicCounts, TopicKind, Topology, Transaction, Watch,
    double::double,
};

#[doc(hidden)]
pub mod acl {
    pub use quorate_api::acl::{
        AclVersion, Caller, DEFAULT_USER, Denied, Ended, IN_SCRIPT, Known, LOGIN_WAIT_MAX, Logins,
        Permission, Proof, ROLES_FORMAT, ROOT, Role, Roles, Roster, Rules, User, Users,
        WatchRights, Way, Wrong, catch_up_for_login, digest, gives_a_role, is_name, merge, sought,
    };
}

#[doc(hidden)]
pub mod address {
    pub use quorate_api::address::split;
}

#[doc(hidden)]
pub mod admin {
    pub use quorate_api::admin::{AdminReply, AdminRequest, Caution, Place};
}

/// The alarms in the status of a node.
pub mod alarm {
    pub use quorate_api::alarm::{Alarm, AlarmKind, AlarmKinds, AlarmScope, raising_memory};
}

#[doc(hidden)]
#[allow(clippy::module_inception, reason = "the path is released")]
pub mod api {
    pub use quorate_api::api::{Administering, Answer, Api, CatchingUp, Session};
}

#[doc(hidden)]
pub mod args {
    pub use quorate_api::args::{Args, OwnedArgs, Span};
}

#[doc(hidden)]
pub mod audit {
    pub use quorate_api::audit::{
        Actor, Audit, AuditStats, OpenRecord, Outcome, Record, Sender, Sink, Subject, printable,
    };
}

#[doc(hidden)]
pub mod backup {
    pub use quorate_api::backup::{
        Age, Backing, Backup, BackupStatus, Export, Failure, HISTORY_BYTES_MAX, History, Maker,
        Restorable, Schedule, ShardHistory, Success, Target,
    };

    pub mod archive {
        pub use quorate_api::backup::archive::{
            ArchiveCounts, ArchiveStatus, Errand, Gap, Point, Reach, Run,
        };
    }
}

#[doc(hidden)]
pub mod call {
    pub use quorate_api::call::{Call, Consistency, Idempotency, OwnedCall, Transaction, Watch};
}

#[doc(hidden)]
pub mod channels {
    pub use quorate_api::channels::{
        Channels, Delivery, Inquiry, Message, NoChannels, SentinelEvent, Subscriber, Telling, Told,
        Topic, TopicCounts, TopicKind,
    };
}

#[doc(hidden)]
pub mod command {
    pub use quorate_api::command::{
        CATEGORIES, Categories, CommandId, Cost, FORMAT_NEWEST, Family, Flags, Keys, Spec, all,
        arity_fits, by_id, format_refusal, lookup, needs_upgrade, spec,
    };

    pub mod missing {
        pub use quorate_api::command::missing::{MISSING, MISSING_SUBCOMMANDS, why, why_not_in};
    }

    pub mod subcommand {
        pub use quorate_api::command::subcommand::{
            SUBCOMMANDS, Subcommand, find, is_container, of,
        };
    }
}

#[doc(hidden)]
pub mod counters {
    pub use quorate_api::counters::{Category, Counter, add_counters};
}

#[doc(hidden)]
pub mod double {
    pub use quorate_api::double::double;
}

#[doc(hidden)]
pub mod duration {
    pub use quorate_api::duration::{
        LONGEST, MILLISECOND, SECOND, parse, parse_seconds, rounded, show,
    };
}

#[doc(hidden)]
pub mod error {
    pub use quorate_api::error::{DISK_FULL, Error, LEADER_SILENT};
}

#[doc(hidden)]
pub mod event {
    pub use quorate_api::event::{Event, EventKind, EventPlace};
}

#[doc(hidden)]
pub mod eviction {
    pub use quorate_api::eviction::{EvictionOrder, EvictionPolicy, EvictionSettings};
}

#[doc(hidden)]
pub mod figures {
    pub use quorate_api::figures::{
        APPLY, CLOCK_AHEAD, COMMIT, DISK_DELAY, FSYNC, Figure, Figures, Kind, Labels, ROUND_TRIP,
        Value, seconds,
    };
}

#[doc(hidden)]
pub mod functions {
    pub use quorate_api::functions::{
        Definition, Library, NOT_FOUND, OVERHEAD_BYTES, Policy, REPEAT, Running, not_found,
        too_large,
    };
}

#[doc(hidden)]
pub mod glob {
    pub use quorate_api::glob::{Pattern, escaped, literal_prefix, matches};
}

#[doc(hidden)]
pub mod growth {
    pub use quorate_api::growth::{Order, SplitProgress, SplitStep};
}

#[doc(hidden)]
pub mod handle {
    pub use quorate_api::handle::{Handle, Request, Requests, channel, serve};
}

#[doc(hidden)]
pub mod key_events {
    pub use quorate_api::key_events::{Class, KeyEvents};
}

#[doc(hidden)]
pub mod limits {
    pub use quorate_api::limits::{
        ARGS_MAX, CHANNEL_BYTES_MAX, COMMAND_BYTES_MAX, CONNECTIONS_MAX, DATABASES,
        DROPPED_KEYS_MAX, ENTRY_BYTES_MAX, ENTRY_BYTES_TARGET, ENTRY_COMMANDS_MAX, ETCD_CALLS_MAX,
        ETCD_CONNECTION_CALLS_MAX, ETCD_SMALL_REQUEST_BYTES_MAX, ETCD_STRANGER_BYTES_MAX,
        ETCD_STRANGER_CALLS_MAX, FUNCTION_NAME_BYTES_MAX, HTTP_HEADER_BYTES_MAX,
        HTTP_LINGER_BYTES_MAX, ID_BYTES_MAX, IDEMPOTENCY_KEY_BYTES_MAX, IMPORT_POSITION_BYTES_MAX,
        INDEX_DEFINITION_BYTES_MAX, INDEXES_MAX, INDEXES_PER_KEY_MAX, INLINE_BYTES_MAX,
        JSON_MSET_BYTES_MAX, JSON_RESP_DEPTH_MAX, KEY_BYTES_MAX, LEASE_END_BYTES_MAX,
        LEASE_SECONDS_MAX, LEASE_SECONDS_MIN, LEASE_STEP_MS_MAX, LIBRARIES_BYTES_MAX,
        MACHINE_SHARDS_MAX, MEMBERS_MAX, MESSAGE_BYTES_MAX, NESTING_MAX, OUTPUT_BYTES_MAX,
        OUTPUT_BYTES_PAUSE, PENDING_BYTES_MAX, PIPELINE_COMMANDS_MAX, PREFIX_BYTES_MAX,
        PREFIXES_MAX, REFUSED_BYTES_MAX, ROLES_BYTES_MAX, SEARCH_RECORDS_MAX, SHARDS_MAX,
        SUBSCRIBER_BYTES_MAX, SUBSCRIPTION_BYTES_MAX, SUBSCRIPTIONS_MAX, TRANSACTION_COMMANDS_MAX,
        TXN_DEPTH_MAX, TXN_OPS_MAX, TXN_OPS_RAISED_MAX, TXN_OPS_TOTAL_MAX, UNREAD_BYTES_EASY,
        UNREAD_BYTES_FREE, UNREAD_BYTES_MAX, UNREAD_PAUSE_MS_MAX, UNREAD_STALL_MS_MAX,
        USER_BYTES_MAX, USER_NAME_BYTES_MAX, USERS_MAX, VALUE_BYTES_MAX, VOTERS_MAX,
        WATCHER_BYTES_MAX, WATCHERS_MAX, WATCHES_MAX,
    };
}

#[doc(hidden)]
pub mod log {
    pub use quorate_api::log::{Command, Entry, Excerpt};
}

#[doc(hidden)]
pub mod name {
    pub use quorate_api::name::check_name;
}

#[doc(hidden)]
pub mod namespace {
    pub use quorate_api::namespace::{NAMESPACES_FORMAT, NamespaceId, Namespaces, SLOTS_ONLY};
}

#[doc(hidden)]
pub mod placement {
    pub use quorate_api::placement::{LayoutStatus, MachineLoad, Move, Wanted};
}

#[doc(hidden)]
pub mod policy {
    pub use quorate_api::policy::MemberPolicy;
}

#[doc(hidden)]
pub mod prefix {
    pub use quorate_api::prefix::{KeyRange, Prefix, PrefixMap, PrefixSet};
}

#[doc(hidden)]
pub mod reply {
    pub use quorate_api::reply::{ErrorCode, Reply, ReplyError};
}

#[doc(hidden)]
pub mod scope {
    pub use quorate_api::scope::{
        CrossSlot, Denial, FullScope, Need, Scope, ScopedSession, changes_shared, is_cross_slot,
        is_divided, is_scoped_by_first_key, matched_start, may_refuse, named_keys, reaches_keys,
        refuses, refuses_together, searched_prefixes, several_slots,
    };
}

#[doc(hidden)]
pub mod search {
    pub use quorate_api::search::{
        Request, declared_prefixes, has_prefix_of, index_exists, no_such_index, restrict,
        unknown_index,
    };
}

/// Shards and their hash slots.
pub mod shards {
    pub use quorate_api::shards::{
        KeySet, Ownership, ShardId, ShardMap, ShardStatus, Slots, Split, by_cause, name_groups,
        who_leads,
    };
}

#[doc(hidden)]
pub mod size {
    pub use quorate_api::size::{parse, rounded, show};
}

#[doc(hidden)]
pub mod slot {
    pub use quorate_api::slot::{SLOTS, slot};
}

/// The parts of the status of a node.
pub mod status {
    pub use quorate_api::status::{MemberStatus, REDIS_VERSION, Role, ScriptCalls, Status, Wish};
}

#[doc(hidden)]
pub mod stream_fields {
    pub use quorate_api::stream_fields::{put, read};
}

#[doc(hidden)]
pub mod stub {
    pub use quorate_api::stub::Stub;
}

#[doc(hidden)]
pub mod topology {
    pub use quorate_api::topology::{Group, MASTER_NAME, Master, Member, Topology, node_id};
}

#[doc(hidden)]
pub mod tracking {
    pub use quorate_api::tracking::{
        INVALIDATIONS_BYTES_MAX, Invalidation, Invalidations, Keys, TRACKED_BYTES_MAX,
        TRACKED_KEYS_DEFAULT, TRACKED_PREFIX_BYTES_MAX, TRACKED_PREFIXES_MAX, Tracker,
        TrackingFigures,
    };
}

#[doc(hidden)]
pub mod traffic {
    pub use quorate_api::traffic::{
        BlockedGuard, OBSERVERS_MAX, Observed, Observer, Origin, ScriptRun, Tap,
    };
}

#[doc(hidden)]
pub mod versioned {
    pub use quorate_api::versioned::{
        ALARM_RAISED, Changes, ChangesResponse, Client, Compact, Compare, CompareOp, CompareTarget,
        DeleteRange, DeleteRangeResponse, Event, EventKind, Failure, Footprint, Header, Import,
        ImportStep, ImportedLease, KeyRange, KeyValue, LONG_TXN_FORMAT, LeaseGrant, LeaseKeepAlive,
        LeaseList, LeaseListResponse, LeaseResponse, LeaseRevoke, LeaseTimeToLive,
        LeaseTimeToLiveResponse, Notices, Op, OpResponse, Put, PutResponse, RangeRequest,
        RangeResponse, Ranges, Refusal, Request, Response, SortOrder, SortTarget, Txn, TxnLimits,
        TxnResponse, UsedRange, first,
    };

    pub mod election {
        pub use quorate_api::versioned::election::{Observed, Observer, proclaim};
    }

    pub mod lock {
        pub use quorate_api::versioned::lock::{
            Claim, Held, Outcome, Waiter, acquire, contenders, holder, is_held, key, release,
        };
    }

    pub mod parse {
        pub use quorate_api::versioned::parse::{
            Lease, OwnKeys, Parsed, RANGES_FORMAT, Within, changes, compact, delete, import, lease,
            lease_in_format, put, range, txn, txn_within,
        };
    }

    pub mod watch {
        pub use quorate_api::versioned::watch::{
            Notice, WatchId, WatchRefusal, WatchRequest, WatchStream, Watcher,
        };
    }
}
