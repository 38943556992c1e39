//! Formats the final report of an import or of `--check`, as a table or as JSON.

use std::io::Write;
use std::time::Duration;

use serde_json::json;

use super::survey::SourceStats;

/// A summary of the source's contents, and of what was copied.
#[derive(Debug, Default)]
pub struct Report {
    pub(crate) source_stats: SourceStats,
    /// Keys that a pattern has left out.
    pub(crate) skipped: u64,
    /// The free memory below the cluster's memory limit, if it has one.
    pub(crate) free_bytes: Option<u64>,
    /// `None` after `--check`.
    pub(crate) copied: Option<ImportSummary>,
    /// The number of users that are or would be copied, or `None` if users were not requested.
    pub(crate) users: Option<u64>,
    /// Only users were asked for.
    pub(crate) is_without_keys: bool,
}

/// The result of an import.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ImportSummary {
    /// The number of keys in the import's destination.
    pub(crate) keys: u64,
    pub(crate) compared: u64,
    pub(crate) took: Duration,
    /// How long the source had been paused when the import ended; `None` without a pause.
    pub(crate) paused: Option<Duration>,
}

pub(crate) fn mib(bytes: u64) -> u64 {
    bytes.div_ceil(1 << 20)
}

impl Report {
    /// Writes the report as a table, or as JSON.
    ///
    /// # Errors
    /// The output is closed.
    pub fn show(&self, as_json: bool, out: &mut dyn Write) -> std::io::Result<()> {
        if as_json { writeln!(out, "{:#}", self.json()) } else { self.table(out) }
    }

    /// True if a check has found something that can't be imported.
    pub fn has_problems(&self) -> bool {
        self.source_stats.problems.count > 0
    }

    /// Returns the estimated memory usage of the keys in the source's snapshot.
    pub fn memory_bytes(&self) -> u64 {
        self.source_stats.memory_bytes
    }

    fn json(&self) -> serde_json::Value {
        let SourceStats { kinds, libraries, commands, memory_bytes, problems, notes, .. } =
            &self.source_stats;
        let mut json = match self.copied {
            _ if self.is_without_keys => json!({
                "problem_count": problems.count,
                "problems": problems.listed,
                "notes": notes,
            }),
            Some(ImportSummary { keys, compared, took, .. }) => json!({
                "keys": keys,
                "compared": compared,
                "skipped": self.skipped,
                "seconds": took.as_secs_f64(),
                "notes": notes,
            }),
            None => json!({
                "keys": kinds.values().sum::<u64>(),
                "types": kinds,
                "libraries": libraries.len(),
                "commands": commands,
                "skipped": self.skipped,
                "memory_bytes": memory_bytes,
                "free_bytes": self.free_bytes,
                "problem_count": problems.count,
                "problems": problems.listed,
                "notes": notes,
            }),
        };
        if let Some((fields, users)) = json.as_object_mut().zip(self.users) {
            fields.insert("users".to_owned(), users.into());
        }
        let paused = self.copied.and_then(|copied| copied.paused);
        if let Some((fields, paused)) = json.as_object_mut().zip(paused) {
            fields.insert("paused_seconds".to_owned(), paused.as_secs_f64().into());
        }
        json
    }

    fn table(&self, out: &mut dyn Write) -> std::io::Result<()> {
        let source_stats = &self.source_stats;
        let mut row = |name: &str, text: String| writeln!(out, "{name:<12}{text}");
        self.users.map_or(Ok(()), |users| row("users", users.to_string()))?;
        if self.is_without_keys {
            row(
                "problems",
                format!("{}{}", source_stats.problems.count, source_stats.problems.lines()),
            )?;
        } else if let Some(ImportSummary { keys, compared, took, paused }) = self.copied {
            row("keys", keys.to_string())?;
            row("compared", format!("{compared} keys, no difference"))?;
            row("took", format!("{:.1} s", took.as_secs_f64()))?;
            if let Some(paused) = paused {
                row("paused", format!("{:.2} s until now", paused.as_secs_f64()))?;
            }
        } else {
            row("keys", source_stats.kinds.values().sum::<u64>().to_string())?;
            for (kind, count) in &source_stats.kinds {
                row(&format!("  {kind}"), count.to_string())?;
            }
            row("databases", source_stats.databases.len().to_string())?;
            row("libraries", source_stats.libraries.len().to_string())?;
            if source_stats.commands > 0 {
                row(
                    "commands",
                    format!("{}; what they add is not counted", source_stats.commands),
                )?;
            }
            let free = self.free_bytes.map(|bytes| format!(", of {} that are free", mib(bytes)));
            let memory = mib(source_stats.memory_bytes);
            row("memory", format!("about {memory} MiB{}", free.unwrap_or_default()))?;
            row(
                "problems",
                format!("{}{}", source_stats.problems.count, source_stats.problems.lines()),
            )?;
        }
        if self.skipped > 0 {
            row("skipped", format!("{} keys", self.skipped))?;
        }
        source_stats.notes.iter().try_for_each(|note| writeln!(out, "note: {note}"))
    }
}
