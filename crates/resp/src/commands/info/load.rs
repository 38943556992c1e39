//! Builds the load section of INFO, which shows the buffer pool and the recent load of each user.

use std::collections::BTreeMap;

use quorate_api::Figures;

use super::{InfoData, InfoLines};
use crate::diagnostics::sight::{DiagnosticKind, ViewPermissions};

const POOL_METRICS: [&str; 3] =
    ["buffer_pool_used_bytes", "buffer_pool_limit_bytes", "buffer_pool_evictions_total"];

pub(super) fn describe(facts: &InfoData<'_>, lines: &mut InfoLines) {
    let access = &facts.session.access;
    let (shows_users, own) =
        (ViewPermissions::of(access).has(DiagnosticKind::Users), access.name());
    // The metric's label escapes special characters in a user name. A label with a backslash may
    // therefore stand for another user, even if it equals this user's name.
    let is_own = |user: &str| user.as_bytes() == own && !user.contains('\\');
    write(&facts.session.server.api().figures(), |user| shows_users || is_own(user), lines);
}

fn write(figures: &Figures, is_visible: impl Fn(&str) -> bool, lines: &mut InfoLines) {
    for name in POOL_METRICS {
        lines.put(name, figures.sum(name).unwrap_or_default());
    }
    let mut users = BTreeMap::<&str, UserLoad>::new();
    for (user, cost) in figures.numbers("user_recent_write_cost") {
        users.entry(user).or_default().cost = cost;
    }
    for (user, seconds) in figures.numbers("user_recent_write_wait_seconds") {
        users.entry(user).or_default().wait_seconds = seconds;
    }
    for (user, bytes) in figures.numbers("user_buffer_bytes") {
        users.entry(user).or_default().buffer_bytes = bytes;
    }
    for (user, evictions) in figures.numbers("user_recent_evictions") {
        users.entry(user).or_default().evictions = evictions;
    }
    users.retain(|_, usage| *usage != UserLoad::default());
    for (at, (user, usage)) in users.into_iter().enumerate() {
        let UserLoad { cost, wait_seconds, buffer_bytes, evictions } = usage;
        let user = if is_visible(user) { user } else { "(redacted)" };
        lines.line(&format!(
            "user_load{at}:user={user},write_cost={cost},write_wait_seconds={wait_seconds:.6},\
             buffer_bytes={buffer_bytes},evictions={evictions}"
        ));
    }
}

#[derive(Default, PartialEq)]
struct UserLoad {
    cost: u64,
    wait_seconds: f64,
    buffer_bytes: u64,
    evictions: u64,
}

#[cfg(test)]
mod tests {
    use quorate_api::figures::Kind::Gauge;

    use super::*;

    #[test]
    fn idle_users_are_omitted_and_hidden_users_are_redacted() {
        let (mut figures, mut lines) = (Figures::default(), InfoLines::default());
        figures.begin("user_recent_write_cost", Gauge, "");
        figures.labelled(&[("user", "idle")], 0);
        figures.labelled(&[("user", "loader")], 9);
        figures.begin("user_buffer_bytes", Gauge, "");
        figures.labelled(&[("user", "secret")], 5);
        write(&figures, |user| user != "secret", &mut lines);
        assert_eq!(
            Vec::from_iter(lines.0.lines().skip(POOL_METRICS.len())),
            [
                "user_load0:user=loader,write_cost=9,write_wait_seconds=0.000000,\
                 buffer_bytes=0,evictions=0",
                "user_load1:user=(redacted),write_cost=0,write_wait_seconds=0.000000,\
                 buffer_bytes=5,evictions=0"
            ]
        );
    }
}
