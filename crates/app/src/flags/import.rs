//! Defines the flags and help of `quorate import`.

use super::backup::{BEFORE, CLUSTER as WHOSE, UNTIL};
use super::encryption::DECRYPTION;
use super::s3::S3;
use super::shared::{
    CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER, YES,
};
use super::table::{CommandSpec, Completion, Flag, FlagGroup};

const OPTIONS: &[Flag] = &[
    Flag::word(
        "source",
        "SOURCE",
        "The file, server or backup to import. For Redis or Valkey, specify an RDB file, an AOF \
         directory, or a URL of the form redis://[[USER]:PASSWORD@]HOST[:PORT][/DB] (rediss:// \
         for TLS). The URL of any Redis Cluster node imports that whole cluster. With --users, \
         the source can also be an ACL file or a redis.conf. For etcd, specify the etcd:// or \
         etcds:// URL of a member. For a Quorate backup, specify the backup file, or a directory \
         or s3://BUCKET/PREFIX to use the newest backup at that location. With --before or \
         --until, the log archive at that location is used. Default: backup-to in the --config \
         file.",
    )
    .offer(Completion::File)
    .optional(),
    Flag::switch(
        "check",
        "Report data that is unsupported or would not fit, without importing anything. For a \
         running server, also report unsupported commands that its clients have used, and \
         settings that differ. Without --addr and a local cluster, assume a new node on this \
         host. For a backup, report which of its keys are missing from the cluster, which \
         differ, and which are identical.",
    )
    .on_command_line_only(),
    Flag::switch("dry-run", "An alias for --check.").on_command_line_only(),
    YES,
    Flag::switch(
        "follow",
        "Continue to replicate the source server's writes until the cut-over. To start the \
         cut-over, press Enter or send SIGUSR1.",
    )
    .on_command_line_only(),
    Flag::switch(
        "cut-over",
        "Like --follow, but start the cut-over as soon as the import has caught up.",
    )
    .on_command_line_only(),
    Flag::switch(
        "scan",
        "Read the source with SCAN and DUMP, for servers that do not allow PSYNC.",
    )
    .on_command_line_only(),
    Flag::switch(
        "merge",
        "Import into a cluster that already contains keys. Imported keys overwrite existing keys \
         with the same name.",
    )
    .on_command_line_only(),
    Flag::switch(
        "missing",
        "From a backup, import only the keys that do not exist in the cluster. Existing keys are \
         not modified.",
    )
    .on_command_line_only(),
    Flag::switch(
        "restart",
        "Restart an unfinished import from the beginning. This first deletes all keys and \
         functions in the cluster. If the unfinished import used --db, --match or --add-prefix, \
         only keys in its target databases, patterns and prefix are deleted. If it used --merge, \
         nothing is deleted.",
    )
    .on_command_line_only(),
    Flag::value(
        "compare",
        "KEYS",
        "How many keys per database to compare with the source after the import: all, or a number.",
    )
    .offer(Completion::Also(&["all"]))
    .default("all"),
    Flag::dir(
        "spool-dir",
        "The directory for temporary files. These files buffer the source server's snapshot and \
         writes, or the keys of a backup, until they are imported.",
    )
    .default("."),
    OUTPUT,
];

const KEYS: &[Flag] = &[
    Flag::list(
        "db",
        "FROM[:TO]",
        "Copy only source database FROM, into database TO. TO defaults to the same number. \
         Without this flag, all databases are copied.",
    )
    .on_command_line_only(),
    Flag::list("match", "PATTERN", "Copy only keys that match this glob pattern, as in KEYS.")
        .on_command_line_only(),
    Flag::list("skip", "PATTERN", "Skip keys that match this glob pattern, as in KEYS.")
        .on_command_line_only(),
    Flag::value(
        "add-prefix",
        "PREFIX",
        "Prepend this prefix to every imported key, and to the key patterns in imported ACL rules.",
    )
    .on_command_line_only(),
];

const USERS: &[Flag] = &[
    Flag::switch("users", "Also copy ACL users and their passwords, except for the default user.")
        .on_command_line_only(),
    Flag::switch("only-users", "Like --users, but do not copy any keys.").on_command_line_only(),
    Flag::switch(
        "replace-users",
        "Overwrite existing users whose ACL rules differ from the source.",
    )
    .on_command_line_only(),
    Flag::list("skip-user", "NAME", "Do not copy this user.").on_command_line_only(),
];

const SOURCE: &[Flag] = &[
    Flag::file("source-password-file", "A file that contains the password for the source."),
    Flag::file(
        "source-tls-ca",
        "The CA certificates for verifying the source's certificate. Default: the system's CA \
         certificates.",
    ),
    Flag::value(
        "source-tls-name",
        "NAME",
        "The host name to expect in the source's certificate. Default: the host in the source URL.",
    ),
    Flag::file("source-tls-cert", "The client certificate to present if the source requests one."),
    Flag::file("source-tls-key", "The private key for --source-tls-cert."),
    Flag::value(
        "source-psync",
        "NAME",
        "The name of the PSYNC command on the source, if it was renamed.",
    )
    .default("PSYNC"),
];

const CLUSTER: &[Flag] = &[
    Flag::list(
        "addr",
        "HOST[:PORT]",
        "The Redis address of a node in the target cluster. With a comma-separated list, the \
         import fails over to the next address when a node fails.",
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

pub(super) const TABLE: CommandSpec = CommandSpec {
    name: "import",
    about: "Imports data from Redis, Valkey, etcd or a Quorate backup into a running cluster",
    after: "From Redis or Valkey, the command copies all databases, including expiry times, \
        stream consumer groups and functions, and then compares the cluster with the source. \
        Unless you pass --merge, the destination must be empty. To import a second source, use \
        --db or --add-prefix to give it a separate database or prefix. If the import is \
        interrupted, run the same command again to resume it.\n\n\
        With --follow, the import ends with a cut-over, which compares the data, pauses writes on \
        the source, and then copies and compares the remaining writes. After the cut-over, point \
        your application at the cluster.\n\n\
        From etcd, the command copies the keys as of one revision into the versioned keyspace, \
        preserving their revision numbers and leases. It then copies roles and users, but not \
        passwords. An interrupted etcd import restarts from the beginning.\n\n\
        Importing from a backup requires --check, --missing or --merge. Each key appears \
        atomically while the cluster continues to serve clients. To recover a whole cluster, use \
        `quorate backup restore` instead.\n\n\
        Exit codes: 0 if all data was imported, 1 otherwise.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup { heading: "Options", flags: OPTIONS },
        FlagGroup { heading: "Key selection and renaming", flags: KEYS },
        FlagGroup { heading: "Users", flags: USERS },
        FlagGroup { heading: "Source connection", flags: SOURCE },
        FlagGroup { heading: "Cluster connection", flags: CLUSTER },
        FlagGroup { heading: "Archive", flags: &[BEFORE, UNTIL, WHOSE] },
        DECRYPTION,
        S3,
    ],
};
