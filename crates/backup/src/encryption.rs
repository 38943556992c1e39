//! Encrypts and decrypts files in the age format (`docs/design/backups.md`), either individually or
//! through a wrapper around a backup location.
//!
//! A wrong key or damaged content is reported as a [`BackupError`] inside an [`io::Error`].

mod keys;
#[cfg(test)]
mod tests;

use std::fmt;
use std::io::{self, Cursor, ErrorKind, Read, Write};
use std::iter;
use std::path::Path;

use age::stream::{StreamReader, StreamWriter};
use age::{DecryptError, Decryptor, Encryptor};
use quorate_offline::backup::BackupError;

pub use self::keys::Keys;
use crate::destination::{Destination, File, Upload};

const MAGIC: &[u8] = b"age-encryption.org/";
/// The size limit of an age header. Quorate's header has a few hundred bytes, but the library would
/// read a header of any length into memory.
pub(crate) const HEADER_BYTES_MAX: u64 = 16 * 1024;
/// The content is encrypted in chunks, each with a tag. A chunk is decrypted whole or not at all.
const CHUNK_BYTES: u64 = 64 * 1024;
const TAG_BYTES: u64 = 16;

/// Returns how many stored bytes suffice to read the first `bytes` of a file's content.
pub(crate) fn stored_bytes_max(bytes: u64) -> u64 {
    HEADER_BYTES_MAX + bytes.div_ceil(CHUNK_BYTES) * (CHUNK_BYTES + TAG_BYTES)
}

fn not_authentic(part: &str) -> BackupError {
    BackupError::Damage(format!("the file's {part} was modified or truncated after encryption"))
}

impl Keys {
    /// True if a file that begins with `start` is in age's format.
    pub fn is_encrypted(start: &[u8]) -> bool {
        start.starts_with(MAGIC)
    }

    /// Returns a writer that encrypts to `output` with the last key, or writes plaintext if there
    /// are no keys.
    ///
    /// # Errors
    /// Writing the header to `output` failed.
    pub fn encrypt<W: Write>(&self, output: W) -> io::Result<EncryptWriter<W>> {
        let output = CountingWriter { output, bytes: 0 };
        let Some(key) = self.encrypting() else {
            return Ok(EncryptWriter(InnerWriter::Plain(output)));
        };
        let encryptor = Encryptor::with_recipients(iter::once(key)).map_err(io::Error::other)?;
        Ok(EncryptWriter(InnerWriter::Age(encryptor.wrap_output(output)?)))
    }

    /// Returns a reader of the decrypted content of `input`. Every byte that it returns is
    /// authenticated, but truncation is detected only at the end.
    ///
    /// # Errors
    /// The header is unreadable or damaged, or the file does not match the keys.
    pub fn decrypt(&self, mut input: Box<dyn Read>) -> io::Result<Box<dyn Read>> {
        let mut start = Vec::new();
        input.by_ref().take(HEADER_BYTES_MAX).read_to_end(&mut start)?;
        if !Self::is_encrypted(&start) {
            self.check_unencrypted().map_err(io::Error::other)?;
            return Ok(Box::new(Cursor::new(start).chain(input)));
        }
        let refused = |error| match error {
            DecryptError::Io(error) if error.kind() != ErrorKind::UnexpectedEof => error,
            _ => io::Error::other(not_authentic("header")),
        };
        Decryptor::new_buffered(start.as_slice()).map_err(refused)?;
        let decryptor =
            Decryptor::new(ErrorTagger(Cursor::new(start).chain(input))).map_err(refused)?;
        let content = decryptor.decrypt(iter::once(self as _)).map_err(refused)?;
        Ok(Box::new(DecryptReader(content)))
    }
}

/// Tags the I/O errors of the stored file as they pass through the age library. They must not be
/// mistaken for damage, or a server outage would make a backup count as corrupt.
struct ErrorTagger<R>(R);

impl<R: Read> Read for ErrorTagger<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(|error| io::Error::new(error.kind(), BackupError::Io(error)))
    }
}

struct DecryptReader<R>(StreamReader<ErrorTagger<R>>);

impl<R: Read> Read for DecryptReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.read(into).map_err(|error| match error.downcast() {
            Ok(BackupError::Io(error)) => error,
            Ok(_) | Err(_) => io::Error::other(not_authentic("content")),
        })
    }
}

struct CountingWriter<W> {
    output: W,
    bytes: u64,
}

impl<W: Write> Write for CountingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.output.write(bytes).inspect(|written| self.bytes += *written as u64)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.output.flush()
    }
}

enum InnerWriter<W> {
    Plain(CountingWriter<W>),
    Age(StreamWriter<CountingWriter<W>>),
}

/// A writer that encrypts a file. Without [`EncryptWriter::end`], readers reject the file as
/// truncated.
pub struct EncryptWriter<W>(InnerWriter<W>);

impl<W> fmt::Debug for EncryptWriter<W> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("EncryptWriter")
    }
}

impl<W: Write> EncryptWriter<W> {
    /// Writes the last chunk. Returns the output, and the number of bytes written to it.
    ///
    /// # Errors
    /// The output failed.
    pub fn end(self) -> io::Result<(W, u64)> {
        let CountingWriter { output, bytes } = match self.0 {
            InnerWriter::Plain(output) => output,
            InnerWriter::Age(writer) => writer.finish()?,
        };
        Ok((output, bytes))
    }

    fn writer(&mut self) -> &mut dyn Write {
        match &mut self.0 {
            InnerWriter::Plain(output) => output,
            InnerWriter::Age(writer) => writer,
        }
    }
}

impl<W: Write> Write for EncryptWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.writer().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.writer().flush()
    }
}

impl Upload for EncryptWriter<Box<dyn Upload + '_>> {
    fn finish(self: Box<Self>) -> io::Result<u64> {
        self.end()?.0.finish()
    }
}

/// A destination whose files are encrypted and decrypted with [`Keys`]. Even without keys, it
/// distinguishes an encrypted file from a damaged one.
#[derive(Debug)]
pub struct EncryptedDestination {
    stored: Box<dyn Destination>,
    keys: Keys,
}

impl EncryptedDestination {
    /// Wraps the destination `stored`.
    pub fn new(stored: Box<dyn Destination>, keys: Keys) -> Self {
        Self { stored, keys }
    }
}

impl fmt::Display for EncryptedDestination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(&self.stored, f)
    }
}

impl Destination for EncryptedDestination {
    fn is_directory(&self) -> bool {
        self.stored.is_directory()
    }

    fn endpoint(&self) -> Option<&str> {
        self.stored.endpoint()
    }

    fn key_ids(&self) -> String {
        self.keys.ids()
    }

    fn is_on_volume_of(&self, path: &Path) -> bool {
        self.stored.is_on_volume_of(path)
    }

    fn prepare(&self) -> io::Result<()> {
        self.stored.prepare()
    }

    fn list(&self, prefix: &str) -> io::Result<Vec<File>> {
        self.stored.list(prefix)
    }

    fn list_after(&self, prefix: &str, after: &str, count: usize) -> io::Result<Vec<File>> {
        self.stored.list_after(prefix, after, count)
    }

    fn create(&self, name: &str, expected_bytes: u64) -> io::Result<Box<dyn Upload + '_>> {
        Ok(Box::new(self.keys.encrypt(self.stored.create(name, expected_bytes)?)?))
    }

    fn open(&self, file: &File) -> io::Result<Box<dyn Read>> {
        self.keys.decrypt(self.stored.open(file)?)
    }

    fn rename(&self, file: &File, to: &str) -> io::Result<()> {
        self.stored.rename(file, to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.stored.remove(name)
    }

    fn abort_uploads(&self, prefix: &str, chosen: &dyn Fn(&str) -> bool) -> io::Result<()> {
        self.stored.abort_uploads(prefix, chosen)
    }
}
