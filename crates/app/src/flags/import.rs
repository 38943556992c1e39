//! The flags of `quorate import`.

use super::backup::{BEFORE, CLUSTER as WHOSE, UNTIL};
use super::encryption::DECRYPTION;
use super::s3::S3;
use super::shared::{
    CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER, YES,
};
use super::table::{CommandTable, Family, Flag, Offer};

const OPTIONS: &[Flag] = &[
    Flag::word(
        "source",
        "SOURCE",
        "An RDB file, an AOF directory, or redis://[[USER]:PASSWORD@]HOST[:PORT][/DB] as your \
         application has it. rediss:// is with TLS. Any node of a Redis Cluster stands for all of \
         it. With --users, also an ACL file or a redis.conf. etcd:// and etcds:// name a member \
         of etcd. Or a backup of Quorate: its file, or a directory or s3://BUCKET/PREFIX for the \
         newest one there, or for its archive with --before or --until.",
    )
    .offer(Offer::File),
    Flag::switch(
        "check",
        "Says what would not fit or can't be taken, and writes nothing. Of a backup, it says which \
         keys are missing, different and equal.",
    )
    .on_command_line_only(),
    Flag::switch("dry-run", "The same as --check.").on_command_line_only(),
    YES,
    Flag::switch(
        "follow",
        "Goes on copying the server's writes until the cut-over. Enter or SIGUSR1 begins that.",
    )
    .on_command_line_only(),
    Flag::switch("cut-over", "As --follow, and begins the cut-over as soon as it has caught up.")
        .on_command_line_only(),
    Flag::switch("scan", "Reads the server with SCAN and DUMP, where PSYNC is not allowed.")
        .on_command_line_only(),
    Flag::switch(
        "merge",
        "Imports into a cluster that has keys. Those with the same name are replaced.",
    )
    .on_command_line_only(),
    Flag::switch(
        "missing",
        "Of a backup, writes only the keys that the cluster lacks, and leaves all others alone.",
    )
    .on_command_line_only(),
    Flag::switch(
        "restart",
        "Begins an unfinished import again. Removes all keys and functions of the cluster first; \
         only that import's keys if it had --db, --match or --add-prefix; none after a --merge.",
    )
    .on_command_line_only(),
    Flag::value(
        "compare",
        "KEYS",
        "How many keys of each database are compared at the end: all, or a number.",
    )
    .offer(Offer::Also(&["all"]))
    .default("all"),
    Flag::dir(
        "spool-dir",
        "Where a server's snapshot and writes, or a backup's keys, wait until they are copied.",
    )
    .default("."),
    OUTPUT,
];

const KEYS: &[Flag] = &[
    Flag::list(
        "db",
        "FROM[:TO]",
        "Copies only this database, into the one of the same number or into TO. Default: all.",
    )
    .on_command_line_only(),
    Flag::list("match", "PATTERN", "Copies only the keys that match, as in KEYS.")
        .on_command_line_only(),
    Flag::list("skip", "PATTERN", "Leaves out the keys that match, as in KEYS.")
        .on_command_line_only(),
    Flag::value(
        "add-prefix",
        "PREFIX",
        "Puts this in front of each key, and of each pattern of keys in the rules of users.",
    )
    .on_command_line_only(),
];

const USERS: &[Flag] = &[
    Flag::switch("users", "Also copies the users with their passwords, except default.")
        .on_command_line_only(),
    Flag::switch("only-users", "As --users, and copies no keys.").on_command_line_only(),
    Flag::switch("replace-users", "Replaces users that the cluster has with other rules.")
        .on_command_line_only(),
    Flag::list("skip-user", "NAME", "Leaves out this user.").on_command_line_only(),
];

const SOURCE: &[Flag] = &[
    Flag::file("source-password-file", "The file with the source's password."),
    Flag::file(
        "source-tls-ca",
        "The CA certificates that the source's certificate is checked with. Default: those of this \
         machine.",
    ),
    Flag::value(
        "source-tls-name",
        "NAME",
        "The name that the source's certificate must have. Default: that in the address.",
    ),
    Flag::file("source-tls-cert", "The certificate to show, if the source asks clients for one."),
    Flag::file("source-tls-key", "Its private key."),
    Flag::value("source-psync", "NAME", "What PSYNC is called there, if it was renamed.")
        .default("PSYNC"),
];

const CLUSTER: &[Flag] = &[
    Flag::list(
        "addr",
        "HOST[:PORT]",
        "A node, where it listens for Redis clients. Of several, separated by commas, the next is \
         taken when one fails.",
    )
    .default("127.0.0.1:7400"),
    CONFIG,
    USER,
    PASSWORD,
    TLS,
    TLS_CA,
    TLS_NAME,
    TLS_CERT,
    TLS_KEY,
];

pub(super) const TABLE: CommandTable = CommandTable {
    name: "import",
    about: "Copies the data of Redis, Valkey or etcd, or keys of a backup, into a cluster",
    after: "It copies all databases, with deadlines, stream groups and functions, and ends by \
        comparing both sides. The cluster must have no keys where the source's go, so --db or \
        --add-prefix puts a second source beside the first. After a break, the same command goes \
        on where it was. The cut-over pauses the source's writes, copies the rest and compares; \
        then point the application at the cluster. Exit code 0 when everything has arrived, 1 when \
        not. From etcd it copies one revision into the versioned keys, with all revisions of keys \
        and with leases, and then roles and users without their passwords; after a break it begins \
        again. From a backup it needs --check, --missing or --merge. Each key appears at once and \
        whole, while the cluster serves its clients. Versioned keys, users and functions come back \
        only with `quorate backup restore`.",
    env_prefix: "QUORATE_",
    families: &[
        Family { heading: "Options", flags: OPTIONS },
        Family { heading: "Which keys, and where they go", flags: KEYS },
        Family { heading: "Users", flags: USERS },
        Family { heading: "The source", flags: SOURCE },
        Family { heading: "The cluster", flags: CLUSTER },
        Family { heading: "Archive", flags: &[BEFORE, UNTIL, WHOSE] },
        DECRYPTION,
        S3,
    ],
};
