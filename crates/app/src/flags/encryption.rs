//! Defines the flags for encrypting and decrypting backups.

use super::table::{Flag, FlagGroup};

pub(crate) const KEY_FILE: Flag = Flag::file(
    "backup-key-file",
    "A file that contains backup encryption keys. Create it with `quorate backup keygen FILE`. \
     New backups and log archive files are encrypted with the last key in the file, and all of \
     its keys are used for decryption. When this flag is set, unencrypted backups and archive \
     files are rejected.",
)
.reloaded_on_sighup();

/// The decryption flags of the commands that read backups.
pub(super) const DECRYPTION: FlagGroup = FlagGroup {
    heading: "Encryption",
    flags: &[
        KEY_FILE,
        Flag::switch(
            "accept-unencrypted",
            "Also accept unencrypted files, such as backups from before encryption was enabled. \
             The authenticity of these files cannot be verified.",
        )
        .on_command_line_only(),
    ],
};
