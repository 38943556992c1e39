//! Names the user who saturates a node's write capacity or fills its buffer pool, and suggests a
//! command that stops the load. The findings are only advice, because the load may be intended.

use std::time::Duration;

use quorate_api::acl::{DEFAULT_USER, ROOT};
use quorate_api::load::RECENT_SECONDS;
use quorate_api::{duration, size};

use super::finding::{Finding, Severity};
use super::load::{NodeLoad, REDACTED, UserUsage};
use super::report::Report;

/// A user is reported only if the user's recent writes have waited at least this long. A shorter
/// wait indicates only a short burst.
const WAIT_MIN: Duration = Duration::from_millis(500);
/// A user is reported only from this recent write cost on, because less cannot saturate a healthy
/// cluster. Light users also wait during a disk stall or an election, but are not the cause.
const COST_MIN: u64 = 8 << 20;
/// The minimum share of the write cost or of the used buffers for which a user is reported.
/// Stopping a user with a smaller share would hardly help.
const SHARE_PERCENT_MIN: u64 = 25;
/// The buffer pool usage from which the largest user is reported. It is below 75%, because the node
/// pauses large consumers before they exceed that share of the pool.
const POOL_PERCENT_MIN: u64 = 50;
/// The lower threshold that applies if the user's buffers mainly hold unread replies. A client that
/// does not read its replies is already paused once an eighth of the pool is used.
const POOL_PERCENT_MIN_FOR_READERS: u64 = 12;

pub(super) fn findings(answered: &[&Report]) -> Vec<Finding> {
    let is_stalled = |report: &Report| !report.disk_slow.is_empty();
    let is_leader_stalled = answered.iter().any(|it| it.is_leaders() && is_stalled(it));
    let mut findings = Vec::new();
    for report in answered {
        let Some(load) = &report.load else { continue };
        // A stalled disk delays any amount of writes, and has its own finding.
        if !is_leader_stalled && !is_stalled(report) {
            findings.extend(heaviest_writer(&report.id, load));
        }
        findings
            .extend(largest_buffers(&report.id, load).or_else(|| most_evicted(&report.id, load)));
    }
    findings
}

fn heaviest_writer(id: &str, load: &NodeLoad) -> Option<Finding> {
    let waiting = load.users.iter().filter(|user| user.write_wait >= WAIT_MIN);
    let user = waiting.max_by_key(|user| user.write_cost)?;
    let total = load.users.iter().map(|user| user.write_cost).fold(0, u64::saturating_add);
    let share = percent(user.write_cost, total);
    if user.write_cost < COST_MIN || share < SHARE_PERCENT_MIN {
        return None;
    }
    let found = format!(
        "user {} caused {share}% of the write cost in the last {RECENT_SECONDS} s, and waited {}",
        user.label,
        duration::rounded(user.write_wait)
    );
    Some(Finding::new(&format!("{id} write load"), Severity::Advice, found, advice(user)))
}

fn largest_buffers(id: &str, load: &NodeLoad) -> Option<Finding> {
    let user = load.users.iter().max_by_key(|user| user.buffer_bytes)?;
    let holds_replies = user.buffer_bytes > user.write_cost;
    let percent_min = if holds_replies { POOL_PERCENT_MIN_FOR_READERS } else { POOL_PERCENT_MIN };
    if percent(load.pool_used_bytes, load.pool_limit_bytes) < percent_min
        || percent(user.buffer_bytes, load.pool_used_bytes) < SHARE_PERCENT_MIN
    {
        return None;
    }
    let found = format!(
        "user {} holds {} of the {} for requests and unread replies",
        user.label,
        size::rounded(user.buffer_bytes),
        size::rounded(load.pool_limit_bytes)
    );
    Some(Finding::new(&format!("{id} buffers"), Severity::Advice, found, advice(user)))
}

/// Names a user whose buffers no longer fill the pool, because the node has just closed the user's
/// connections.
fn most_evicted(id: &str, load: &NodeLoad) -> Option<Finding> {
    let user = load.users.iter().filter(|user| user.evictions > 0).max_by_key(|it| it.evictions)?;
    let found = format!(
        "user {} stopped reading replies or sending requests, so the node closed {} of the \
         user's connections in the last {RECENT_SECONDS} s",
        user.label, user.evictions
    );
    Some(Finding::new(&format!("{id} buffers"), Severity::Advice, found, advice(user)))
}

fn percent(part: u64, whole: u64) -> u64 {
    part.saturating_mul(100).checked_div(whole).unwrap_or(0)
}

fn advice(user: &UserUsage) -> String {
    let (label, name) = (&user.label, user.name());
    if label == REDACTED {
        return "to see the user's name, repeat this check with the permission +acl|users".into();
    }
    if name == DEFAULT_USER || name == ROOT {
        return format!(
            "applications and administrators may share the user {label}, so keep it enabled. Find \
             the client with `quorate clients` or `quorate slowlog --by client`. Create a user \
             for each application, so that you can identify and stop each one separately"
        );
    }
    // Command-line arguments must be UTF-8, but the interactive shell accepts escaped bytes.
    if str::from_utf8(&name).is_err() {
        return format!(
            "if this load is unintended, enter ACL SETUSER \"{label}\" off in `quorate shell`, \
             and then CLIENT KILL USER \"{label}\" on each node"
        );
    }
    format!(
        "if this load is unintended, stop all of the user's clients with `{}`",
        stop_command(label)
    )
}

fn stop_command(label: &str) -> String {
    // The label's only special characters are escape sequences, which a shell decodes in $'...'.
    let word = if label.contains('\\') { format!("$'{label}'") } else { label.to_owned() };
    if label.starts_with('-') {
        format!("quorate user change --enabled=false --disconnect -- {word}")
    } else {
        format!("quorate user change {word} --enabled=false --disconnect")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn user(label: &str, cost_mib: u64, wait_ms: u64, buffer_mib: u64) -> UserUsage {
        UserUsage {
            label: label.to_owned(),
            write_cost: cost_mib << 20,
            write_wait: Duration::from_millis(wait_ms),
            buffer_bytes: buffer_mib << 20,
            evictions: 0,
        }
    }

    fn report(users: &[UserUsage]) -> Report {
        let pool_used_bytes = users.iter().map(|user| user.buffer_bytes).sum();
        let load = NodeLoad { pool_used_bytes, pool_limit_bytes: 80 << 20, users: users.to_vec() };
        Report { id: "n1".to_owned(), load: Some(load), ..Report::default() }
    }

    fn found(users: &[UserUsage]) -> Vec<String> {
        findings(&[&report(users)]).into_iter().map(|finding| finding.found).collect()
    }

    #[test]
    fn doctor_blames_a_heavy_writer_and_a_hung_reader_but_not_the_user_they_delay() {
        assert_eq!(
            found(&[user("loader", 49, 2000, 1), user("hung", 0, 0, 58), user("shop", 1, 3000, 0)]),
            [
                "user loader caused 98% of the write cost in the last 5 s, and waited 2 s",
                "user hung holds 58 MiB of the 80 MiB for requests and unread replies"
            ]
        );
    }

    #[test]
    fn no_user_is_blamed_if_the_node_keeps_up_or_many_users_share_the_load() {
        assert!(found(&[]).is_empty());
        assert!(found(&[user("shop", 500, 100, 30)]).is_empty());
        assert!(found(&["a", "b", "c", "d", "e"].map(|it| user(it, 20, 4000, 12))).is_empty());
    }

    #[test]
    fn doctor_blames_a_hung_reader_that_holds_10_mib_but_not_a_reader_with_5_mib() {
        assert!(found(&[user("hung", 0, 0, 10)]).concat().starts_with("user hung holds 10 MiB"));
        assert!(found(&[user("reader", 0, 0, 5)]).is_empty());
    }

    #[test]
    fn a_hung_reader_is_still_named_after_its_eviction() {
        let hung = UserUsage { evictions: 7, ..user("hung", 0, 0, 0) };
        let found = found(&[hung, user("shop", 1, 0, 1)]).concat();
        assert!(found.starts_with("user hung ") && found.contains("closed 7 "), "{found}");
    }

    #[test]
    fn no_user_is_blamed_for_a_stalled_disk() {
        assert!(found(&[user("shop", 1, 5000, 0)]).is_empty());
        let busy = report(&[user("shop", 20, 3000, 0)]);
        let follower = Report { disk_slow: "stalled".to_owned(), ..busy.clone() };
        let leader = Report { role: "leader".to_owned(), ..follower.clone() };
        assert_eq!(findings(&[&busy, &leader]), []);
        assert_eq!(findings(&[&busy, &follower]).len(), 1);
    }

    #[test]
    fn doctor_never_advises_disabling_the_default_user_root_or_a_redacted_user() {
        for label in ["default", "root", REDACTED] {
            assert!(!advice(&user(label, 0, 0, 0)).contains("user change"), "{label}");
        }
    }

    #[test]
    fn the_suggested_command_to_disable_a_user_quotes_any_user_name() {
        for (label, command) in [
            ("shop", "`quorate user change shop --enabled=false --disconnect`"),
            (r"a\x27b", r"`quorate user change $'a\x27b' --enabled=false --disconnect`"),
            ("-h", "`quorate user change --enabled=false --disconnect -- -h`"),
            (r"\xff", r#"ACL SETUSER "\xff" off"#),
        ] {
            let advice = advice(&user(label, 0, 0, 0));
            assert!(advice.contains(command), "{advice}");
        }
    }
}
