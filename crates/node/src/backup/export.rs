//! Streams an RDB file from a node, in the same way as a backup.

use std::sync::Arc;

use bytes::Bytes;
use quorate_api::backup::Export;
use quorate_api::{Backup, Consistency, Error};
use quorate_keyspace::{RdbError, RdbFile};

use super::parts::Holding;
use super::stream::{Failed, Pieces, barrier, stream};
use crate::node::Node;

/// The most exports at a time. Each holds a frozen state, which keeps alive all values that are
/// overwritten meanwhile.
const EXPORTS_MAX: usize = 4;
const PIECE_BYTES: usize = 256 * 1024;

struct ExportStream {
    file: RdbFile,
    stage: Stage,
    _counted: Arc<()>,
}

enum Stage {
    Writing,
    /// The export has failed for this reason. The file's last bytes, which state it, are written.
    BrokenOff(String),
    Complete,
}

impl Pieces for ExportStream {
    const NAME: &str = "export";

    fn next(&mut self) -> Result<Option<Bytes>, Failed> {
        match &self.stage {
            Stage::Writing => {}
            Stage::BrokenOff(reason) => return Err(Failed::NoForm(reason.clone())),
            Stage::Complete => return Ok(None),
        }
        loop {
            return match self.file.next_part(PIECE_BYTES) {
                // A large value is being measured.
                Ok(Some(part)) if part.is_empty() => continue,
                Ok(Some(part)) => Ok(Some(part.into())),
                Ok(None) => {
                    self.stage = Stage::Complete;
                    Ok(Some(Bytes::new()))
                }
                Err(RdbError::State(error)) => Err(error.into()),
                Err(RdbError::NoForm(what)) => {
                    let reason = format!("{what}; name another server with `quorate export --for`");
                    let last = self.file.break_off(&reason);
                    self.stage = Stage::BrokenOff(reason);
                    Ok(Some(last.into()))
                }
            };
        }
    }
}

/// Starts an export when the state is as recent as `consistency` requires.
pub(crate) async fn export(
    node: Node,
    export: Export,
    consistency: Consistency,
) -> Result<Backup, Error> {
    barrier(&node, consistency).await?;
    begin(node, export)
}

impl Node {
    /// The file of this root or shard in the export of a cluster, and which keys it has.
    ///
    /// # Errors
    /// As for any export.
    pub async fn export_part(
        &self,
        export: Export,
        consistency: Consistency,
    ) -> Result<(Holding, Backup), Error> {
        barrier(self, consistency).await?;
        Ok((self.holding()?, begin(self.clone(), export)?))
    }
}

fn begin(node: Node, export: Export) -> Result<Backup, Error> {
    let (index, exporting) = {
        let driver = node.driver.borrow();
        if Arc::strong_count(&driver.exports) > EXPORTS_MAX {
            let reason = format!("this node is sending {EXPORTS_MAX} RDB files already");
            return Err(Error::Overloaded { reason: reason.into() });
        }
        let replica = &driver.replica;
        let (file, _counted) = (replica.keyspace().rdb_file(export), Arc::clone(&driver.exports));
        let file = if driver.local.is_shard() { file.without_libraries() } else { file };
        (replica.applied().0, ExportStream { file, stage: Stage::Writing, _counted })
    };
    Ok(stream(node, index, exporting, None))
}
