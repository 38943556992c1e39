//! Loads the backup encryption keys from `--backup-key-file`, and implements
//! `quorate backup keygen`.

use std::io::Write;

use quorate_backup::Keys;
use quorate_client::progress;

use crate::commands::destination::{self, STANDARD};
use crate::failure::Failure;
use crate::flags::BACKUP_KEYGEN;
use crate::flags::encryption::KEY_FILE;
use crate::settings::layers::{Layer, Layers};
use crate::settings::secret;

/// The keys of `--backup-key-file`; none without it.
pub(super) fn keys(layers: &Layers) -> Result<Keys, Failure> {
    let Some(given) = layers.get(KEY_FILE.name) else { return Ok(Keys::default()) };
    // Detect an inline key first, because any other error message would print the secret.
    if given.text.to_ascii_uppercase().contains(&format!("{}1", Keys::PREFIX)) {
        let place = given.place;
        return Err(Failure::usage(format!(
            "{place} contains the encryption key itself; specify the name of a file that contains \
             the key"
        )));
    }
    let keys = given.parse(secret::backup_keys)?;
    Ok(if layers.is_on("accept-unencrypted")? { keys.accepting_unencrypted() } else { keys })
}

/// `quorate backup keygen`.
///
/// # Errors
/// The file exists, or can't be written.
pub(crate) fn keygen(flags: Layer, out: &mut dyn Write) -> Result<(), Failure> {
    let name = destination::name(&Layers::new(BACKUP_KEYGEN, vec![flags]))?;
    let fill = |sink: &mut dyn Write| Ok(sink.write_all(Keys::generate().as_bytes())?);
    if name == STANDARD {
        // The key may be appended to a file without a final newline, as secret stores produce.
        writeln!(out)?;
        return fill(out);
    }
    destination::write(&name, "a new key", out, fill)?;
    progress::say(&format!(
        "Wrote a new encryption key to {name}. Store a copy elsewhere: backups encrypted with \
         this key can't be restored without it"
    ));
    Ok(())
}
