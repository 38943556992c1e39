//! Reads an exact number of bytes from a file, and treats a short read as an error.

use quorate_env::DiskFile;

/// Fills `bytes` from `file` at `offset`. Fails with `UnexpectedEof` if the file is too short.
pub(crate) fn read_exact(
    file: &dyn DiskFile,
    bytes: &mut [u8],
    offset: u64,
) -> std::io::Result<()> {
    let mut done = 0;
    while let Some(rest) = bytes.get_mut(done..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + done as u64)? {
            0 => return Err(std::io::ErrorKind::UnexpectedEof.into()),
            n => done += n,
        }
    }
    Ok(())
}
