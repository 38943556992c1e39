//! Iterates over the records of one storage layer, so that they can be merged with another layer.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use bytes::Bytes;

use crate::engine::{EngineError, Reader};
use crate::way::Direction;

/// The number of records in a cursor's first read from its layer. It is small, because most scans
/// are short.
const FIRST_TAKE: usize = 4;
const TAKE_MAX: usize = 512;

/// An iterator over an in-memory layer, which reads records in chunks.
pub(crate) struct Cursor<'a> {
    layer: &'a dyn Reader,
    way: Direction,
    from: Vec<u8>,
    to: Vec<u8>,
    pub(crate) ahead: VecDeque<(Vec<u8>, Bytes)>,
    take: usize,
    ended: bool,
}

impl<'a> Cursor<'a> {
    pub(crate) fn new(layer: &'a dyn Reader, way: Direction, (from, to): (&[u8], &[u8])) -> Self {
        let (from, to) = (from.to_vec(), to.to_vec());
        Self { layer, way, from, to, ahead: VecDeque::new(), take: FIRST_TAKE, ended: false }
    }

    /// Makes sure that `ahead` holds the next record, if there is one.
    pub(crate) fn fill(&mut self) -> Result<(), EngineError> {
        if !self.ahead.is_empty() || self.ended {
            return Ok(());
        }
        let (ahead, take) = (&mut self.ahead, self.take);
        self.way.visit(self.layer, (&self.from, &self.to), &mut |key, value| {
            ahead.push_back((key.to_vec(), value.to_bytes()));
            if ahead.len() < take { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        self.ended = self.ahead.len() < self.take;
        self.take = (self.take * 4).min(TAKE_MAX);
        if let Some((last, _)) = self.ahead.back() {
            // A backward scan must end when it reaches the empty key. That key would become the
            // upper bound, where it means "no bound", so the scan would start over.
            self.ended |= self.way == Direction::Back && last.is_empty();
            self.way.pass(last, &mut self.from, &mut self.to);
        }
        Ok(())
    }

    pub(crate) fn peek(&self) -> Option<&[u8]> {
        self.ahead.front().map(|(key, _)| key.as_slice())
    }
}
