//! Reads PEM files, and explains what is wrong with a file that is not valid PEM.

use std::path::Path;

use rustls::pki_types::pem::PemObject;

use crate::error::TlsError;

/// Reads a text file, and removes a byte-order mark, surrounding spaces and foreign line endings.
#[expect(clippy::disallowed_methods, reason = "it is the operator's file, and no node's data")]
pub(crate) fn read(path: &Path) -> Result<Vec<u8>, TlsError> {
    let bytes =
        std::fs::read(path).map_err(|source| TlsError::Read { path: path.to_owned(), source })?;
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes);
    let lines: Vec<&[u8]> = bytes.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).collect();
    Ok(lines.join(&b'\n'))
}

/// All sections of one kind in `text`, which is from the file at `path`. There must be at least
/// one; `what` is the name of the kind.
pub(crate) fn all<T: PemObject>(
    path: &Path,
    text: &[u8],
    what: &'static str,
) -> Result<Vec<T>, TlsError> {
    let damaged = "the file is truncated or damaged: each -----BEGIN line needs a matching \
                   -----END line, with only Base64 between them";
    match (T::pem_slice_iter(text).collect::<Result<Vec<_>, _>>(), mistake(text, what)) {
        (Ok(all), _) if !all.is_empty() => Ok(all),
        (_, Some(mistake)) => Err(TlsError::unusable(path, mistake)),
        (Ok(_), None) => Err(TlsError::Missing { path: path.to_owned(), what }),
        (Err(_), None) => Err(TlsError::unusable(path, damaged)),
    }
}

/// The name for private keys in error messages.
pub(crate) const KEY: &str = "private key";

/// Diagnoses the common reasons why a file lacks the expected kind of content, `what`.
fn mistake(text: &[u8], what: &str) -> Option<&'static str> {
    let has = |part: &str| text.windows(part.len()).any(|window| window == part.as_bytes());
    Some(match text {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "the file is encoded as UTF-16; save it as UTF-8",
        [0x30, 0x80..=0x84, ..] | [0x30, _, 0x02, 0x01, ..] => {
            "the file is binary (DER or PKCS #12); convert it to PEM with openssl x509, pkey, crl \
             or pkcs12"
        }
        _ if has("-----\\n") || has("-----\\r") => {
            "the file's line breaks are written out as \\n, as in JSON; replace them with real \
             line breaks"
        }
        _ if has("----- ") && has(" -----END") => {
            "the file's line breaks have become spaces; copy the file again and preserve its line \
             breaks"
        }
        // "-----BEGIN" in Base64.
        _ if text.starts_with(b"LS0tLS1CRUdJTi") => {
            "the whole file is Base64-encoded, as in a Kubernetes secret; decode it with `base64 \
             -d`"
        }
        _ if what == KEY && has("ENCRYPTED") => {
            "the key has a password; remove the password with `openssl pkey -in FILE -out NEW`"
        }
        _ if what == KEY && has("BEGIN OPENSSH") => {
            "the file contains an SSH key; specify the private key that matches the certificate"
        }
        _ if what != KEY && has("CERTIFICATE REQUEST-----") => {
            "the file contains a certificate signing request; specify the certificate that the CA \
             issued"
        }
        _ => return None,
    })
}
