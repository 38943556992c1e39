//! Implements `quorate status --watch`, which polls all members and shows their status in one
//! table.

mod plot;

use std::io::{IsTerminal as _, Write};
use std::time::Duration;

use quorate_api::size;
use quorate_client::members::MemberConnections;
use quorate_client::report::Report;
use quorate_cluster::doctor::ReportedAlarm;
use quorate_env::Env;
use serde_json::{Value, json};

use self::plot::Plot;
use crate::commands::status::StatusOptions;
use crate::commands::status::own::{self, MemberRow, SelfReport};
use crate::commands::status::shards;
use crate::failure::Failure;
use crate::output::Output;
use crate::output::advice::ConnectionFlags;
use crate::output::table;

/// Moves the cursor to the corner and clears the rest of the screen. Earlier text is overwritten,
/// not cleared first, so that nothing flickers.
const CLEAR: &str = "\x1b[H\x1b[J";

/// The result of one round: for each member its own report, or the reason why there is none.
#[derive(Debug)]
struct PollResult {
    /// The status report from which the member list was taken.
    from: Report,
    rows: Vec<MemberRow>,
    /// The rates since the round before; `None` in the first one.
    rates: Option<Rates>,
}

/// The commands of clients, per second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rates {
    writes: u64,
    reads: u64,
}

impl Rates {
    /// Computes the rates from the members that responded in both rounds. Each member applies all
    /// writes of its shards, but serves only its own reads.
    fn between(before: &PollResult, now: &PollResult) -> Self {
        let (mut rates, mut led) = (Self { writes: 0, reads: 0 }, 0);
        for report in now.reports() {
            let Some(old) = before.reports().find(|old| old.id == report.id) else { continue };
            let us = report.wall_us.saturating_sub(old.wall_us).max(1);
            // A member that has restarted counts from zero again.
            let per_second = |old: u64, new: u64| new.saturating_sub(old) * 1_000_000 / us;
            rates.writes = rates.writes.max(per_second(old.commands.0, report.commands.0));
            rates.reads += per_second(old.commands.1, report.commands.1);
            for (old, new) in old.shards.iter().zip(&report.shards) {
                if old.has_member() && new.own.is_leaders() {
                    led += per_second(old.own.commands.0, new.own.commands.0);
                }
            }
        }
        Self { writes: rates.writes.max(led), ..rates }
    }
}

/// Repeats until it is interrupted or the output is closed.
///
/// # Errors
/// No node could be reached in the first round, or the output is closed.
pub(crate) async fn run(
    env: &Env,
    question: &StatusOptions,
    advice: &ConnectionFlags,
    interval: Duration,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let mut known = question.addrs.clone();
    let mut first = true;
    let mut before: Option<PollResult> = None;
    let (mut writes, mut reads) = (Plot::default(), Plot::default());
    loop {
        let next = env.clock.now() + interval;
        let mut found = look(env, &known, question).await;
        match (&mut found, first) {
            (Err(text), true) => return Err(Failure::unanswered(text.clone())),
            (Ok(look), _) => {
                look.rates = before.as_ref().map(|before| Rates::between(before, look));
                // The first contacted node may be removed, so remember the other members'
                // addresses.
                known.clone_from(&question.addrs);
                let members = look.from.members.iter().map(|member| member.addr.clone());
                known.extend(members.filter(|addr| !question.addrs.contains(addr)));
            }
            (Err(_), false) => {}
        }
        first = false;
        let rates = found.as_ref().ok().and_then(|look| look.rates);
        writes.push(rates.map(|rates| rates.writes));
        reads.push(rates.map(|rates| rates.reads));
        show(found.as_ref(), [&writes, &reads], question.output, advice, out)?;
        out.flush()?;
        before = found.ok();
        env.clock.sleep_until(next).await;
    }
}

async fn look(env: &Env, known: &[String], question: &StatusOptions) -> Result<PollResult, String> {
    let mut members = MemberConnections::find(env, known, question.login.as_ref()).await?;
    let rows = own::ask(&mut members, question.node.as_deref()).await?;
    Ok(PollResult { from: members.report().clone(), rows, rates: None })
}

fn show(
    look: Result<&PollResult, &String>,
    [writes, reads]: [&Plot; 2],
    output: Output,
    advice: &ConnectionFlags,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    match output {
        Output::Json => {
            let value = look.map_or_else(|text| json!({ "trouble": text }), PollResult::json);
            writeln!(out, "{value}")?;
        }
        Output::Table => {
            if std::io::stdout().is_terminal() {
                write!(out, "{CLEAR}")?;
            }
            let lines = look
                .map_or_else(|text| vec![format!("no node responds: {text}")], PollResult::lines);
            for line in lines {
                writeln!(out, "{}", advice.completed(&line))?;
            }
            if std::io::stdout().is_terminal() {
                writeln!(out, "\n{}\n{}", writes.line("writes/s"), reads.line("reads/s"))?;
                writeln!(out, "\nPress Ctrl-C to exit.")?;
            }
        }
    }
    Ok(())
}

impl PollResult {
    /// The reports of the members that have answered.
    fn reports(&self) -> impl Iterator<Item = &Report> {
        self.rows.iter().filter_map(MemberRow::report)
    }

    /// Returns how many entries exist on any member but are not yet applied by the member with
    /// `report`, summed over all of its Raft groups.
    fn lag(&self, report: &Report) -> u64 {
        let all = || self.reports().chain([&self.from]);
        let of_shards = report.shards.iter().filter(|it| it.has_member()).map(|own| {
            let views = all().filter_map(|it| it.shards.iter().find(|it| it.shard == own.shard));
            (views.map(|it| it.own.log_last).max(), own.own.applied)
        });
        let groups = of_shards.chain([(all().map(|it| it.log_last).max(), report.applied)]);
        groups.map(|(last, applied)| last.unwrap_or_default().saturating_sub(applied)).sum()
    }

    fn lines(&self) -> Vec<String> {
        let leader = self.from.leading().map_or("unknown", |leader| &leader.id);
        let mut head =
            format!("cluster {}, leader {leader}, format {}", self.from.cluster, self.from.format);
        if let Some(Rates { writes, reads }) = self.rates {
            head.push_str(&format!(", {writes} writes/s, {reads} reads/s"));
        }
        let rows: Vec<_> = self.rows.iter().map(|row| cells(row, self)).collect();
        let heads =
            ["ID", "ROLE", "TERM", "COMMIT", "APPLIED", "LAG", "LOG", "SNAPSHOT", "FSYNC-P99"];
        let mut lines = vec![head, String::new()];
        lines.extend(table::lines(&[&heads[..], &own::HEADINGS].concat(), &rows));
        lines.extend(self.rows.iter().filter_map(MemberRow::silence));
        lines.extend(shards::leaders(&Vec::from_iter(self.reports())));
        lines.extend(shards::changes(&Vec::from_iter(self.reports())));
        for report in self.reports() {
            let Report { id, stopped, trouble, read_only, disk_slow, .. } = report;
            let troubles = [stopped, trouble, read_only, disk_slow].into_iter();
            lines.extend(troubles.filter(|it| !it.is_empty()).map(|it| format!("{id}: {it}")));
            lines.extend(report.shard_troubles());
            lines.extend(report.split().map(|(split, _)| split));
        }
        lines.extend(self.alarms().iter().map(ToString::to_string));
        lines
    }

    fn alarms(&self) -> Vec<&ReportedAlarm> {
        ReportedAlarm::among(&Vec::from_iter(self.reports()))
    }

    fn json(&self) -> Value {
        let describe = |MemberRow { id, addr, own }: &MemberRow| match own {
            Err(why) => json!({ "id": id, "addr": addr, "trouble": why }),
            Ok(SelfReport { report: it, engine, disk_free_bytes }) => json!({
                "id": id, "addr": addr, "role": it.role, "term": it.term, "commit": it.commit,
                "applied": it.applied, "lag": self.lag(it),
                "log_bytes": it.log_bytes,
                "snapshot_bytes": it.snapshot_bytes, "fsync_p99_us": it.fsync_p99_us,
                "memory_bytes": it.memory.0, "version": it.version, "engine": engine,
                "disk_free_bytes": disk_free_bytes,
                "stopped": Some(&it.stopped).filter(|text| !text.is_empty()),
                "read_only": Some(&it.read_only).filter(|text| !text.is_empty()),
                "disk_slow": Some(&it.disk_slow).filter(|text| !text.is_empty()),
                "trouble": Some(&it.trouble).filter(|text| !text.is_empty()),
                "other_clusters": it.split().map(|(split, _)| split),
            }),
        };
        let mut view = json!({
            "cluster": self.from.cluster,
            "leader": self.from.leading().map(|leader| &leader.id),
            "format": self.from.format,
            "alarms": self.alarms(),
            "writes_per_second": self.rates.map(|rates| rates.writes),
            "reads_per_second": self.rates.map(|rates| rates.reads),
            "members": self.rows.iter().map(describe).collect::<Vec<_>>(),
        });
        shards::add_json(&mut view, &Vec::from_iter(self.reports()));
        view
    }
}

/// Returns the table cells for one member.
fn cells(row: &MemberRow, look: &PollResult) -> Vec<String> {
    let figures = |it: &Report| {
        let us = it.fsync_p99_us;
        [
            it.role.clone(),
            it.term.to_string(),
            it.commit.to_string(),
            it.applied.to_string(),
            look.lag(it).to_string(),
            size::rounded(it.log_bytes),
            size::rounded(it.snapshot_bytes),
            format!("{}.{:02}ms", us / 1000, us % 1000 / 10),
        ]
    };
    let figures = row.report().map_or_else(|| ["-"; 8].map(str::to_owned), figures);
    [row.id.clone()].into_iter().chain(figures).chain(row.cells()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::status::reports::TEXT;

    fn look() -> PollResult {
        let mut leader = Report::parse(TEXT).unwrap();
        (leader.commit, leader.applied, leader.log_last) = (90, 90, 91);
        (leader.log_bytes, leader.fsync_p99_us) = (128 << 20, 1_234);
        let slow = Report {
            id: "n2".to_owned(),
            role: "follower".to_owned(),
            applied: 80,
            ..leader.clone()
        };
        let slow =
            Report { disk_slow: "the log's disk takes 900 ms for a write".to_owned(), ..slow };
        let own = |report| SelfReport {
            report,
            engine: "disk".to_owned(),
            disk_free_bytes: Some(3 << 29),
        };
        let row = |id: &str, report: Result<_, _>| MemberRow {
            id: id.to_owned(),
            addr: format!("{id}:1"),
            own: report.map(own),
        };
        let rows = vec![
            row("n1", Ok(leader.clone())),
            row("n2", Ok(slow)),
            row("n3", Err("refused".to_owned())),
        ];
        PollResult { from: leader, rows, rates: None }
    }

    #[test]
    fn each_member_and_each_problem_gets_a_line() {
        let lines = look().lines().join("\n");
        for words in [
            "leader n1",
            "FSYNC-P99",
            "1.23ms",
            "128 MiB",
            "1.5 GiB",
            "n3 does not answer: refused",
        ] {
            assert!(lines.contains(words), "{lines}");
        }
        assert!(lines.contains("n2: the log's disk takes 900 ms"), "{lines}");
        let n2 = lines.lines().find(|line| line.starts_with("n2 ")).unwrap();
        assert!(n2.contains("  11  "), "it is 11 entries behind: {n2}");
    }

    #[test]
    fn writes_are_counted_once_and_reads_where_they_are_served() {
        let (before, mut now) = (look(), look());
        assert!(!before.lines()[0].contains("writes/s"), "there is nothing to compare with");
        for row in &mut now.rows {
            if let Ok(SelfReport { report, .. }) = &mut row.own {
                report.wall_us += 2_000_000;
                report.commands = (report.commands.0 + 20, report.commands.1 + 10);
            }
        }
        now.rates = Some(Rates::between(&before, &now));
        assert!(now.lines()[0].ends_with(", 10 writes/s, 10 reads/s"), "{}", now.lines()[0]);
        assert_eq!(now.json()["writes_per_second"], 10);
    }

    #[test]
    fn the_writes_of_shards_on_different_machines_are_added_up() {
        let at = |second: u64| {
            let mut look = look();
            for (MemberRow { own, .. }, [led, lacking]) in
                look.rows.iter_mut().zip([[1, 2], [2, 1]])
            {
                let shards = format!(
                    "shard{led}_raft_role:leader\nshard{led}_writes:{}\n\
                     shard{lacking}_raft_role:none\nshard{lacking}_log_last_index:{led}",
                    10 * second
                );
                let report = &mut own.as_mut().unwrap().report;
                report.shards = Report::parse(&format!("{TEXT}{shards}")).unwrap().shards;
                (report.wall_us, report.commands.0) = (second * 1_000_000, 10 * second);
            }
            look
        };
        assert_eq!(Rates::between(&at(1), &at(2)).writes, 20);
    }

    #[test]
    fn json_output_has_one_line_per_poll() {
        let json = look().json();
        assert_eq!(json["members"][1]["lag"], 11);
        assert_eq!(json["members"][2]["trouble"], "refused");
        assert!(!json.to_string().contains('\n'));
    }
}
