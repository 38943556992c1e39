//! Represents a command's arguments as slices of one buffer, so that the command is copied only
//! once before it reaches the log.

use bytes::Bytes;

/// The position of an argument in its buffer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    /// Offset of the first byte.
    pub start: u32,
    /// Offset after the last byte.
    pub end: u32,
}

/// A command's arguments; argument 0 is the command's name as the client wrote it.
///
/// Invariant: every span lies within the buffer ([`Args::new`] checks).
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    bytes: &'a [u8],
    spans: &'a [Span],
}

impl<'a> Args<'a> {
    /// Creates the arguments that `spans` locate in `bytes`. Returns `None` if a span is out of
    /// bounds.
    #[inline]
    pub fn new(bytes: &'a [u8], spans: &'a [Span]) -> Option<Self> {
        let inside = |span: &Span| span.start <= span.end && span.end as usize <= bytes.len();
        spans.iter().all(inside).then_some(Self { bytes, spans })
    }

    /// The number of arguments, including the name.
    #[inline]
    pub fn len(&self) -> usize {
        self.spans.len()
    }

    /// Returns true if there are no arguments, not even a command name.
    pub fn is_empty(&self) -> bool {
        self.spans.is_empty()
    }

    /// Returns the argument at index `at`, or an empty slice if there is none. Intended for
    /// commands whose arity has been checked.
    #[inline]
    pub fn at(&self, at: usize) -> &'a [u8] {
        self.get(at).unwrap_or_default()
    }

    /// Returns the argument at index `at`, if there is one.
    #[inline]
    pub fn get(&self, at: usize) -> Option<&'a [u8]> {
        let span = self.spans.get(at)?;
        self.bytes.get(span.start as usize..span.end as usize)
    }

    /// Iterates over the arguments, starting at index `from`.
    pub fn iter_from(
        &self,
        from: usize,
    ) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let bytes = self.bytes;
        self.spans
            .get(from..)
            .unwrap_or_default()
            .iter()
            .map(move |span| bytes.get(span.start as usize..span.end as usize).unwrap_or_default())
    }

    /// Returns the arguments of a nested command whose name is at index `name_at`.
    #[must_use]
    pub fn inner(&self, name_at: usize) -> Self {
        Self { bytes: self.bytes, spans: self.spans.get(name_at..).unwrap_or_default() }
    }

    /// Returns the total size of all arguments in bytes.
    pub fn payload_bytes(&self) -> usize {
        self.spans.iter().map(|span| (span.end - span.start) as usize).sum()
    }
}

/// Arguments that own their buffer. Used for commands that are queued in MULTI or sent to another
/// thread.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnedArgs {
    bytes: Bytes,
    spans: Box<[Span]>,
}

impl OwnedArgs {
    /// Copies `parts`, starting with the command name, into one buffer.
    ///
    /// # Panics
    /// The total size of `parts` exceeds 4 GiB. All request limits are far below that.
    pub fn new(parts: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        let mut builder = ArgsBuilder::default();
        for part in parts {
            builder.push(part.as_ref());
        }
        builder.finish()
    }

    /// Borrows the arguments as [`Args`].
    pub fn as_args(&self) -> Args<'_> {
        Args { bytes: &self.bytes, spans: &self.spans }
    }
}

/// Collects arguments one by one. Panics under the same conditions as [`OwnedArgs::new`].
#[derive(Default)]
pub(crate) struct ArgsBuilder {
    bytes: Vec<u8>,
    spans: Vec<Span>,
}

impl ArgsBuilder {
    #[inline]
    pub(crate) fn push(&mut self, part: &[u8]) {
        let start = u32::try_from(self.bytes.len()).expect("arguments below 4 GiB");
        self.bytes.extend_from_slice(part);
        let end = u32::try_from(self.bytes.len()).expect("arguments below 4 GiB");
        self.spans.push(Span { start, end });
    }

    #[inline]
    pub(crate) fn finish(self) -> OwnedArgs {
        OwnedArgs { bytes: self.bytes.into(), spans: self.spans.into() }
    }
}

impl From<Args<'_>> for OwnedArgs {
    fn from(args: Args<'_>) -> Self {
        // With exact capacities, the buffers neither grow nor need to shrink.
        let bytes = Vec::with_capacity(args.payload_bytes());
        let mut builder = ArgsBuilder { bytes, spans: Vec::with_capacity(args.len()) };
        args.iter_from(0).for_each(|part| builder.push(part));
        builder.finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_are_slices_of_their_buffer() {
        let args = OwnedArgs::new([b"SET".as_slice(), b"k", b""]);
        let args = args.as_args();
        assert_eq!(
            (args.len(), args.at(0), args.at(1), args.get(2)),
            (3, b"SET".as_slice(), b"k".as_slice(), Some(b"".as_slice()))
        );
        assert_eq!(args.get(3), None);
        assert_eq!(args.iter_from(1).collect::<Vec<_>>(), [b"k".as_slice(), b""]);
    }

    #[test]
    fn a_span_outside_of_the_buffer_is_refused() {
        assert!(Args::new(b"abc", &[Span { start: 2, end: 4 }]).is_none());
        assert!(Args::new(b"abc", &[Span { start: 3, end: 2 }]).is_none());
    }
}
