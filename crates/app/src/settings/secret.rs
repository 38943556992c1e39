//! Reads passwords, cluster secrets and backup keys from files. Secrets are passed as files because
//! other processes can often read a command line or an environment.

use std::path::Path;

use quorate::guard::rules::CLUSTER_SECRET_BYTES_MIN;
use quorate_backup::Keys;
use quorate_client::encoding;

use crate::settings::path;

/// The first line of a file that `age --armor` has encrypted.
const AGE_ARMOR: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

fn read(file: &str) -> Result<Vec<u8>, String> {
    let file = path::resolve(file)?;
    let file = Path::new(&file);
    std::fs::read(file).map_err(|error| {
        let whole = path::in_full(file);
        if whole == file { error.to_string() } else { format!("{}: {error}", whole.display()) }
    })
}

fn not_empty(text: &[u8]) -> Result<&[u8], String> {
    let text = text.trim_ascii();
    if text.is_empty() { Err("the file is empty".to_owned()) } else { Ok(text) }
}

/// The password in `file`, which must have one line.
///
/// # Errors
/// There is no password.
pub(crate) fn password(file: &str) -> Result<String, String> {
    let bytes = read(file)?;
    let password = encoding::text(&bytes)?.trim_ascii();
    not_empty(password.as_bytes())?;
    if password.contains(['\n', '\r']) {
        return Err(
            "the file has several lines: it must contain only the password, on one line".to_owned()
        );
    }
    Ok(password.to_owned())
}

/// Reads the cluster secret, which may be any bytes, from `file`. A byte-order mark is kept,
/// because older versions include it in their secret. Handshakes accept both forms.
///
/// # Errors
/// There is no secret, or it is too short.
pub(crate) fn cluster_secret(file: &str) -> Result<Vec<u8>, String> {
    let bytes = read(file)?;
    let secret = not_empty(&bytes)?;
    if secret.len() < CLUSTER_SECRET_BYTES_MIN {
        return Err(format!(
            "the secret must be at least {CLUSTER_SECRET_BYTES_MIN} bytes long; generate one with \
             `head -c 32 /dev/urandom | base64`"
        ));
    }
    Ok(secret.to_vec())
}

/// Returns 128 random bits as text, for a secret that only this process knows.
pub(crate) fn random() -> String {
    let rng = quorate::env::real::env().rng;
    format!("{:016x}{:016x}", rng.next_u64(), rng.next_u64())
}

/// Reads the backup encryption keys from `file`.
///
/// # Errors
/// The file contains no keys, or contains something other than keys.
pub(crate) fn backup_keys(file: &str) -> Result<Keys, String> {
    let bytes = read(file)?;
    if Keys::is_encrypted(&bytes) || bytes.trim_ascii_start().starts_with(AGE_ARMOR) {
        return Err("the file is encrypted, and key files with a passphrase are not supported. \
                    Leave it unchanged, decrypt a copy with `age -d -o COPY FILE`, and use the copy"
            .to_owned());
    }
    Keys::parse(encoding::text(&bytes)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with_file<T>(content: &[u8], look: impl FnOnce(&str) -> T) -> T {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("secret");
        std::fs::write(&file, content).unwrap();
        look(file.to_str().unwrap())
    }

    #[test]
    fn a_password_is_the_files_one_line() {
        for content in [b"s3cret\n".as_slice(), b" s3cret\r\n", b"\xef\xbb\xbfs3cret"] {
            assert_eq!(with_file(content, password), Ok("s3cret".to_owned()));
        }
        assert!(with_file(b"\xff\xfes\x003\x00", password).unwrap_err().contains("UTF-16"));
        for content in [b"".as_slice(), b"\n", b"\xef\xbb\xbf\r\n", b"a\nb\n", b"\xff"] {
            assert!(with_file(content, password).is_err(), "{}", content.escape_ascii());
        }
        assert!(password("/no/such/file").is_err());
    }

    #[test]
    fn a_short_cluster_secret_is_refused() {
        assert!(with_file(b"0123456789abcde\n", cluster_secret).is_err());
        assert_eq!(
            with_file(b"0123456789abcdef\n", cluster_secret),
            Ok(b"0123456789abcdef".to_vec())
        );
    }
}
