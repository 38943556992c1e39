//! Defines the flags and help of `quorate serve`, grouped by topic.
//!
//! A row with [`Flag::sets`] is the whole definition of a startup setting. A runtime setting is
//! defined in [`quorate_api::settings`], and its [`Flag::setting`] row only determines its position
//! in the help. [`crate::settings`] reads the remaining flags, which must be validated together.

use std::ops::RangeInclusive;

use quorate::address::Address;
use quorate::guard::rules::{SEGMENT_BYTES, SNAPSHOT_LOG_BYTES, TICK};
use quorate_api::duration::{self, MILLISECOND};
use quorate_api::limits::{TXN_OPS_MAX, TXN_OPS_RAISED_MAX};
use quorate_api::{Consistency, EvictionPolicy, settings};

use super::encryption::KEY_FILE;
use super::s3::S3;
use super::shared::ENGINES;
use super::table::{CommandSpec, Completion, Flag, FlagGroup};
use crate::settings::layers::truth;
use crate::settings::{
    bytes, choice, count, count_or_auto, id, other_nodes, path, period, sharding,
};

const THREADS: RangeInclusive<usize> = 0..=64;

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "serve",
    about: "Runs a node",
    after: "Every setting can also be specified as an environment variable (QUORATE_DATA_DIR for \
        --data-dir) or in a TOML configuration file (data-dir = \"...\"). Flags override \
        environment variables, which override the file. `quorate serve --print-config` shows the \
        effective settings.\n\n\
        Sizes are in bytes unless they have a unit: 1kb (or 1kib, 1ki) is 1024 bytes, and 1k is \
        1000 bytes. The units mb, gb and tb work the same way. Durations use the units ms, s, m, \
        h, d or w, as in 30m, 1.5h or 1h30m.\n\n\
        On SIGTERM or SIGINT, the node transfers leadership, finishes the requests in progress \
        and exits. A second signal terminates the node immediately.\n\n\
        On SIGHUP, the node reloads its configuration and applies changes to the log level, to \
        the memory, history and connection limits, and to all backup settings. `quorate config \
        set` changes the same settings on all members, except for the backup location, the backup \
        key file and the S3 settings.\n\n\
        Exit codes: 0 after a clean shutdown, 2 for invalid settings, 3 if the node was \
        permanently removed from its cluster or the cluster was replaced by `quorate recover \
        --take-over`, 1 for any other failure.",
    env_prefix: "QUORATE_",
    families: &[NODE, ADDRESSES, ACCESS, TLS, AUDIT, DATA, BACKUPS, S3, BEHAVIOUR, LOGGING],
};

const NODE: FlagGroup = FlagGroup {
    heading: "Node",
    flags: &[
        Flag::value(
            "id",
            "NAME",
            "The name of this node: up to 64 letters, digits, dots, dashes and underscores. A \
             member cannot be renamed. Another node can reuse the name only by replacing this \
             member, and never after `quorate member remove`. Default: the name stored in the \
             data directory, or the host name for a new node.",
        )
        .per_node(),
        Flag::dir(
            "data-dir",
            "The directory in which this node stores its data. If the directory is missing or \
             empty, the node starts as a new node. Otherwise it resumes from the stored state. A \
             relative path is resolved against the working directory, even in a configuration \
             file. ~/ expands to the home directory.",
        )
        .default("quorate-data"),
        Flag::switch(
            "bootstrap",
            "Create a single-node cluster if the data directory is new. Set this flag on only one \
             node. It is enabled by default if the node listens only on loopback, and you specify \
             no data directory, advertised address or setting that implies other nodes.",
        )
        .per_node(),
        Flag::list(
            "join",
            "HOST[:PORT]",
            "Addresses of members of the cluster to join. A node with a new data directory tries \
             them in order. After joining, the node uses them to find members whose addresses \
             have changed. A new node that neither bootstraps nor joins a cluster waits to be \
             added with `quorate member add`. Default port: 7400.",
        ),
        Flag::value(
            "bootstrap-expect",
            "NUMBER",
            "Create a cluster once this many nodes are running. NUMBER includes this node, and \
             ranges from 1 to 7. Start all of the nodes with the same flags, except for --id and \
             their own addresses. The flag is safe to keep for later starts, and if the cluster \
             already exists, the node joins it. If you add this flag to a node that bootstrapped \
             a cluster alone, the node does not report ready until a second node has joined. \
             Requires --peers.",
        )
        .per_node(),
        Flag::switch(
            "bootstrap-needs-permit",
            "With --bootstrap-expect, create a cluster only once the data directory contains a \
             file named bootstrap-permit. The node can join a cluster without that file. Because \
             the file is lost with the disk, nodes that have all lost their disks wait for a \
             restore instead of creating an empty cluster.",
        )
        .per_node()
        .sets(|node, text| truth(text).map(|on| node.bootstrap_needs_permit = on)),
        Flag::list(
            "peers",
            "HOST[:PORT]",
            "Addresses for discovering other nodes. The node uses them to create a cluster with \
             --bootstrap-expect, and later to find members whose addresses have changed. A DNS \
             name may resolve to several nodes, and is resolved again on each attempt. The list \
             may include this node.",
        )
        .sets(|node, text| other_nodes(text).map(|addrs| node.seeds = addrs)),
        Flag::value(
            "shards",
            "NUMBER",
            "The number of shards in a new cluster, up to 64. Each shard is a Raft group that \
             stores part of the keys and runs on its own thread on every node. As in Redis \
             Cluster, most multi-key commands then require all keys to be in one hash slot. Use \
             the same value on all nodes that create the cluster. The value is ignored once the \
             cluster exists, including on nodes that join it. 0 creates an unsharded cluster.",
        )
        .default("0")
        .sets(|node, text| sharding(text).map(|role| node.sharding = role)),
        Flag::switch(
            "learner",
            "Join the cluster as a learner. A learner replicates all data and serves reads, but \
             does not vote. Use `quorate member promote` to make it a voter.",
        )
        .per_node()
        .sets(|node, text| truth(text).map(|on| node.learner = on)),
        Flag::value(
            "zone",
            "NAME",
            "The rack, availability zone or region of this node. Zone names allow the same \
             characters as --id. If you configure a policy with `quorate member policy`, the \
             cluster spreads its voters across zones.",
        )
        .per_node()
        .sets(|node, text| id(text).map(|zone| node.zone = zone)),
        Flag::switch(
            "replace-lost",
            "Rejoin the cluster automatically after losing the disk. If the data directory is \
             empty, the node replaces the existing member that has the same name and address, \
             provided that this member is not running. The node finds the cluster through --join \
             or --bootstrap-expect.",
        )
        .per_node()
        .sets(|node, text| truth(text).map(|on| node.replace_lost = on)),
        Flag::file(
            "config",
            "A TOML configuration file. Its keys are the flag names without the leading dashes.",
        ),
        Flag::switch(
            "print-config",
            "Print the effective settings and their sources as TOML, then exit.",
        )
        .on_command_line_only(),
    ],
};

const ADDRESSES: FlagGroup = FlagGroup {
    heading: "Addresses",
    flags: &[
        Flag::value(
            "listen",
            "HOST:PORT",
            "The listen address for Redis clients, HTTP clients and other members. --resp-listen, \
             --http-listen and --peer-listen each move one kind of traffic to a separate address. \
             Port 0 selects a free port. A node that listens on 127.0.0.1 also listens on [::1].",
        )
        .default("127.0.0.1:7400"),
        Flag::value("resp-listen", "HOST:PORT", "A separate listen address for Redis clients."),
        Flag::value("http-listen", "HOST:PORT", "A separate listen address for HTTP clients."),
        Flag::value("peer-listen", "HOST:PORT", "A separate listen address for other members."),
        Flag::value(
            "metrics-listen",
            "HOST:PORT",
            "An additional listen address that serves only /metrics, /health, /livez and /readyz. \
             This address never requires TLS or authentication.",
        )
        .sets(|node, text| Address::parse(text).map(|it| node.metrics_addr = Some(it.to_string()))),
        Flag::file(
            "unix-socket",
            "Also serve Redis, HTTP and etcd clients on a Unix socket at this path. Passwords and \
             ACL rules apply, but the socket never uses TLS or client certificates.",
        )
        .sets(|node, text| path::resolve(text).map(|path| node.unix_socket = Some(path.into()))),
        Flag::value(
            "unix-socket-access",
            "WHO",
            "Who may connect to --unix-socket: the node's own user (`owner`, mode 600), also the \
             file's group (`group`, 660), or every local user (`all`, 666).",
        )
        .offer(Completion::OneOf(&["owner", "group", "all"]))
        .default("owner")
        .sets(|node, text| {
            let modes = [("owner", 0o600), ("group", 0o660), ("all", 0o666)];
            choice(text, &modes).map(|mode| node.unix_socket_mode = mode)
        }),
        Flag::value(
            "advertise",
            "HOST[:PORT]",
            "The address that clients and other members use to reach this node. Defaults to the \
             listen address, so it is required when the node listens on 0.0.0.0 or [::]. If you \
             omit the port, the listen port is used.",
        ),
        Flag::value(
            "peer-advertise",
            "HOST:PORT",
            "The address that other members use to reach this node, if it differs from \
             --advertise.",
        ),
        Flag::list(
            "http-host",
            "NAME",
            "Additional host names to accept in the HTTP Host header. IP addresses, localhost and \
             the advertised names are always accepted. * accepts any name, which disables the \
             protection against DNS rebinding.",
        )
        .per_node(),
    ],
};

const ACCESS: FlagGroup = FlagGroup {
    heading: "Access",
    flags: &[
        Flag::file(
            "password-file",
            "A file that contains the client password. Redis clients authenticate with AUTH or \
             HELLO, and HTTP clients use Basic authentication. Required to accept clients on a \
             non-loopback address, unless client certificates are mandatory.",
        ),
        Flag::file(
            "cluster-secret-file",
            "A file that contains the secret with which members authenticate each other. The \
             secret must be at least 16 bytes long and identical on all members. Required to \
             accept peer connections on a non-loopback address.",
        ),
        Flag::file(
            "accepted-cluster-secret-file",
            "A file that contains a second cluster secret to accept from other members. Use it to \
             rotate the secret one node at a time.",
        ),
        Flag::switch(
            "unlock",
            "Restore access for an administrator who is locked out. On this node, the user \
             `default` has all permissions and authenticates with the password in \
             --password-file, regardless of any changes made with ACL SETUSER.",
        )
        .sets(|node, text| truth(text).map(|on| node.unlock = on)),
        Flag::switch(
            "insecure",
            "Allow listening on a non-loopback address without a password or cluster secret. \
             Anyone who can reach the port then has full access to the data.",
        ),
    ],
};

const TLS: FlagGroup = FlagGroup {
    heading: "TLS",
    flags: &[
        Flag::value(
            "tls",
            "MODE",
            "The TLS mode for client connections. `off` disables TLS. `allow` accepts both TLS \
             and plaintext connections on the same port. `require` accepts only TLS, even for \
             health checks. Default: `require` if --tls-cert is set, otherwise `off`.",
        )
        .offer(Completion::OneOf(&["off", "allow", "require"])),
        Flag::list(
            "tls-cert",
            "FILE",
            "A PEM file with the server certificate, followed by its intermediate CAs. If you \
             specify several files, the node presents the certificate that matches the name \
             requested by the client (SNI), or the first certificate if none matches. Modified \
             files are reloaded within 10 seconds, or immediately on SIGHUP.",
        )
        .offer(Completion::File),
        Flag::list(
            "tls-key",
            "FILE",
            "The unencrypted private key for --tls-cert. With several certificates, list the keys \
             in the same order.",
        )
        .offer(Completion::File),
        Flag::file(
            "tls-client-ca",
            "Require clients to present a certificate signed by a CA in this file.",
        ),
        Flag::value(
            "tls-client-auth",
            "MODE",
            "Whether client certificates are required or optional. Applies only with \
             --tls-client-ca. `optional` also accepts clients that present no certificate.",
        )
        .offer(Completion::OneOf(&["required", "optional"]))
        .default("required"),
        Flag::file(
            "tls-client-crl",
            "Certificate revocation lists (CRLs) for client certificates.",
        ),
        Flag::value(
            "tls-client-user",
            "FIELD",
            "Authenticate each client as the user named in this field of its certificate. The \
             client then needs no password. `cn` uses the common name, and `dns` or `uri` uses a \
             subject alternative name of that type. Requires --tls-client-ca.",
        )
        .offer(Completion::OneOf(&["cn", "dns", "uri"])),
        Flag::file(
            "peer-cert",
            "The PEM certificate that this node presents to other members. It is optional, \
             because members that share a cluster secret encrypt their connections even without \
             certificates.",
        ),
        Flag::file("peer-key", "The unencrypted private key for --peer-cert."),
        Flag::file(
            "peer-ca",
            "Require other members to present a certificate signed by a CA in this file. \
             Configure --peer-cert on all members first.",
        ),
    ],
};

const AUDIT: FlagGroup = FlagGroup {
    heading: "Audit log",
    flags: &[
        Flag::file(
            "audit-log",
            "The audit log file. The node appends one line of JSON for each failed login, denied \
             request, backup download, and change to users, settings or membership.",
        ),
        Flag::switch(
            "audit-writes",
            "Also record every write in the audit log, with its keys but without values.",
        ),
        Flag::value(
            "audit-log-size",
            "SIZE",
            "The size at which the audit log is rotated. The node appends .1 to the file's name \
             and starts a new file. Minimum: 1mb.",
        )
        .default("64mb"),
        Flag::value(
            "audit-log-keep",
            "NUMBER",
            "The number of rotated audit log files to keep, from 1 to 1000.",
        )
        .default("7"),
    ],
};

const DATA: FlagGroup = FlagGroup {
    heading: "Memory and disk",
    flags: &[
        Flag::value(
            "engine",
            "ENGINE",
            "The storage engine. `memory` keeps all data in memory. `disk` stores the data on \
             disk and caches frequently used data (see --cache-size), so the data can be larger \
             than memory. You cannot change the engine of an existing data directory, but members \
             of the same cluster can use different engines.",
        )
        .offer(ENGINES)
        .default("memory"),
        Flag::value(
            "cache-size",
            "SIZE",
            "The size of the disk engine's in-memory cache. A third of the cache tracks which \
             keys exist (12mb per million keys), so that writes can avoid disk lookups. Write \
             buffers use about 100mb in addition to the cache. Minimum: 1mb.",
        )
        .default("256mb"),
        Flag::setting(&settings::MAX_MEMORY),
        Flag::setting(&settings::MAX_MEMORY_POLICY)
            .offer(Completion::OneOf(&[
                "noeviction",
                "allkeys-lru",
                "allkeys-lfu",
                "allkeys-lrm",
                "allkeys-random",
                "volatile-lru",
                "volatile-lfu",
                "volatile-lrm",
                "volatile-random",
                "volatile-ttl",
            ]))
            .sets(|node, text| {
                choice(text, EvictionPolicy::NAMES).map(|it| node.eviction_policy = it)
            }),
        Flag::value(
            "history-time",
            "TIME",
            "How long to retain the history of versioned (etcd) keys. Older revisions are \
             compacted, and can no longer be read or watched. Use the same value on all members.",
        )
        .default("1h")
        .sets(|node, text| period(text).map(|time| node.history_time = time)),
        Flag::setting(&settings::HISTORY_SIZE),
        Flag::value(
            "snapshot-log-size",
            "SIZE",
            "How much the Raft log can grow before it is compacted. Before compacting the log, \
             the memory engine writes a snapshot, and the disk engine flushes its data. If the \
             memory engine holds more data than this size, the log can grow to the size of the \
             data under heavy write load, and is compacted earlier under light load. Minimum: \
             1kb.",
        )
        .default("256mb")
        .sets(|node, text| bytes(text, SNAPSHOT_LOG_BYTES).map(|it| node.snapshot_log_bytes = it)),
        Flag::value(
            "segment-size",
            "SIZE",
            "The size of each Raft log segment file, from 64mb to 1gb. The minimum ensures that \
             the largest entry fits in one segment. At least two segments are allocated.",
        )
        .default("64mb")
        .sets(|node, text| bytes(text, SEGMENT_BYTES).map(|it| node.segment_bytes = it)),
    ],
};

const BACKUPS: FlagGroup = FlagGroup {
    heading: "Backups",
    flags: &[
        Flag::value(
            "backup-to",
            "PLACE",
            "Enable scheduled backups to this directory or s3://BUCKET/PREFIX. Use the same \
             backup settings on all members. Only one member creates each backup.",
        )
        .reloaded_on_sighup(),
        KEY_FILE,
        Flag::setting(&settings::BACKUP_EVERY),
        Flag::setting(&settings::BACKUP_KEEP),
        Flag::setting(&settings::BACKUP_KEEP_DAILY),
        Flag::setting(&settings::BACKUP_KEEP_WEEKLY),
        Flag::setting(&settings::BACKUP_KEEP_BEFORE_LOSS),
        Flag::setting(&settings::BACKUP_MAX_AGE),
        Flag::setting(&settings::ARCHIVE_EVERY),
    ],
};

const BEHAVIOUR: FlagGroup = FlagGroup {
    heading: "Behaviour",
    flags: &[
        Flag::value(
            "read-mode",
            "MODE",
            "The default read consistency, which clients can override. With `linearizable`, a \
             read sees every acknowledged write and does not depend on clocks. With `lease`, a \
             read saves one round trip, and is linearizable as long as the members' clocks run at \
             about the same rate.",
        )
        .offer(Completion::OneOf(&["linearizable", "lease"]))
        .default("linearizable")
        .sets(|node, text| {
            let modes =
                [("linearizable", Consistency::Linearizable), ("lease", Consistency::Lease)];
            choice(text, &modes).map(|mode| node.consistency = mode)
        }),
        Flag::value(
            "master-name",
            "NAME",
            "The master name that Redis Sentinel clients use to discover the leader. Every node \
             also acts as a sentinel. Use the same value on all members.",
        )
        .default(quorate_api::topology::MASTER_NAME)
        .sets(|node, text| id(text).map(|name| node.master_name = name)),
        Flag::switch(
            "always-primary",
            "Report this node to Redis clients as a primary without replicas, even if it is a \
             follower. Use this flag behind a load balancer, because some clients refuse to write \
             to a replica. Sentinel clients still find the leader, but no replicas. Set this flag \
             on all members. Without the flag, the value stored in the cluster applies.",
        )
        .sets(|node, text| {
            node.inherits_always_primary = false;
            truth(text).map(|on| node.always_primary = on)
        }),
        Flag::switch(
            "initial-always-primary",
            "Store --always-primary as the cluster's default when the cluster is created. \
             Existing clusters are unaffected. As an \
             environment variable, this setting supersedes QUORATE_ALWAYS_PRIMARY=true.",
        )
        .per_node()
        .sets(|node, text| truth(text).map(|on| node.initial_always_primary = on)),
        Flag::switch(
            "cluster-mode",
            "Enable support for Redis Cluster clients. These clients see the leader as the only \
             master. Other clients are unaffected, unless they detect cluster mode automatically. \
             Set this flag on all members.",
        )
        .sets(|node, text| truth(text).map(|on| node.cluster_mode = on)),
        Flag::switch(
            "cluster-direct-routing",
            "With --cluster-mode and shards, report the leader of each shard as a master. Cluster \
             clients then spread their load over the nodes, but a client that scans every master \
             sees each key several times. Set this flag on all members.",
        )
        .sets(|node, text| truth(text).map(|on| node.cluster_direct_routing = on)),
        Flag::value(
            "max-txn-ops",
            "NUMBER",
            "The maximum number of conditions, or of operations per branch, in a transaction on \
             versioned (etcd) keys, from 128 to 131072. Other writes wait while a transaction is \
             applied. Use the same value on all members.",
        )
        .default("128")
        .sets(|node, text| {
            count(text, TXN_OPS_MAX..=TXN_OPS_RAISED_MAX).map(|ops| node.txn_ops_max = ops)
        }),
        Flag::value(
            "watch-progress-interval",
            "TIME",
            "The interval between progress notifications for idle watchers of versioned (etcd) \
             keys. A notification reports the current revision, and is sent only to watchers that \
             request notifications. The interval is capped at a quarter of --history-time.",
        )
        .default("5s")
        .sets(|node, text| period(text).map(|time| node.watch_progress_interval = time)),
        Flag::setting(&settings::MAX_CONNECTIONS),
        Flag::value(
            "io-threads",
            "NUMBER",
            "The number of threads that handle socket I/O and TLS for Redis clients, from 0 to \
             64. I/O threads offload the thread that executes commands, but increase total CPU \
             usage. Use them if that thread is saturated and other cores are idle. With shards, \
             a value other than 0 sets the number of front threads instead, unless \
             --front-threads specifies a number.",
        )
        .default("0")
        .sets(|node, text| count(text, THREADS).map(|threads| node.io_threads = threads)),
        Flag::value(
            "front-threads",
            "NUMBER",
            "The number of threads that serve busy Redis connections in a sharded cluster: auto, \
             or 0 to 64. A front thread handles socket I/O and TLS, parses commands and routes \
             them to the shards. With 0, the main thread does this work. With auto, the number is \
             --io-threads if that is not 0. Otherwise, it is half of the cores that the CPU quota \
             and affinity allow, at most 8, and 0 with fewer than 4 cores.",
        )
        .default("auto")
        .sets(|node, text| count_or_auto(text, THREADS).map(|it| node.front_threads = it)),
        Flag::setting(&settings::BUSY_REPLY_THRESHOLD),
        Flag::value(
            "tick-ms",
            "MS",
            "The Raft tick interval in milliseconds, from 5 to 1000. The leader sends a heartbeat \
             every 3 ticks, and a follower starts an election after 12 to 24 ticks without a \
             heartbeat. Use the same value on all members.",
        )
        .default("30")
        .sets(|node, text| {
            duration::parse(text, Some(MILLISECOND), TICK).map(|tick| node.pace.tick = tick)
        }),
        Flag::switch(
            "stop-on-eof",
            "Shut down when standard input is closed. Use this flag when the node is a child \
             process that should exit with its parent.",
        )
        .per_node(),
    ],
};

const LOGGING: FlagGroup = FlagGroup {
    heading: "Logging",
    flags: &[
        Flag::setting(&settings::LOG_LEVEL)
            .offer(Completion::Also(&["error", "warn", "info", "debug", "trace"])),
        Flag::value(
            "log-format",
            "FORMAT",
            "The log format: text, or json for one JSON object per line.",
        )
        .offer(Completion::OneOf(&["text", "json"]))
        .default("text"),
    ],
};
