//! Tests the decryption of files that are intact, modified, truncated, or written by another party.

use std::collections::HashSet;

use age::{EncryptError, Recipient, x25519};
use age_core::format::{FileKey, Stanza};

use super::*;

fn keys(text: &str) -> Keys {
    Keys::parse(text).unwrap()
}

fn written(keys: &Keys, content: &[u8]) -> Vec<u8> {
    let mut file = keys.encrypt(Vec::new()).unwrap();
    file.write_all(content).unwrap();
    let (file, bytes) = file.end().unwrap();
    assert_eq!(bytes, file.len() as u64);
    file
}

fn read(keys: &Keys, file: &[u8]) -> Result<Vec<u8>, BackupError> {
    let mut content = Vec::new();
    keys.decrypt(Box::new(Cursor::new(file.to_vec())))?.read_to_end(&mut content)?;
    Ok(content)
}

fn refusal(keys: &Keys, file: &[u8]) -> String {
    match read(keys, file) {
        Err(BackupError::Key(why)) => why,
        other => panic!("{other:?}"),
    }
}

#[test]
fn the_last_key_encrypts_and_any_key_of_the_file_decrypts() {
    let (old, new) = (Keys::generate(), Keys::generate());
    let (both, old, new) = (keys(&format!("{old}\r\n{new}")), keys(&old), keys(&new));
    for bytes in [0, 1, 65_535, 65_536, 65_537, 131_072] {
        let content = vec![7; bytes];
        assert_eq!(read(&both, &written(&old, &content)).unwrap(), content);
        assert_eq!(read(&new, &written(&both, &content)).unwrap(), content);
    }
    let (file, id) = (written(&both, b"secret"), new.ids());
    let wrong = refusal(&old, &file);
    assert!(wrong.contains(&format!("the key {id}, ")) && wrong.ends_with(&old.ids()), "{wrong}");
    assert!(refusal(&Keys::default(), &file).contains(&format!("{id}; set backup-key-file")));
    assert!(!format!("{both:?}").contains(Keys::PREFIX));
}

#[test]
fn with_a_key_configured_an_unencrypted_file_is_rejected_unless_explicitly_allowed() {
    let keys = keys(&Keys::generate());
    assert_eq!(written(&Keys::default(), b"plain"), b"plain");
    assert_eq!(read(&Keys::default(), b"plain").unwrap(), b"plain");
    assert!(refusal(&keys, b"plain").contains("not encrypted"));
    assert!(refusal(&keys, b"").contains("not encrypted"));
    assert_eq!(read(&keys.accepting_unencrypted(), b"plain").unwrap(), b"plain");
}

#[test]
fn a_modified_truncated_or_extended_file_is_rejected() {
    let keys = keys(&Keys::generate());
    let small = written(&keys, b"content");
    for at in 0..small.len() {
        let mut changed = small.clone();
        changed[at] ^= 1;
        assert!(read(&keys, &changed).is_err() && read(&keys, &small[..at]).is_err(), "{at}");
    }
    let large = written(&keys, &vec![0; 2 * 65_536]);
    let endless = [&small[..30], &vec![b'a'; 1 << 20]].concat();
    for file in [&large[..large.len() - 65_552], &[&large[..], b"x"].concat(), &endless] {
        assert!(matches!(read(&keys, file), Err(BackupError::Damage(_))));
    }
}

/// A writer that has only the public key, and copies stanzas from a genuine file.
struct Forger(Box<dyn Recipient>, Option<(String, Vec<u8>)>);

impl Recipient for Forger {
    fn wrap_file_key(&self, key: &FileKey) -> Result<(Vec<Stanza>, HashSet<String>), EncryptError> {
        let (mut stanzas, labels) = self.0.wrap_file_key(key)?;
        let seen = |(id, body)| Stanza { tag: "quorate-v1".to_owned(), args: vec![id], body };
        stanzas.extend(self.1.clone().map(seen));
        Ok((stanzas, labels))
    }
}

#[test]
fn the_public_half_of_a_key_is_not_enough_to_write_a_file() {
    let text = Keys::generate();
    let identity: x25519::Identity = text.lines().last().unwrap().parse().unwrap();
    let keys = keys(&text);
    let genuine = keys.encrypting().unwrap().wrap_file_key(&FileKey::new(Box::new([1; 16])));
    let proof = genuine.unwrap().0.pop().unwrap().body;
    let by = |seen| age::encrypt(&Forger(Box::new(identity.to_public()), seen), b"x").unwrap();
    assert!(refusal(&keys, &by(None)).contains("another program"));
    let copied = by(Some((keys.ids(), proof)));
    assert_eq!(age::decrypt(&identity, &copied).unwrap(), b"x");
    assert!(matches!(read(&keys, &copied), Err(BackupError::Damage(_))));
}

#[test]
fn a_read_error_is_not_reported_as_damage() {
    struct FailingReader;
    impl Read for FailingReader {
        fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
            Err(io::Error::new(ErrorKind::InvalidData, "the server is away"))
        }
    }
    let keys = keys(&Keys::generate());
    let file = written(&keys, &vec![0; 200_000]);
    for bytes in [100, 100_000] {
        let input = Box::new(Cursor::new(file[..bytes].to_vec()).chain(FailingReader));
        let read = keys.decrypt(input).and_then(|mut it| it.read_to_end(&mut Vec::new()));
        let error = BackupError::from(read.unwrap_err());
        assert!(matches!(&error, BackupError::Io(it) if it.to_string() == "the server is away"));
    }
}

#[test]
fn the_start_of_an_encrypted_file_can_be_decrypted_without_the_rest() {
    let keys = keys(&Keys::generate());
    let mut file = written(&keys, &vec![0; 400_000]);
    file.truncate(stored_bytes_max(131_073).try_into().unwrap());
    keys.decrypt(Box::new(Cursor::new(file))).unwrap().read_exact(&mut vec![0; 131_073]).unwrap();
}

#[test]
fn an_invalid_key_file_is_rejected_without_quoting_it() {
    let key = Keys::generate();
    for (text, why) in [
        ("# nothing\n".to_owned(), "has no key"),
        (format!("{key}age1hunter2"), "line 3 is only a public key"),
        (format!("{}hunter2", key.trim_end()), "line 2 is not a valid key"),
        (key.repeat(65), "more than 64"),
    ] {
        let said = Keys::parse(&text).unwrap_err();
        assert!(said.contains(why) && !said.contains("hunter2"), "{said}");
    }
}
