//! The flags of `quorate backup`.

use super::encryption::{DECRYPTION, KEY_FILE};
use super::s3::S3;
use super::shared::{
    ADDR, CONFIG, ENGINES, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandTable, Family, Flag, Offer};

const INPUT: Flag = Flag::word(
    "file",
    "FILE",
    "The backup: a file, s3://BUCKET/KEY, or - for standard input. A directory or \
     s3://BUCKET/PREFIX means the newest backup that `quorate backup list` shows there.",
)
.offer(Offer::File);
const NODE_CONFIG: Flag = Flag::file(
    "config",
    "A node's file with settings, of which those for S3 and the key are used.",
)
.on_command_line_only();
const PLACE: Flag =
    Flag::word("place", "PLACE", "A directory, or s3://BUCKET/PREFIX.").offer(Offer::Directory);
pub(super) const BEFORE: Flag = Flag::value(
    "before",
    "INDEX",
    "Takes the state before this entry of the archive. `quorate backup log` finds it. With shards, \
     it is SHARD:INDEX, and the other shards stop at its time, or before the same flush.",
)
.on_command_line_only();
pub(super) const UNTIL: Flag = Flag::value(
    "until",
    "TIME",
    "Takes the state at this time, which needs its zone: 2026-12-30T14:02:07Z. With `end`, the \
     latest state in the archive.",
)
.offer(Offer::Also(&["end"]))
.on_command_line_only();
pub(super) const CLUSTER: Flag = Flag::value(
    "cluster",
    "ID",
    "The cluster to use when the backup location contains multiple clusters.",
)
.on_command_line_only();

pub(super) const CREATE: CommandTable = CommandTable {
    name: "backup create",
    about: "Fetches a backup of the whole state at one index, while the cluster goes on",
    after: "Any node can be asked. The backup holds everything that was acknowledged before the \
        command was given; with --stale it is what that node has, also when no majority can be \
        reached. It is checked on its way; FILE is there when it is whole, and not before.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word(
                    "file",
                    "FILE",
                    "Where it goes: a file, s3://BUCKET/KEY, or - for standard output. In a \
                     directory or s3://BUCKET/PREFIX/ it gets a name, and retention leaves it \
                     alone.",
                )
                .offer(Offer::File),
                ADDR,
                CONFIG,
                USER,
                PASSWORD,
                TLS,
                TLS_CA,
                TLS_NAME,
                TLS_CERT,
                TLS_KEY,
                Flag::switch("stale", "Takes what the node has, without asking the others.")
                    .on_command_line_only(),
                KEY_FILE,
                OUTPUT,
            ],
        },
        S3,
    ],
};

pub(super) const LIST: CommandTable = CommandTable {
    name: "backup list",
    about: "Lists the backups in a directory or in S3 with their keys, the oldest first",
    after: "It shows those that Quorate has named, and reads about a megabyte of each; `quorate \
        backup verify` checks a whole file. With an archive, it also shows the spans that can be \
        restored.",
    env_prefix: "QUORATE_",
    families: &[
        Family { heading: "Options", flags: &[PLACE, NODE_CONFIG, OUTPUT] },
        DECRYPTION,
        S3,
    ],
};

pub(super) const LOG: CommandTable = CommandTable {
    name: "backup log",
    about: "Shows the writes in an archive, one entry a line, the oldest first",
    after: "A line begins with the entry's index, for `quorate backup restore --before`; with \
        shards it is SHARD:INDEX, and 0 is the root. A line has commands and keys, but no values \
        or passwords. Writes in MULTI and in scripts are found, too. With --output json, each \
        line is one object.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                PLACE,
                Flag::list(
                    "command",
                    "NAME",
                    "Only these commands. `del` and `set` also mean those of HTTP and etcd.",
                )
                .on_command_line_only(),
                Flag::value(
                    "key",
                    "PATTERN",
                    "Only writes to keys that match, as in KEYS, and those to a whole database.",
                )
                .on_command_line_only(),
                Flag::value(
                    "since",
                    "TIME",
                    "Only the entries of the last 1h, for example, or since a time with its zone.",
                )
                .on_command_line_only(),
                CLUSTER,
                NODE_CONFIG,
                OUTPUT,
            ],
        },
        DECRYPTION,
        S3,
    ],
};

pub(super) const VERIFY: CommandTable = CommandTable {
    name: "backup verify",
    about: "Reads a backup to its end and checks every byte, as a restore would",
    after: "Without --replay it needs little memory, however large the backup is. Exit code 0 when \
        it is whole, 1 when it is not.",
    env_prefix: "QUORATE_",
    families: &[
        Family { heading: "Options", flags: &[INPUT, NODE_CONFIG, OUTPUT] },
        Family {
            heading: "Archive",
            flags: &[
                Flag::switch(
                    "replay",
                    "Replays the archive of a directory or a prefix from its oldest backup on, and \
                     compares the digests of all files and backups. A gap is a failure.",
                )
                .on_command_line_only(),
                Flag::value(
                    "since",
                    "TIME",
                    "Begins at the last backup that is older than this, such as 1d, or than a time \
                     with its zone.",
                )
                .on_command_line_only(),
                CLUSTER,
                Flag::value(
                    "engine",
                    "ENGINE",
                    "Where the replay keeps all data: in memory, or on the disk below TMPDIR.",
                )
                .offer(ENGINES)
                .default("memory"),
            ],
        },
        DECRYPTION,
        S3,
    ],
};

pub(super) const RESTORE: CommandTable = CommandTable {
    name: "backup restore",
    about: "Makes a new cluster of a backup: one node, to which others are added as to any",
    after: "The backup is read to its end and checked before the directory is touched, and then \
        once more; standard input can be read only once: there, what is wrong is found on the way, \
        and the directory is a new node's then, without a cluster. Afterwards start the node with \
        `quorate serve --data-dir DIR --id NAME` and the same --engine, and others with --join. \
        The cluster has a new id and no members but this one; revisions go on far above those of \
        the old cluster. Given a directory or a prefix, it warns if an earlier backup there has \
        more than twice as many keys as the newest. With --before or --until, it replays the \
        archive there up to that target. That needs space for all data in the new node's engine, \
        and for a backup of them beside its directory.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                INPUT,
                Flag::file(
                    "config",
                    "The new node's file with settings. Its data-dir, id, engine, key and \
                     settings for S3 are used.",
                )
                .on_command_line_only(),
                Flag::dir("data-dir", "The new node's directory, which holds no node yet."),
                Flag::value("id", "NAME", "The new node's name."),
                Flag::value("engine", "ENGINE", "The new node's engine: memory, or disk.")
                    .offer(ENGINES)
                    .default("memory"),
                OUTPUT,
            ],
        },
        Family { heading: "Archive", flags: &[BEFORE, UNTIL, CLUSTER] },
        DECRYPTION,
        S3,
    ],
};

pub(super) const KEYGEN: CommandTable = CommandTable {
    name: "backup keygen",
    about: "Makes a key with which backups are encrypted",
    after: "Give its file to the nodes and to the commands as --backup-key-file, and keep a copy \
        in another place: without it, nobody can read the backups. To change keys, append a new \
        one to that file. The program age decrypts with the same file.",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[
            Flag::word("file", "FILE", "A new file, or - for standard output.").offer(Offer::File)
        ],
    }],
};
