//! Charges response bodies to their connection's account in the node's buffer pool.

use std::io;

use bytes::Bytes;
use quorate_api::buffers::Charge;
use quorate_api::limits::OUTPUT_BYTES_MAX;

use crate::error::{Problem, ProblemKind};

/// The initial size of a response's buffer, which would otherwise grow several times.
const FIRST_BYTES: usize = 512;
/// A longer response is first only measured, and is encoded again once it has been charged.
const UNCOUNTED_BYTES_MAX: usize = 256 * 1024;

/// What happens to a response that grows while the pool is above its ceiling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OverflowPolicy {
    /// The request fails. This is only correct for a request that changes nothing.
    Refuse,
    /// The response is sent anyway.
    Send,
}

/// Changes `charge` from the size of a reply to the size of its response. The node has already
/// checked that the pool has space for the reply, so only a response that is much larger than the
/// reply can be refused.
fn resize(
    charge: &mut Charge,
    bytes: usize,
    overflow_policy: OverflowPolicy,
) -> Result<(), Problem> {
    if bytes > OUTPUT_BYTES_MAX {
        return Err(too_large());
    }
    if overflow_policy == OverflowPolicy::Refuse && bytes > 2 * charge.bytes() {
        charge.account().check_reply(bytes - charge.bytes())?;
    }
    charge.set(bytes);
    Ok(())
}

/// Keeps `charge` until the last clone of the result is dropped, which happens when the connection
/// has sent the bytes.
pub(crate) fn attach(charge: Charge, bytes: Bytes) -> Bytes {
    Bytes::from_owner(ChargedBytes { bytes, _charge: charge })
}

/// Returns the output of `write`, with `charge` resized and attached. JSON may need six bytes for
/// each byte of a value, so a large output is measured first, and `write` is then called again.
pub(crate) fn encode(
    mut charge: Charge,
    overflow_policy: OverflowPolicy,
    write: impl Fn(&mut CountingWriter) -> io::Result<()>,
) -> Result<Bytes, Problem> {
    let kept = Vec::with_capacity(FIRST_BYTES);
    let mut out = CountingWriter { kept, kept_max: UNCOUNTED_BYTES_MAX, count: 0 };
    let written = write(&mut out);
    resize(&mut charge, out.count, overflow_policy)?;
    written.map_err(|_| Problem::unexpected_reply())?;
    if out.kept.len() < out.count {
        out = CountingWriter { kept: Vec::with_capacity(out.count), kept_max: out.count, count: 0 };
        write(&mut out).map_err(|_| Problem::unexpected_reply())?;
    }
    Ok(attach(charge, out.kept.into()))
}

pub(crate) fn too_large() -> Problem {
    let detail = format!(
        "The JSON response would exceed the limit of {OUTPUT_BYTES_MAX} bytes. Request less data \
         at a time, or read each value separately as raw bytes."
    );
    Problem::new(ProblemKind::TooLarge, detail)
}

/// A writer that counts all bytes, keeps the first `kept_max`, and fails at the response size
/// limit.
pub(crate) struct CountingWriter {
    kept: Vec<u8>,
    kept_max: usize,
    count: usize,
}

impl io::Write for CountingWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.count += bytes.len();
        if self.count <= self.kept_max {
            self.kept.extend_from_slice(bytes);
        } else if self.count > OUTPUT_BYTES_MAX {
            return Err(io::ErrorKind::OutOfMemory.into());
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct ChargedBytes {
    bytes: Bytes,
    _charge: Charge,
}

impl AsRef<[u8]> for ChargedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use quorate_api::buffers::Account;

    use super::*;

    #[test]
    fn a_response_is_charged_by_its_encoded_size_until_its_last_reference_is_dropped() {
        const PART: usize = UNCOUNTED_BYTES_MAX;
        let account = Account::default();
        let write =
            |out: &mut CountingWriter| (0..4).try_for_each(|n| out.write_all(&vec![n; PART]));
        let end =
            encode(account.charge(7), OverflowPolicy::Refuse, write).unwrap().slice(4 * PART - 1..);
        assert_eq!((&*end, account.bytes()), (&[3][..], 4 * PART));
        drop(end);
        assert_eq!(account.bytes(), 0);
    }

    #[test]
    fn an_oversized_response_fails_at_the_limit_without_being_buffered() {
        let endless = encode(Account::default().charge(0), OverflowPolicy::Send, |out| {
            loop {
                assert!(out.count <= OUTPUT_BYTES_MAX && out.kept.len() <= UNCOUNTED_BYTES_MAX);
                out.write_all(&[0; 1000])?;
            }
        });
        assert_eq!(endless.unwrap_err().kind(), ProblemKind::TooLarge);
    }
}
