//! Creates scheduled backups, and stores them in directories or S3 buckets
//! (`docs/design/backups.md`). This crate also manages the log archive in the same location.
//!
//! All I/O is blocking and runs on dedicated threads. The threads access the node like any other
//! client, through a [`quorate_api::Handle`], so an unresponsive backup location cannot block the
//! node.

pub mod archive;
mod destination;
mod directory;
mod encryption;
mod name;
mod retention;
pub mod s3;
mod schedule;

pub use destination::{Destination, File, Upload, has_encrypted_backups, key_counts};
pub use directory::Directory;
pub use encryption::{EncryptWriter, EncryptedDestination, Keys};
pub use name::{Name, all_backups_among, backups_among};
pub use retention::Retention;
pub use schedule::second_writer::check as check_single_writer;
pub use schedule::{ScheduleConfig, SchedulerHandle};
