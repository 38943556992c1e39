//! The flags of `quorate serve`, by family.

use super::encryption::KEY_FILE;
use super::s3::S3;
use super::shared::ENGINES;
use super::table::{CommandTable, Family, Flag, Offer};

pub(super) const TABLE: CommandTable = CommandTable {
    name: "serve",
    about: "Runs a node",
    after: "Every flag can also be an environment variable (QUORATE_DATA_DIR for --data-dir) or a \
        line of a TOML file (data-dir = \"...\"). Flags win over the environment, and the \
        environment wins over the file. `quorate serve --print-config` shows what is in force.\n\n\
        Sizes are numbers of bytes, with or without a unit: 1kb (or 1kib, 1ki) is 1024, 1k is \
        1000; likewise mb, gb, tb. Times have the units ms, s, m, h, d or w: 30m, 1.5h, 1h30m.\n\n\
        SIGTERM or SIGINT: the node hands leadership over, finishes what is under way and exits \
        with 0. A second signal ends it at once. SIGHUP: it reads its settings again, and applies \
        the log level, the limits of memory, history and connections, and all about backups. \
        `quorate config set` changes these on all members, except for the place of the backups. \
        Exit codes: 0 after a shutdown, 2 for wrong settings, 3 if the node was removed from its \
        cluster for good or its cluster was taken over, 1 for everything else.",
    env_prefix: "QUORATE_",
    families: &[NODE, ADDRESSES, ACCESS, TLS, AUDIT, DATA, BACKUPS, S3, BEHAVIOUR, LOGGING],
};

const NODE: Family = Family {
    heading: "Node",
    flags: &[
        Flag::value(
            "id",
            "NAME",
            "This node's name: up to 64 letters, digits, dots, dashes and underscores. A member \
             keeps it for life. Another node gets it only by replacing this one, and never after \
             `quorate member remove`. Default: the host's name.",
        ),
        Flag::dir(
            "data-dir",
            "The directory for all that this node stores. With a new or empty one, the node is \
             new; with the same one, a later start goes on where it ended. A relative path begins \
             in the folder in which the node is started, also in the file with settings; ~/ is the \
             home directory.",
        )
        .default("quorate-data"),
        Flag::switch(
            "bootstrap",
            "Create a cluster of this one node, if the data directory is new. Give it to one node \
             only. Default: yes, if neither a data directory nor other nodes are given, nor an \
             address that others could reach.",
        ),
        Flag::list(
            "join",
            "HOST[:PORT]",
            "Members of a cluster that this node joins, if its data directory is new. They are \
             asked in turn. Later the node looks there for members that have moved. A new node \
             that neither bootstraps nor joins a cluster waits until a member adds it. Default \
             port: 7400.",
        ),
        Flag::value(
            "bootstrap-expect",
            "NUMBER",
            "Create a cluster together with other nodes that have this flag. NUMBER counts all of \
             them, including this one: 1 to 7. The command is the same on all of them, except for \
             --id and addresses, and can be repeated at each start. Nothing happens until all are \
             running. If there is a cluster already, the node joins it. With this flag, a node \
             that has bootstrapped a cluster alone is not ready until another has joined. Needs \
             --peers.",
        ),
        Flag::list(
            "peers",
            "HOST[:PORT]",
            "Where to look for other nodes: to create a cluster with --bootstrap-expect, and later \
             for members that have moved. One name may stand for several nodes; it is looked up \
             each time. This node may be among them.",
        ),
        Flag::value(
            "shards",
            "NUMBER",
            "Divide the keys of a new cluster among this many Raft groups, up to 64, each with a \
             thread on every node. Commands on several keys then need them in one slot, as in \
             Redis Cluster. Give the same number to all nodes that create the cluster. Later, and \
             for a node that joins, the number does not matter. With 0, a new cluster has none.",
        )
        .default("0"),
        Flag::switch(
            "learner",
            "Join as a learner: the node has all data and serves reads, but does not vote. \
             `quorate member promote` gives it a vote.",
        ),
        Flag::value(
            "zone",
            "NAME",
            "The rack, availability zone or region of this node, written like a node's name. \
             `quorate member policy` spreads the voters over zones.",
        ),
        Flag::switch(
            "replace-lost",
            "After the loss of its disk, take this node's old place by itself. It does so if its \
             data directory is empty, and the cluster that it finds with --join or \
             --bootstrap-expect has a member with its name and address that does not run.",
        ),
        Flag::file("config", "A TOML file with settings. Its keys are the names of the flags."),
        Flag::switch(
            "print-config",
            "Print the settings in force, and where each comes from, as a TOML file; then exit.",
        )
        .on_command_line_only(),
    ],
};

const ADDRESSES: Family = Family {
    heading: "Addresses",
    flags: &[
        Flag::value(
            "listen",
            "HOST:PORT",
            "The address for Redis clients, HTTP clients and other members, except those that have \
             a separate address below. Port 0 takes a free port. With 127.0.0.1 the node listens \
             on [::1], too.",
        )
        .default("127.0.0.1:7400"),
        Flag::value("resp-listen", "HOST:PORT", "A separate address for Redis clients."),
        Flag::value("http-listen", "HOST:PORT", "A separate address for HTTP clients."),
        Flag::value("peer-listen", "HOST:PORT", "A separate address for other members."),
        Flag::value(
            "metrics-listen",
            "HOST:PORT",
            "An additional address with only /metrics, /health, /livez and /readyz. It needs no \
             TLS and no login, also if the other addresses do.",
        ),
        Flag::value(
            "advertise",
            "HOST[:PORT]",
            "The address under which others reach this node, if it is not the one that it listens \
             on. Needed with 0.0.0.0 and [::]. Default port: the one that the node listens on.",
        ),
        Flag::value(
            "peer-advertise",
            "HOST:PORT",
            "The address under which other members reach this node, if it is not that of \
             --advertise.",
        ),
        Flag::list(
            "http-host",
            "NAME",
            "More names by which HTTP clients may call this node, besides IP addresses, localhost \
             and the advertised names. * accepts every name, and gives up the defence against DNS \
             rebinding.",
        ),
    ],
};

const ACCESS: Family = Family {
    heading: "Access",
    flags: &[
        Flag::file(
            "password-file",
            "Clients must prove the password in this file: Redis clients with AUTH or HELLO, HTTP \
             clients with Basic. Needed to listen for clients elsewhere than on loopback, unless \
             they must show a certificate.",
        ),
        Flag::file(
            "cluster-secret-file",
            "Members prove to each other that they know the secret in this file, the same on all: \
             at least 16 bytes. Needed to listen for peers elsewhere than on loopback.",
        ),
        Flag::file(
            "accepted-cluster-secret-file",
            "Members with the secret in this file are accepted, too. For changing the secret node \
             by node.",
        ),
        Flag::switch(
            "unlock",
            "On this node, give the user default all rights with the password in --password-file, \
             whatever ACL SETUSER has changed. For administrators who have locked themselves out.",
        ),
        Flag::switch(
            "insecure",
            "Listen elsewhere than on loopback without a password or a cluster secret: whoever \
             reaches the port owns the data.",
        ),
    ],
};

const TLS: Family = Family {
    heading: "TLS",
    flags: &[
        Flag::value(
            "tls",
            "MODE",
            "Whether clients speak TLS, at the same port. off: none. allow: those that want to. \
             require: all; health checks, too. Default: require, if there is a certificate; \
             otherwise off.",
        )
        .offer(Offer::OneOf(&["off", "allow", "require"])),
        Flag::list(
            "tls-cert",
            "FILE",
            "The certificate in PEM form, followed by its intermediate CAs. If there are several, \
             a client gets the one with the name that it asks for, or else the first. Changed \
             files are reloaded within 10 seconds, and at once on SIGHUP.",
        )
        .offer(Offer::File),
        Flag::list(
            "tls-key",
            "FILE",
            "The private key of the certificate, without a password; of several, in the same \
             order.",
        )
        .offer(Offer::File),
        Flag::file(
            "tls-client-ca",
            "Clients must show a certificate that a CA in this file has signed.",
        ),
        Flag::value(
            "tls-client-auth",
            "MODE",
            "With --tls-client-ca: required, or optional to let clients in that show no \
             certificate.",
        )
        .offer(Offer::OneOf(&["required", "optional"]))
        .default("required"),
        Flag::file(
            "tls-client-crl",
            "Certificate revocation lists (CRLs) for the certificates of clients.",
        ),
        Flag::value(
            "tls-client-user",
            "FIELD",
            "With --tls-client-ca: log a client in as the user that its certificate names, without \
             a password. cn: in the common name. dns or uri: in an alternative name of that kind.",
        )
        .offer(Offer::OneOf(&["cn", "dns", "uri"])),
        Flag::file(
            "peer-cert",
            "The certificate in PEM form that this node shows to other members. It is optional: \
             members with a cluster secret encrypt their connections without one.",
        ),
        Flag::file("peer-key", "Its private key, without a password."),
        Flag::file(
            "peer-ca",
            "Other members must show a certificate that a CA in this file has signed. Give all of \
             them a --peer-cert first.",
        ),
    ],
};

const AUDIT: Family = Family {
    heading: "Audit log",
    flags: &[
        Flag::file(
            "audit-log",
            "Append a line of JSON to this file for each failed login, denial, change of users, \
             settings or members, and read of a backup.",
        ),
        Flag::switch(
            "audit-writes",
            "Also append a line for each write, with its keys but without values.",
        ),
        Flag::value(
            "audit-log-size",
            "SIZE",
            "At this size the file is renamed to FILE.1, and a new one begins. At least 1mb.",
        )
        .default("64mb"),
        Flag::value("audit-log-keep", "NUMBER", "How many renamed files are kept, from 1 to 1000.")
            .default("7"),
    ],
};

const DATA: Family = Family {
    heading: "Memory and disk",
    flags: &[
        Flag::value(
            "engine",
            "ENGINE",
            "Where the data is kept. memory: all of it in memory. disk: on the disk, for more data \
             than fits into memory; what is used often stays in --cache-size of memory. A data \
             directory keeps its engine. The members of a cluster may have different ones.",
        )
        .offer(ENGINES)
        .default("memory"),
        Flag::value(
            "cache-size",
            "SIZE",
            "With --engine disk: memory for data that is used often. A third of it remembers which \
             keys exist (12mb for a million), so that writes need not look on the disk. Writes on \
             their way to the disk take about 100mb more. At least 1mb.",
        )
        .default("256mb"),
        Flag::value(
            "max-memory",
            "SIZE",
            "Refuse writes that grow the data when it takes more memory than this. Among members \
             that keep their data in memory, the lowest limit counts for all. With either engine, \
             it also limits large replies, STORE and COPY. At least 1mb. Default: three quarters \
             of the memory that the machine or the cgroup has.",
        ),
        Flag::value(
            "max-memory-policy",
            "POLICY",
            "Which keys are deleted when the data exceeds --max-memory. noeviction: none, and \
             writes are refused. Otherwise the least recently used (allkeys-lru), the least \
             frequently used (allkeys-lfu), the least recently modified (allkeys-lrm) or any \
             (allkeys-random). volatile-lru, volatile-lfu, volatile-lrm and volatile-random take \
             only keys with a time to live; volatile-ttl takes those that expire next. Give all \
             members the same.",
        )
        .offer(Offer::OneOf(&[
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
        .default("noeviction"),
        Flag::value(
            "history-time",
            "TIME",
            "The history of versioned keys is compacted when it is older than this. \
             Older revisions can't be read or watched. Give all members the same.",
        )
        .default("1h"),
        Flag::value(
            "history-size",
            "SIZE",
            "The history is also compacted when it is larger than this, and before memory or disk \
             are full. At least 64kb. Give all members the same. Default: a quarter of \
             --max-memory, or 1gb if all members have --engine disk.",
        ),
        Flag::value(
            "snapshot-log-size",
            "SIZE",
            "The log is cut when it has grown by this much. A snapshot is made before, or with \
             --engine disk the data is flushed. With --engine memory and more data than this, the \
             log may grow to the size of the data while there are many writes, and is cut sooner \
             while there are few. At least 1kb.",
        )
        .default("256mb"),
        Flag::value(
            "segment-size",
            "SIZE",
            "The size of a file of the log, from 64mb (the largest entry must fit) to 1gb. At \
             least two files are allocated.",
        )
        .default("64mb"),
    ],
};

const BACKUPS: Family = Family {
    heading: "Backups",
    flags: &[
        Flag::value(
            "backup-to",
            "PLACE",
            "Make backups on a schedule, to this directory or to s3://BUCKET/PREFIX. Give all \
             members the same settings; one of them makes each backup.",
        ),
        KEY_FILE,
        Flag::value(
            "backup-every",
            "TIME",
            "The interval. Intervals begin at its multiples in UTC, so 1d means at midnight.",
        )
        .default("1h"),
        Flag::value(
            "backup-keep",
            "NUMBER",
            "How many of this cluster's backups are kept, from 1 to 100000.",
        )
        .default("24"),
        Flag::value(
            "backup-keep-daily",
            "NUMBER",
            "Of the backups that --backup-keep or --backup-max-age would remove, one for each of \
             this many days stays: that with the most keys. Days are those of UTC.",
        )
        .default("0"),
        Flag::value(
            "backup-keep-weekly",
            "NUMBER",
            "The same for this many weeks before those days. Weeks begin on Monday.",
        )
        .default("0"),
        Flag::value(
            "backup-keep-before-loss",
            "TIME",
            "How long the last backup from before a loss of more than half of the keys is kept, \
             regardless of the other limits. 0s disables this.",
        )
        .default("7d"),
        Flag::value(
            "backup-max-age",
            "TIME",
            "Backups that are older than this are removed, too, except for the newest, the daily \
             and the weekly ones.",
        ),
        Flag::value(
            "archive-every",
            "TIME",
            "Also copy the committed log there, this often, such as 10s. `quorate backup restore` \
             can then build the state before any write since the oldest backup. All members must \
             see the same directory.",
        ),
    ],
};

const BEHAVIOUR: Family = Family {
    heading: "Behaviour",
    flags: &[
        Flag::value(
            "read-mode",
            "MODE",
            "How reads behave unless the client asks for something else. linearizable: a read sees \
             every acknowledged write, whatever the clocks show. lease: one round trip less, and \
             linearizable as long as the members' clocks run at about the same rate.",
        )
        .offer(Offer::OneOf(&["linearizable", "lease"]))
        .default("linearizable"),
        Flag::value(
            "master-name",
            "NAME",
            "Every node is a sentinel, too. This is the name under which clients of Redis Sentinel \
             ask for the leader: the same on every member.",
        )
        .default(quorate_api::topology::MASTER_NAME),
        Flag::switch(
            "cluster-mode",
            "Answer clients of Redis Cluster. Their master is the leader, or with shards every \
             node. Other clients work as before, unless they choose their mode by what the node \
             says. Give it to every member.",
        ),
        Flag::value(
            "watch-progress-interval",
            "TIME",
            "How often a quiet watcher of versioned keys is told the revision, if it has asked for \
             that. At most a quarter of --history-time counts.",
        )
        .default("5s"),
        Flag::value(
            "max-connections",
            "NUMBER",
            "The most connections that Redis clients may have, from 1 to 1000000.",
        )
        .default("10000"),
        Flag::value(
            "io-threads",
            "NUMBER",
            "Threads that read and write the sockets of Redis clients, and do their TLS, from 0 \
             to 64. They relieve the thread that executes commands, and take more CPU in total: \
             use them if that thread is busy and other cores are free.",
        )
        .default("0"),
        Flag::value(
            "busy-reply-threshold",
            "MS",
            "When a script or a function has run for so long on this node as the leader, writes \
             get BUSY instead of waiting for it. A number alone is milliseconds. 0: they always \
             wait.",
        )
        .default("5000"),
        Flag::value(
            "tick-ms",
            "MS",
            "The unit of Raft's time in milliseconds, from 5 to 1000, the same on every member. \
             Heartbeats are sent every 3 ticks. After 12 to 24 ticks without one, a new leader is \
             elected.",
        )
        .default("30"),
        Flag::switch(
            "stop-on-eof",
            "Shut down when standard input ends: for programs that run a node as a child and want \
             it to end with them.",
        ),
    ],
};

const LOGGING: Family = Family {
    heading: "Logging",
    flags: &[
        Flag::value(
            "log-level",
            "LEVEL",
            "error, warn, info, debug or trace; also for one crate, as in info,quorate_node=debug. \
             Other crates log at info. Logs go to standard error.",
        )
        .offer(Offer::Also(&["error", "warn", "info", "debug", "trace"]))
        .default("info"),
        Flag::value("log-format", "FORMAT", "text, or json with one object per line.")
            .offer(Offer::OneOf(&["text", "json"]))
            .default("text"),
    ],
};
