//! Defines the system record of an object that the STAGE commands are writing.

use std::ops::ControlFlow;

use quorate_engine::{EngineError, Reader};

use crate::layout::codec::Decoder;
use crate::layout::space::damaged;
use crate::layout::system_space;

pub(crate) struct StagingProgress {
    pub(crate) pieces: u64,
    pub(crate) timestamp_ms: u64,
    /// The size of a staged request. Zero for a collection, whose record omits the field.
    pub(crate) bytes: u64,
}

impl StagingProgress {
    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, EngineError> {
        let mut decoder = Decoder::new(bytes);
        let numbers = decoder.u64().zip(decoder.u64());
        let (pieces, timestamp_ms) = numbers.ok_or_else(|| damaged("staged object"))?;
        Ok(Self { pieces, timestamp_ms, bytes: decoder.u64().unwrap_or(0) })
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let numbers = [self.pieces, self.timestamp_ms].into_iter();
        let numbers = numbers.chain(Some(self.bytes).filter(|bytes| *bytes > 0));
        numbers.flat_map(u64::to_be_bytes).collect()
    }

    pub(crate) fn load(reader: &dyn Reader, object: u64) -> Result<Option<Self>, EngineError> {
        let found = reader.get(system_space::staged_key(object).as_slice())?;
        found.map(|bytes| Self::decode(&bytes)).transpose()
    }
}

/// Returns the total size of the staged requests.
pub(crate) fn bytes_of_requests(reader: &dyn Reader) -> Result<u64, EngineError> {
    let (all, mut sizes) = (system_space::staged_prefix(), Vec::new());
    reader.visit(all.as_slice(), &all.end(), &mut |_, value| {
        sizes.push(StagingProgress::decode(value).map(|progress| progress.bytes));
        ControlFlow::Continue(())
    })?;
    sizes.into_iter().sum()
}
