//! Backups on a schedule, and the directories and S3 buckets that keep them
//! (`docs/decisions/0041`), and the archive of the log beside them (`docs/decisions/0065`).
//!
//! Everything here blocks, and runs on threads of its own. It reaches a node as any client does,
//! through a [`quorate_api::Handle`], so a destination that hangs can't stop the node.

pub mod archive;
mod destination;
mod directory;
mod encryption;
mod name;
mod retention;
pub mod s3;
mod schedule;

pub use destination::{Destination, File, Upload, key_counts};
pub use directory::Directory;
pub use encryption::{Encrypted, Encrypting, Keys};
pub use name::{Name, all_backups_among, backups_among};
pub use retention::Retention;
pub use schedule::{Plan, Schedules};
