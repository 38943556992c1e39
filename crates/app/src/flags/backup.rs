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
        backup verify` checks a whole file.",
    env_prefix: "QUORATE_",
    families: &[
        Family {
            heading: "Options",
            flags: &[
                Flag::word("place", "PLACE", "A directory, or s3://BUCKET/PREFIX.")
                    .offer(Offer::Directory),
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
    after: "Needs little memory, however large the backup is. Exit code 0 when it is whole, 1 when \
        it is not.",
    env_prefix: "QUORATE_",
    families: &[
        Family { heading: "Options", flags: &[INPUT, NODE_CONFIG, OUTPUT] },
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
        more than twice as many keys as the newest.",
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
