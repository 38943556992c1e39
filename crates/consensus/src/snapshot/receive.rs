//! Receives the pieces of a snapshot in order, for one transfer at a time.

use super::TransferPiece;
use crate::{Index, NodeId, Term};

/// Describes a snapshot transfer whose last piece has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompletedTransfer {
    /// The sender.
    pub from: NodeId,
    /// The sender's term.
    pub term: Term,
    /// The index of the last entry that the snapshot includes.
    pub index: Index,
    /// The transfer's id, which the receiver includes in its response.
    pub transfer: u64,
}

/// The destination of one transfer's pieces. Dropping the sink frees the space that they occupy.
pub trait SnapshotPieceSink {
    /// The error that the sink returns if it can't store a piece.
    type Error;

    /// Stores the next piece of the snapshot.
    ///
    /// # Errors
    /// The sink could not store the piece, which aborts the transfer.
    fn take(&mut self, piece: &TransferPiece) -> Result<(), Self::Error>;
}

/// Identifies the piece that the receiver expects next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ExpectedPiece {
    from: NodeId,
    transfer: u64,
    offset: u64,
}

/// Checks that a snapshot's pieces arrive in order, and passes them to a sink. A sink may block, so
/// use the receiver on a worker thread.
#[derive(Debug)]
pub struct Receiver<S> {
    incoming: Option<(ExpectedPiece, S)>,
}

impl<S> Default for Receiver<S> {
    fn default() -> Self {
        Self { incoming: None }
    }
}

impl<S: SnapshotPieceSink> Receiver<S> {
    /// Passes a piece to its transfer's sink, which `open` creates for the first piece. Returns the
    /// sink after the last piece. An out-of-order piece is ignored, because it means that an
    /// earlier piece was lost, and the sender will resend from there.
    ///
    /// # Errors
    /// The sink failed, and is dropped.
    pub fn take(
        &mut self,
        from: NodeId,
        piece: &TransferPiece,
        open: impl FnOnce() -> Result<S, S::Error>,
    ) -> Result<Option<(CompletedTransfer, S)>, S::Error> {
        let TransferPiece { term, index, transfer, offset, .. } = *piece;
        let this = ExpectedPiece { from, transfer, offset };
        if offset == 0 {
            // Drop the old sink first, because the new sink may need its space and file names.
            self.give_up();
            self.incoming = Some((this, open()?));
        }
        let Some((_, mut sink)) = self.incoming.take_if(|(next, _)| *next == this) else {
            return Ok(None);
        };
        sink.take(piece)?;
        if piece.is_last() {
            return Ok(Some((CompletedTransfer { from, term, index, transfer }, sink)));
        }
        self.incoming =
            Some((ExpectedPiece { offset: offset + piece.bytes.len() as u64, ..this }, sink));
        Ok(None)
    }

    /// Returns how many bytes of `transfer` have arrived, or 0 if it is not the current transfer.
    pub fn offset_of(&self, from: NodeId, transfer: u64) -> u64 {
        let next = self.incoming.as_ref().map(|(next, _)| next);
        next.filter(|it| (it.from, it.transfer) == (from, transfer)).map_or(0, |it| it.offset)
    }

    /// Aborts the current transfer, and discards the pieces that have arrived.
    pub fn give_up(&mut self) {
        self.incoming = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupId;

    /// A test sink that rejects any piece that begins with `!`.
    impl SnapshotPieceSink for Vec<u8> {
        type Error = ();

        fn take(&mut self, piece: &TransferPiece) -> Result<(), ()> {
            self.extend(&piece.bytes);
            if piece.bytes.starts_with(b"!") { Err(()) } else { Ok(()) }
        }
    }

    /// Feeds pieces (transfer, offset, text) of a 3-byte snapshot to a receiver; returns the
    /// results.
    fn arrived(pieces: &[(u64, u64, &'static str)]) -> Vec<Result<String, ()>> {
        let mut receiver = Receiver::<Vec<u8>>::default();
        let take = |&(transfer, offset, text): &(u64, u64, &'static str)| {
            let (group, term, index, bytes) = (GroupId(1), Term(1), Index(1), text.into());
            let piece =
                TransferPiece { group, term, index, transfer, offset, total_bytes: 3, bytes };
            receiver.take(NodeId(1), &piece, || Ok(Vec::new())).transpose()
        };
        let text = |(_, bytes)| String::from_utf8(bytes).unwrap();
        pieces.iter().filter_map(take).map(|taken| taken.map(text)).collect()
    }

    #[test]
    fn a_snapshot_transfer_completes_only_if_no_chunk_is_missing_or_rejected() {
        let whole = Ok("abc".to_owned());
        assert_eq!(arrived(&[(1, 0, "a"), (1, 2, "c")]), []);
        assert_eq!(arrived(&[(1, 0, "a"), (1, 1, "!"), (1, 2, "c")]), [Err(())]);
        let again = [(1, 0, "x"), (2, 0, "a"), (1, 1, "y"), (2, 1, "b"), (2, 2, "c"), (2, 2, "c")];
        assert_eq!(arrived(&again), [whole]);
    }
}
