//! Parses backup encryption keys, and authenticates the writer of each encrypted file.
//!
//! Anyone who knows a public key can create a file that age decrypts. Quorate therefore adds its
//! own stanza to the header, which can only be computed with the secret key. The stanza is bound to
//! the file key, which protects the rest of the file. Other programs ignore the stanza.

use std::collections::HashSet;
use std::fmt;
use std::io;

use age::secrecy::ExposeSecret as _;
use age::{DecryptError, EncryptError, Identity, Recipient, x25519};
use age_core::format::{FileKey, Stanza};
use age_core::primitives::{aead_decrypt, aead_encrypt, hkdf};
use quorate_offline::backup::BackupError;

const STANZA: &str = "quorate-v1";
const ID_LABEL: &[u8] = b"quorate/v1/id";
const PROOF_LABEL: &[u8] = b"quorate/v1/proof";
const ID_DIGITS: usize = 8;
/// The maximum number of keys. It is limited because every status includes their IDs.
const KEYS_MAX: usize = 64;

#[derive(Clone)]
struct Key {
    identity: x25519::Identity,
    /// Identifies the key in headers and messages, without revealing anything about it.
    id: String,
}

impl Key {
    fn new(identity: x25519::Identity) -> Self {
        let [a, b, c, d, ..] = derived(&identity, &[], ID_LABEL);
        Self { identity, id: format!("{:0ID_DIGITS$x}", u32::from_be_bytes([a, b, c, d])) }
    }

    fn proof_key(&self, file_key: &FileKey) -> [u8; 32] {
        derived(&self.identity, file_key.expose_secret(), PROOF_LABEL)
    }
}

fn derived(identity: &x25519::Identity, salt: &[u8], label: &[u8]) -> [u8; 32] {
    hkdf(salt, label, identity.to_string().expose_secret().as_bytes())
}

impl Recipient for Key {
    fn wrap_file_key(
        &self,
        file_key: &FileKey,
    ) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        let (mut stanzas, labels) = self.identity.to_public().wrap_file_key(file_key)?;
        let body = aead_encrypt(&self.proof_key(file_key), &[]);
        stanzas.push(Stanza { tag: STANZA.to_owned(), args: vec![self.id.clone()], body });
        Ok((stanzas, labels))
    }
}

/// The keys from a key file. The last key encrypts, and all keys decrypt. The default is empty.
#[derive(Clone, Default)]
pub struct Keys {
    all: Vec<Key>,
    accepts_unencrypted: bool,
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.ids())
    }
}

impl Keys {
    /// The prefix of every secret key.
    pub const PREFIX: &str = "AGE-SECRET-KEY-";

    /// Generates a key, and returns the contents of a key file for it.
    pub fn generate() -> String {
        #[expect(deprecated, reason = "the program age reads the newer kind only from 1.3 on")]
        let Key { identity, id } = Key::new(x25519::Identity::generate());
        format!("# The key {id} for backups of Quorate\n{}\n", identity.to_string().expose_secret())
    }

    /// The keys in `text`, one on each line, as `age-keygen` writes them.
    ///
    /// # Errors
    /// The text is not a valid key file. The message never quotes the text.
    pub fn parse(text: &str) -> Result<Self, String> {
        let advice = "generate a key with `quorate backup keygen FILE`";
        let lines = text.lines().map(str::trim).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let key = |(line, number): (&str, u64)| {
            let what =
                if line.starts_with("age1") { "only a public key" } else { "not a valid key" };
            line.parse().map(Key::new).map_err(|_| {
                format!("line {number} is {what}. A key begins with {}1; {advice}", Self::PREFIX)
            })
        };
        let all = lines.map(key).collect::<Result<Vec<_>, _>>()?;
        match all.len() {
            0 => Err(format!("the file has no key; {advice}")),
            1..=KEYS_MAX => Ok(Self { all, accepts_unencrypted: false }),
            _ => Err(format!("the file has more than {KEYS_MAX} keys: remove the oldest")),
        }
    }

    /// Returns the same keys, set to also accept unencrypted files.
    #[must_use]
    pub fn accepting_unencrypted(self) -> Self {
        Self { accepts_unencrypted: true, ..self }
    }

    /// Returns the key IDs, separated by commas.
    pub fn ids(&self) -> String {
        Vec::from_iter(self.all.iter().map(|key| key.id.as_str())).join(",")
    }

    pub(super) fn encrypting(&self) -> Option<&dyn Recipient> {
        self.all.last().map(|key| key as _)
    }

    pub(super) fn check_unencrypted(&self) -> Result<(), BackupError> {
        if self.all.is_empty() || self.accepts_unencrypted {
            return Ok(());
        }
        Err(BackupError::Key(
            "the file is not encrypted, so its origin can't be verified. If it was written before \
             encryption was enabled, pass the flag accept-unencrypted to read it"
                .to_owned(),
        ))
    }

    fn file_key(&self, stanzas: &[Stanza]) -> Result<FileKey, BackupError> {
        let Some(Stanza { args, body, .. }) = stanzas.iter().find(|it| it.tag == STANZA) else {
            return Err(BackupError::Key(
                "the file was encrypted by another program, so Quorate can't verify its origin. \
                 If you trust the file, decrypt it with age -d, and read the result without a key"
                    .to_owned(),
            ));
        };
        let forged = || super::not_authentic("header");
        let id = args.first().filter(|id| id.len() == ID_DIGITS).ok_or_else(forged)?;
        let mut fitting = self.all.iter().filter(|key| key.id == *id).peekable();
        if fitting.peek().is_none() {
            let advice = match self.ids().as_str() {
                "" => "; set backup-key-file to the file that contains this key".to_owned(),
                ids => format!(", and the backup-key-file has only {ids}"),
            };
            return Err(BackupError::Key(format!(
                "the file is encrypted with the key {id}{advice}"
            )));
        }
        let proven = |key: &Key| {
            let file_key = key.identity.unwrap_stanzas(stanzas)?.ok()?;
            aead_decrypt(&key.proof_key(&file_key), 0, body).is_ok().then_some(file_key)
        };
        fitting.find_map(proven).ok_or_else(forged)
    }
}

impl Identity for Keys {
    /// Returns `None`, because no single stanza is enough to unwrap and authenticate the file key.
    fn unwrap_stanza(&self, _: &Stanza) -> Option<Result<FileKey, DecryptError>> {
        None
    }

    fn unwrap_stanzas(&self, stanzas: &[Stanza]) -> Option<Result<FileKey, DecryptError>> {
        Some(self.file_key(stanzas).map_err(|error| DecryptError::Io(io::Error::other(error))))
    }
}
