//! Queries each member for the status that only the member itself knows: its storage engine,
//! version, memory usage and free disk space.

use quorate_api::size;
use quorate_client::members::{MemberConnections, MemberResponse, QueryResult};
use quorate_client::redis::connection::{Info, text};
use quorate_client::report::Report;

/// The column headings for [`MemberRow::cells`].
pub(crate) const HEADINGS: [&str; 4] = ["ENGINE", "VERSION", "MEMORY", "DISK-FREE"];

/// The status that a member reports about itself.
#[derive(Clone, Debug)]
pub(crate) struct SelfReport {
    pub(crate) report: Report,
    pub(crate) engine: String,
    /// The free disk space, or `None` if the member does not report it.
    pub(crate) disk_free_bytes: Option<u64>,
}

/// The result of querying one member.
#[derive(Debug)]
pub(crate) struct MemberRow {
    pub(crate) id: String,
    pub(crate) addr: String,
    /// The member's status, or the reason why the query failed.
    pub(crate) own: Result<SelfReport, String>,
}

/// Queries all `members`, or only the member named by `only`.
///
/// # Errors
/// No member has that name.
pub(crate) async fn ask(
    members: &mut MemberConnections,
    only: Option<&str>,
) -> Result<Vec<MemberRow>, String> {
    only.map_or(Ok(()), |name| members.keep_only(name))?;
    let own = |MemberResponse { report, replies }| {
        let info = Info(replies.first().and_then(text).unwrap_or_default());
        let engine = info.get("engine").unwrap_or("-").to_owned();
        SelfReport { report, engine, disk_free_bytes: info.number("disk_free_bytes") }
    };
    let row = |QueryResult { id, addr, answer }| MemberRow { id, addr, own: answer.map(own) };
    Ok(members.ask(&[&["INFO", "memory", "metrics"]]).await.into_iter().map(row).collect())
}

impl MemberRow {
    pub(crate) fn report(&self) -> Option<&Report> {
        self.own.as_ref().ok().map(|own| &own.report)
    }

    pub(crate) fn cells(&self) -> [String; 4] {
        let Ok(own) = &self.own else { return ["-"; 4].map(str::to_owned) };
        [
            own.engine.clone(),
            own.report.version.clone(),
            size::rounded(own.report.memory.0),
            own.disk_free_bytes.map_or_else(|| "-".to_owned(), size::rounded),
        ]
    }

    /// Returns a line that reports the failure if the member did not respond.
    pub(crate) fn silence(&self) -> Option<String> {
        self.own.as_ref().err().map(|why| format!("{} does not answer: {why}", self.id))
    }
}
