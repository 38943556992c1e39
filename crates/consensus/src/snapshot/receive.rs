//! Receives the pieces of a snapshot in order, for one transfer at a time.

use super::Piece;
use crate::{Index, NodeId, Term};

/// A transfer whose last piece has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Arrival {
    /// The sender.
    pub from: NodeId,
    /// The sender's term.
    pub term: Term,
    /// The snapshot's last entry.
    pub index: Index,
    /// The number of the transfer, for the answer.
    pub transfer: u64,
}

/// Where the pieces of one transfer go. Dropping it gives back the space that they have taken.
pub trait Sink {
    /// Why it can't take a piece.
    type Error;

    /// Takes the next piece.
    ///
    /// # Errors
    /// The transfer has ended.
    fn take(&mut self, piece: &Piece) -> Result<(), Self::Error>;
}

/// The piece that a transfer goes on with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Next {
    from: NodeId,
    transfer: u64,
    offset: u64,
}

/// Checks the pieces of a snapshot, and passes them to a sink. A sink may block, so use it on a
/// thread of its own.
#[derive(Debug)]
pub struct Receiver<S> {
    incoming: Option<(Next, S)>,
}

impl<S> Default for Receiver<S> {
    fn default() -> Self {
        Self { incoming: None }
    }
}

impl<S: Sink> Receiver<S> {
    /// Gives a piece to its transfer's sink, which `open` makes for a first one. Returns the sink
    /// after the last piece. A piece out of order is ignored: one was lost, and the sender goes
    /// back.
    ///
    /// # Errors
    /// The sink failed, and is dropped.
    pub fn take(
        &mut self,
        from: NodeId,
        piece: &Piece,
        open: impl FnOnce() -> Result<S, S::Error>,
    ) -> Result<Option<(Arrival, S)>, S::Error> {
        let Piece { term, index, transfer, offset, .. } = *piece;
        let this = Next { from, transfer, offset };
        if offset == 0 {
            // Order matters: the new sink may need the space and the names of the old one.
            self.give_up();
            self.incoming = Some((this, open()?));
        }
        let Some((_, mut sink)) = self.incoming.take_if(|(next, _)| *next == this) else {
            return Ok(None);
        };
        sink.take(piece)?;
        if piece.is_last() {
            return Ok(Some((Arrival { from, term, index, transfer }, sink)));
        }
        self.incoming = Some((Next { offset: offset + piece.bytes.len() as u64, ..this }, sink));
        Ok(None)
    }

    /// How many bytes of this transfer have arrived; 0 if it is not the present one.
    pub fn offset_of(&self, from: NodeId, transfer: u64) -> u64 {
        let next = self.incoming.as_ref().map(|(next, _)| next);
        next.filter(|it| (it.from, it.transfer) == (from, transfer)).map_or(0, |it| it.offset)
    }

    /// Drops what has arrived of the present transfer.
    pub fn give_up(&mut self) {
        self.incoming = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::GroupId;

    /// Fails at a piece that begins with `!`.
    impl Sink for Vec<u8> {
        type Error = ();

        fn take(&mut self, piece: &Piece) -> Result<(), ()> {
            self.extend(&piece.bytes);
            if piece.bytes.starts_with(b"!") { Err(()) } else { Ok(()) }
        }
    }

    /// What arrives of these pieces (transfer, offset, text) of three bytes in all.
    fn arrived(pieces: &[(u64, u64, &'static str)]) -> Vec<Result<String, ()>> {
        let mut receiver = Receiver::<Vec<u8>>::default();
        let take = |&(transfer, offset, text): &(u64, u64, &'static str)| {
            let (group, term, index, bytes) = (GroupId(1), Term(1), Index(1), text.into());
            let piece = Piece { group, term, index, transfer, offset, total_bytes: 3, bytes };
            receiver.take(NodeId(1), &piece, || Ok(Vec::new())).transpose()
        };
        let text = |(_, bytes)| String::from_utf8(bytes).unwrap();
        pieces.iter().filter_map(take).map(|taken| taken.map(text)).collect()
    }

    #[test]
    fn only_a_transfer_without_a_gap_or_a_failure_arrives() {
        let whole = Ok("abc".to_owned());
        assert_eq!(arrived(&[(1, 0, "a"), (1, 2, "c")]), []);
        assert_eq!(arrived(&[(1, 0, "a"), (1, 1, "!"), (1, 2, "c")]), [Err(())]);
        let again = [(1, 0, "x"), (2, 0, "a"), (1, 1, "y"), (2, 1, "b"), (2, 2, "c"), (2, 2, "c")];
        assert_eq!(arrived(&again), [whole]);
    }
}
