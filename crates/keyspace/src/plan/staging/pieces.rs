//! Splits the records of a collection into pieces of limited size, each of which becomes an
//! argument of one STAGE.PUT command.

use std::collections::VecDeque;

use quorate_api::limits::VALUE_BYTES_MAX;
use quorate_api::{CommandId as Id, OwnedArgs, command};
use quorate_engine::DeferReason;

use crate::layout::codec::put_slice;

/// A piece ends at this many records or bytes, so that applying it takes about a millisecond.
const PIECE_RECORDS: usize = 1024;
const PIECE_BYTES: usize = 256 * 1024;
/// A larger result is not staged: computing it could take so long that housekeeping drops the
/// object before the first piece is sent.
const PLAN_BYTES_MAX: usize = 512 * 1024 * 1024;

pub(super) struct CommandSplitter {
    object: String,
    bytes_max: usize,
    pieces: VecDeque<OwnedArgs>,
    closed_bytes: usize,
    /// The piece that is being filled, and its number of records.
    open: (Vec<u8>, usize),
}

impl CommandSplitter {
    /// Creates a splitter for the staged collection `object`. All pieces together may use
    /// `bytes_max` of memory.
    pub(super) fn new(object: u64, bytes_max: usize) -> Self {
        let (object, pieces) = (object.to_string(), VecDeque::new());
        Self { object, bytes_max, pieces, closed_bytes: 0, open: (Vec::new(), 0) }
    }

    /// Adds a record; `key` excludes the object ID.
    pub(super) fn add(&mut self, key: &[u8], value: &[u8]) {
        if self.open.1 == PIECE_RECORDS || self.open.0.len() >= PIECE_BYTES {
            self.close();
        }
        let (records, count) = &mut self.open;
        put_slice(records, key);
        put_slice(records, value);
        *count += 1;
    }

    /// The reason to stop, if the records added so far exceed a size limit.
    pub(super) fn overflow(&self) -> Option<DeferReason> {
        let (open, all) = (self.open.0.len(), self.closed_bytes + self.open.0.len());
        if all > self.bytes_max {
            return Some(DeferReason::OverMemory);
        }
        (open > VALUE_BYTES_MAX || all > PLAN_BYTES_MAX).then_some(DeferReason::Cancelled)
    }

    /// All pieces, in order.
    pub(super) fn take(&mut self) -> VecDeque<OwnedArgs> {
        if self.open.1 > 0 {
            self.close();
        }
        std::mem::take(&mut self.pieces)
    }

    fn close(&mut self) {
        let (name, number) = (command::spec(Id::StagePut).name, self.pieces.len().to_string());
        let (records, count) = &mut self.open;
        let words = [name.as_bytes(), self.object.as_bytes(), number.as_bytes(), records];
        self.pieces.push_back(OwnedArgs::new(words));
        self.closed_bytes += records.len();
        records.clear();
        *count = 0;
    }
}
