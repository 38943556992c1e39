//! Implements the checks of `quorate doctor` and `/v1/doctor`. Each check turns the [`Report`]s of
//! some members into [`Finding`]s.

mod backups;
mod cpu;
mod culprit;
mod eviction;
mod finding;
mod load;
mod placement;
mod presentation;
mod quotas;
mod report;
pub mod rules;
mod shard;
mod shards;
mod splits;
mod spread;

pub use self::finding::{Finding, Severity};
pub use self::load::{NodeLoad, UserUsage};
pub use self::presentation::findings_in_metrics;
pub use self::report::{Member, Report, ReportedAlarm};
pub use self::shard::Shard;
