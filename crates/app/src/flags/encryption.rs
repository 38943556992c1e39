//! The flags that give the keys of backups.

use super::table::{Family, Flag};

pub(crate) const KEY_FILE: Flag = Flag::file(
    "backup-key-file",
    "A file with keys from `quorate backup keygen FILE`. Backups and the archive are encrypted \
     with its last key, and read with any. Files that are not encrypted are refused.",
);

/// For the commands that read backups.
pub(super) const DECRYPTION: Family = Family {
    heading: "Encryption",
    flags: &[
        KEY_FILE,
        Flag::switch(
            "accept-unencrypted",
            "Also reads files from before the key, although nothing proves who has written them.",
        )
        .on_command_line_only(),
    ],
};
