//! Streams an RDB file from a node, in the same way as a backup.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_api::backup::ExportOptions;
use quorate_api::{Backup, Consistency, Error};
use quorate_keyspace::{RdbExportError, RdbFile};

use super::parts::OwnershipStamp;
use super::stream::{ChunkSource, StreamError, barrier, stream};
use crate::node::Node;

/// The limit on concurrent RDB exports. Each export holds a frozen view of the state, which retains
/// all values that are overwritten during the export.
const EXPORTS_MAX: usize = 4;
const CHUNK_BYTES: usize = 256 * 1024;
/// The longest time that an export waits for the log's commit index to become durable. The wait is
/// limited because data must remain exportable from a full or stalled disk.
const SYNC_TIME_MAX: Duration = Duration::from_secs(1);
const SYNC_PAUSE: Duration = Duration::from_millis(2);

struct ExportStream {
    file: RdbFile,
    stage: Stage,
    _permit: Arc<()>,
}

enum Stage {
    Writing,
    /// The export has failed for this reason, and the final chunk that reports the reason has been
    /// produced.
    Aborted(String),
    Complete,
}

impl ChunkSource for ExportStream {
    const NAME: &str = "export";

    fn next(&mut self) -> Result<Option<Bytes>, StreamError> {
        match &self.stage {
            Stage::Writing => {}
            Stage::Aborted(reason) => return Err(StreamError::Unrepresentable(reason.clone())),
            Stage::Complete => return Ok(None),
        }
        loop {
            return match self.file.next_part(CHUNK_BYTES) {
                // An empty chunk means that the encoder is still computing the size of a large
                // value.
                Ok(Some(part)) if part.is_empty() => continue,
                Ok(Some(part)) => Ok(Some(part.into())),
                Ok(None) => {
                    self.stage = Stage::Complete;
                    Ok(Some(Bytes::new()))
                }
                Err(RdbExportError::State(error)) => Err(error.into()),
                Err(RdbExportError::NoForm(what)) => {
                    let reason = format!(
                        "{what}; choose a different target server with `quorate export --for`"
                    );
                    let last = self.file.break_off(&reason);
                    self.stage = Stage::Aborted(reason);
                    Ok(Some(last.into()))
                }
            };
        }
    }
}

/// Starts an export when the state is as recent as `consistency` requires.
pub(crate) async fn export(
    node: Node,
    export: ExportOptions,
    consistency: Consistency,
) -> Result<Backup, Error> {
    barrier(&node, consistency).await?;
    Ok(once_commit_is_durable(&node, begin(node.clone(), export)?).await)
}

impl Node {
    /// Starts this group's RDB file for the export of a sharded cluster. Also returns the hash
    /// slots that the file covers.
    ///
    /// # Errors
    /// The read barrier failed, this member has no state yet, or too many exports are running.
    pub async fn export_part(
        &self,
        export: ExportOptions,
        consistency: Consistency,
    ) -> Result<(OwnershipStamp, Backup), Error> {
        barrier(self, consistency).await?;
        let (holding, file) = (self.holding()?, begin(self.clone(), export)?);
        Ok((holding, once_commit_is_durable(self, file).await))
    }
}

/// Returns `file` once the log has durably recorded that the exported entries are committed. A node
/// that restarts without a majority applies only the entries recorded as committed, and a later
/// export must not replace a saved file with an older state.
async fn once_commit_is_durable(node: &Node, file: Backup) -> Backup {
    let (clock, write) =
        node.with(|it| (it.local.env.clock.clone(), it.volume.log.borrow_mut().flush()));
    let deadline = clock.now() + SYNC_TIME_MAX;
    while !node.with(|it| it.volume.log.borrow().is_durable(write)) && clock.now() < deadline {
        clock.sleep(SYNC_PAUSE).await;
    }
    file
}

fn begin(node: Node, export: ExportOptions) -> Result<Backup, Error> {
    let (index, source) = {
        let driver = node.driver.borrow();
        let running = Arc::strong_count(&driver.exports) - 1;
        assert!(running <= EXPORTS_MAX, "every export is admitted by the check below");
        if running == EXPORTS_MAX {
            let reason =
                format!("this node is already sending {EXPORTS_MAX} RDB files, which is the limit");
            return Err(Error::Overloaded { reason: reason.into() });
        }
        let replica = &driver.replica;
        let file = replica.keyspace().rdb_file(export);
        let _permit = Arc::clone(&driver.exports);
        let file = if driver.local.is_shard() { file.without_libraries() } else { file };
        (replica.applied().0, ExportStream { file, stage: Stage::Writing, _permit })
    };
    Ok(stream(node, index, source, None))
}
