//! Defines the flags and help of `quorate backup`.

use super::encryption::{DECRYPTION, KEY_FILE};
use super::s3::S3;
use super::shared::{
    ADDR, CONFIG, ENGINES, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, Completion, Flag, FlagGroup};

const INPUT: Flag = Flag::word(
    "file",
    "FILE",
    "The backup to read: a file, s3://BUCKET/KEY, or - for standard input. A directory or \
     s3://BUCKET/PREFIX selects the newest backup that `quorate backup list` shows at that \
     location. Default: backup-to in the --config file.",
)
.offer(Completion::File)
.optional();
const NODE_CONFIG: Flag =
    Flag::file("config", "A node's configuration file. Only its backup and S3 settings are used.")
        .on_command_line_only();
const CONFIG_OF_LOCATION: Flag = Flag::file(
    "config",
    "A node's configuration file, or another file with backup, S3 and connection settings.",
)
.on_command_line_only();
const PLACE: Flag = Flag::word(
    "place",
    "PLACE",
    "The backup location, either a directory or s3://BUCKET/PREFIX. Default: backup-to in the \
     --config file, or else backup-to of the node in --addr or the saved connection.",
)
.offer(Completion::Directory)
.optional();
/// The flags for the node that `list` and `log` query if no backup location is given.
const CONNECTION: FlagGroup = FlagGroup {
    heading: "Connection",
    flags: &[
        Flag::list(
            "addr",
            "HOST[:PORT]",
            "The HTTP address or URL of a node to ask for the location, if PLACE is omitted.",
        ),
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
    ],
};
pub(super) const BEFORE: Flag = Flag::value(
    "before",
    "INDEX",
    "Recover the state just before this entry of the log archive. Use `quorate backup log` to \
     find the index. For a sharded cluster, specify SHARD:INDEX. The other shards are then \
     recovered to the time of that entry or, if the entry is a flush such as FLUSHALL, to just \
     before the same flush. You can also specify the entry's time, which excludes all entries \
     from that time on.",
)
.on_command_line_only();
pub(super) const UNTIL: Flag = Flag::value(
    "until",
    "TIME",
    "Recover the state at this point in time from the log archive. Specify an age such as 5m, a \
     timestamp with a time zone such as 2026-12-30T14:02:07Z, or `end` for the latest archived \
     state.",
)
.offer(Completion::Also(&["end"]))
.on_command_line_only();
pub(super) const CLUSTER: Flag = Flag::value(
    "cluster",
    "ID",
    "The cluster to use when the backup location contains multiple clusters.",
)
.on_command_line_only();

pub(super) const CREATE: CommandSpec = CommandSpec {
    name: "backup create",
    about: "Creates a backup of a running cluster",
    after: "You can connect to any node. The backup contains every write that was acknowledged \
        before the command started. With --stale, the backup contains the node's local data \
        instead, so it works without a quorum.\n\n\
        The backup is a snapshot at a single log index. In a sharded cluster, each shard is \
        captured at a slightly different moment.\n\n\
        The backup is verified during the download, and FILE appears only when it is complete.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                Flag::word(
                    "file",
                    "FILE",
                    "The destination of the backup: a file, s3://BUCKET/KEY, or - for standard \
                     output. If you specify a directory or s3://BUCKET/PREFIX/, the command \
                     generates a file name. The retention settings for scheduled backups never \
                     delete that file.",
                )
                .offer(Completion::File),
                ADDR,
                CONFIG,
                USER,
                PASSWORD,
                TLS,
                TLS_CA,
                TLS_NAME,
                TLS_CERT,
                TLS_KEY,
                Flag::switch(
                    "stale",
                    "Back up the node's local data, which may be missing recent writes. Works \
                     without a quorum.",
                )
                .on_command_line_only(),
                KEY_FILE,
                OUTPUT,
            ],
        },
        S3,
    ],
};

pub(super) const LIST: CommandSpec = CommandSpec {
    name: "backup list",
    about: "Lists the backups in a directory or in S3 with their key counts, oldest first",
    after: "The list includes only backups whose file names Quorate generated. The command reads \
        about a megabyte of each backup; use `quorate backup verify` to check a whole file. If \
        the location contains a log archive, the command also shows the ranges available for \
        point-in-time recovery.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup { heading: "Options", flags: &[PLACE, CONFIG_OF_LOCATION, OUTPUT] },
        CONNECTION,
        DECRYPTION,
        S3,
    ],
};

pub(super) const LOG: CommandSpec = CommandSpec {
    name: "backup log",
    about: "Lists the writes in a log archive, one log entry per line, oldest first",
    after: "Each line starts with the entry's index, which you can pass to `quorate backup \
        restore --before`. For a sharded cluster, the index has the form SHARD:INDEX, where shard \
        0 is the root group.\n\n\
        The output shows commands and keys, but no values or passwords. It includes writes made \
        by transactions and scripts. With --output json, each line is a JSON object.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                PLACE,
                Flag::list(
                    "command",
                    "NAME",
                    "Show only these commands. `del` and `set` also match JSON.DEL and JSON.SET, \
                     and deletes and puts from HTTP and etcd clients.",
                )
                .on_command_line_only(),
                Flag::value(
                    "key",
                    "PATTERN",
                    "Show only writes to keys that match this glob pattern. Writes that affect a \
                     whole database, such as FLUSHDB, also match.",
                )
                .on_command_line_only(),
                Flag::value(
                    "since",
                    "TIME",
                    "Show only entries written since this time. Specify an age such as 1h, or a \
                     timestamp with a time zone.",
                )
                .on_command_line_only(),
                CLUSTER,
                CONFIG_OF_LOCATION,
                OUTPUT,
            ],
        },
        CONNECTION,
        DECRYPTION,
        S3,
    ],
};

pub(super) const VERIFY: CommandSpec = CommandSpec {
    name: "backup verify",
    about: "Reads a whole backup and checks its integrity, as a restore would",
    after: "Without --replay, the command uses little memory regardless of the size of the \
        backup.\n\n\
        Exit codes: 0 if the backup is intact, 1 if it is not.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup { heading: "Options", flags: &[INPUT, NODE_CONFIG, OUTPUT] },
        FlagGroup {
            heading: "Archive",
            flags: &[
                Flag::switch(
                    "replay",
                    "Replay the log archive in a directory or S3 prefix, starting from the oldest \
                     backup. The replayed state must match the digest recorded in every archive \
                     file and backup. A gap in the archive fails the verification.",
                )
                .on_command_line_only(),
                Flag::value(
                    "since",
                    "TIME",
                    "Start the replay from the last backup before this time. Specify an age such \
                     as 1d, or a timestamp with a time zone.",
                )
                .on_command_line_only(),
                CLUSTER,
                Flag::value(
                    "engine",
                    "ENGINE",
                    "The storage engine for the replayed data: memory, or disk to store the data \
                     under TMPDIR.",
                )
                .offer(ENGINES)
                .default("memory"),
            ],
        },
        DECRYPTION,
        S3,
    ],
};

pub(super) const RESTORE: CommandSpec = CommandSpec {
    name: "backup restore",
    about: "Restores a backup into a new single-node cluster, which other nodes can then join",
    after: "The command verifies the whole backup before it modifies the data directory, and then \
        reads the backup again to restore it. Standard input can be read only once, so it is \
        verified during the restore. If that verification fails, the directory is left as that of \
        a new node that belongs to no cluster.\n\n\
        After the restore, start the node with `quorate serve --data-dir DIR --id NAME` and the \
        same --engine, and start the other nodes with --join. The restored cluster has a new \
        cluster ID, and this node is its only member. New revisions start far above the revisions \
        of the old cluster.\n\n\
        If FILE is a directory or an S3 prefix, the command restores the newest backup and the \
        archived writes after that backup. It warns when an earlier backup at that location \
        contains more than twice as many keys as the newest backup.\n\n\
        For point-in-time recovery, pass --before or --until to replay the log archive at that \
        location up to the target. The replay requires enough space for all data in the new \
        node's storage engine, and for a temporary backup next to the data directory.",
    env_prefix: "QUORATE_",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                INPUT,
                Flag::file(
                    "config",
                    "The new node's configuration file. The command uses its data-dir, id, \
                     engine, backup-to, backup-key-file and S3 settings.",
                )
                .on_command_line_only(),
                Flag::dir(
                    "data-dir",
                    "The new node's data directory, which must not belong to an existing node.",
                ),
                Flag::value("id", "NAME", "The new node's name."),
                Flag::value(
                    "engine",
                    "ENGINE",
                    "The new node's storage engine, either memory or disk.",
                )
                .offer(ENGINES)
                .default("memory"),
                Flag::switch(
                    "unsharded",
                    "Merge all shards, so that the new cluster is unsharded. This undoes every \
                     split. The output lists the quotas, which cannot exist without shards. With \
                     the memory engine, the command needs enough memory for all data.",
                )
                .on_command_line_only(),
                OUTPUT,
            ],
        },
        FlagGroup { heading: "Archive", flags: &[BEFORE, UNTIL, CLUSTER] },
        DECRYPTION,
        S3,
    ],
};

pub(super) const KEYGEN: CommandSpec = CommandSpec {
    name: "backup keygen",
    about: "Generates an encryption key for backups",
    after: "Pass the key file to the nodes and to the backup commands with --backup-key-file. \
        Keep a copy elsewhere, because the backups cannot be decrypted without the key. To rotate \
        keys, append a new key to the file. The `age` tool can decrypt backups with the same \
        file.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[Flag::word("file", "FILE", "The key file to create, or - for standard output.")
            .offer(Completion::File)],
    }],
};
