//! Retains the leader's log entries for lagging members, and reports why a member can't catch up
//! (`docs/design/replication.md`).
//!
//! ```text
//!   log   | ... cut | kept for a member ............ | needed for a restart ...... |
//!                   ^ its snapshot, then its last entry   ^ the durable state
//! ```
//!
//! Retention is limited to a part of the log's disk space and of the memory limit, because no write
//! may wait or fail for a lagging member. Within those limits, the leader does not give up on a
//! member that is slower than the writes: once a bulk load ends, the retained log is all that the
//! member needs.
//!
//! The log is also retained for a stalled or recently unreachable member that is missing the result
//! of a blocking command. The member's clients may be waiting for elements that are already popped,
//! and the member gets those replies only by applying the entries, not from a snapshot.
//!
//! A follower whose state has filled its disk can't even store the entries that delete the data.
//! Such a follower asks for the leader's snapshot instead.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_api::size;
use quorate_consensus::peers::LinkKind;
use quorate_consensus::{Group, Index, NodeId, ReplicationProgress};
use quorate_env::Mono;

use super::PersistenceMode;
use super::sending::SnapshotSender;
use crate::context::disk_share::snapshot_bytes;
use crate::context::disk_state::{CATCH_UP_STALLED_AFTER, DiskState};
use crate::context::local::ReplicaContext;
use crate::encoding::frames::Frame;

/// The minimum interval over which a member's replication rate is compared with the write rate.
const COMPARED_OVER: Duration = Duration::from_secs(10);
/// A member counts as too slow once its replication lag has grown by this many bytes. A smaller
/// difference may just be data in transit.
const LOST_BYTES_MIN: u64 = 4 * 1024 * 1024;
/// The leader repeats its report on lagging members every `TOLD_EVERY`. A report expires after
/// `BELIEVED_FOR`.
const TOLD_EVERY: Duration = Duration::from_secs(1);
const BELIEVED_FOR: Duration = Duration::from_secs(5);

/// A member's replication progress at one moment.
#[derive(Clone, Copy, Debug)]
struct ProgressSample {
    at: Mono,
    /// The leader's last log index.
    last: Index,
    lacked_bytes: u64,
    /// The snapshot bytes sent to the member, if a transfer still had pieces to send.
    sent_bytes: Option<u64>,
}

/// The leader's record of another member's replication progress.
#[derive(Debug, Default)]
struct MemberProgress {
    needs_after: Index,
    /// When the member last made progress, had the whole log, or was unreachable.
    moved_at: Mono,
    /// When the member last responded, or when this node became its leader.
    present_at: Mono,
    /// True if the member has asked for a snapshot since it last made progress. A member asks only
    /// while none of its clients awaits a reply.
    has_asked_for_snapshot: bool,
    /// True while the member is behind but making progress. The leader then retains the log for the
    /// member even while the member is unreachable.
    is_catching_up: bool,
    /// True if the log should be retained for the member, as far as there is space.
    is_awaited: bool,
    since: Option<ProgressSample>,
    /// The explanation for operators, if the member replicates more slowly than clients write.
    too_slow: Option<String>,
}

#[derive(Debug, Default)]
pub(crate) struct CatchUpTracker {
    members: BTreeMap<NodeId, MemberProgress>,
    /// The leader's report on members that can't catch up, and when it was sent or received.
    findings: Option<(String, Mono)>,
    /// The members named in the last report. A warning is logged only for a newly named member.
    named: Vec<NodeId>,
    /// The state machine's count of results of blocking commands, as of the last tick.
    blocking_results: u64,
    /// The applied index when `blocking_results` last changed.
    popped_until: Index,
}

impl CatchUpTracker {
    /// Returns the leader's report on which members can't catch up and why, unless it has expired.
    pub(crate) fn findings(&self, now: Mono) -> Option<String> {
        let (text, at) = self.findings.as_ref()?;
        (now.since(*at) < BELIEVED_FOR).then(|| text.clone())
    }

    /// Stores the report from `from`, if that is the leader. An empty text clears the report.
    pub(crate) fn heard(&mut self, on: &ReplicaContext, from: NodeId, text: String) {
        if on.leader() == Some(from) {
            self.findings = Some((text, on.now())).filter(|(text, _)| !text.is_empty());
        }
    }

    /// On the leader: grants the request of the follower `from`, whose log ends at `last`, if a
    /// snapshot has at most `bytes_max` bytes.
    pub(crate) fn snapshot_asked(
        &mut self,
        on: &mut ReplicaContext,
        from: NodeId,
        last: Index,
        bytes_max: u64,
    ) {
        let fits = snapshot_bytes(&on.keyspace().engine().stats()) <= bytes_max;
        if let Some(member) = self.members.get_mut(&from)
            && fits
            && last < on.applied()
        {
            member.has_asked_for_snapshot = true;
            on.disk_share.cut_beyond = on.disk_share.cut_beyond.max(Some(last));
            // The follower may have dropped appends without being able to reject any. Make Raft
            // return to the follower's last acknowledged entry, which compaction will remove.
            on.group.iter_mut().for_each(|group| group.unreachable(from));
        }
    }

    /// On each tick: decides how much of the log is retained for lagging members, and on the leader
    /// reports the members that can't catch up.
    pub(crate) fn on_tick(
        &mut self,
        on: &mut ReplicaContext,
        sender: &mut SnapshotSender,
        durability: &PersistenceMode,
    ) {
        let now = on.now();
        let blocking_results = on.machine.blocking_results;
        if std::mem::replace(&mut self.blocking_results, blocking_results) != blocking_results {
            self.popped_until = on.applied();
        }
        let mut all = on.group().map(Group::progress).unwrap_or_default();
        all.retain(|progress| progress.node != on.node);
        self.members.retain(|node, _| all.iter().any(|progress| progress.node == *node));
        sender.failures.retain(|node, _| self.members.contains_key(node));
        let mut reasons = Vec::new();
        for progress in &all {
            let Some(group) = on.group() else { return };
            let ReplicationProgress { node, needs_after, .. } = *progress;
            let new = || MemberProgress {
                needs_after,
                moved_at: now,
                present_at: now,
                ..MemberProgress::default()
            };
            let member = self.members.entry(node).or_insert_with(new);
            member.note_lost_log(on, group, progress, sender);
            member.follow(on, group, progress, sender);
            reasons.extend(member.reason(on, node, sender, durability).map(|why| (node, why)));
        }
        let may_miss_replies = |member: &MemberProgress| {
            member.needs_after < self.popped_until
                && !member.has_asked_for_snapshot
                && now.since(member.present_at) < CATCH_UP_STALLED_AFTER
                && on.group().is_some_and(|group| group.reaches_back_to(member.needs_after))
        };
        let needs_log = |member: &&MemberProgress| {
            let gets_snapshot = on.snapshot_asked_after() >= Some(member.needs_after);
            (member.is_awaited && !gets_snapshot) || may_miss_replies(member)
        };
        let awaited = self.members.values().filter(needs_log);
        let needed = awaited.map(|member| member.needs_after).chain(on.kept_for_split());
        on.disk_share.kept_after = needed.filter(|index| on.can_keep(*index)).min();
        // Raft tracks the progress of other members only on the leader.
        if !all.is_empty() {
            self.tell(on, &reasons);
        }
    }

    /// Sends the report on lagging members to all members, because an operator may query any of
    /// them.
    fn tell(&mut self, on: &ReplicaContext, reasons: &[(NodeId, String)]) {
        let (now, named) = (on.now(), Vec::from_iter(reasons.iter().map(|(node, _)| *node)));
        let is_due = self.findings.as_ref().is_some_and(|(_, at)| now.since(*at) >= TOLD_EVERY);
        if named == self.named && !is_due {
            return;
        }
        let sentence = |(node, why): &(NodeId, String)| {
            format!("{} does not catch up: {why}", on.name_of(*node))
        };
        for reason in reasons.iter().filter(|(node, _)| !self.named.contains(node)) {
            tracing::warn!("{}", sentence(reason));
        }
        let text = Vec::from_iter(reasons.iter().map(sentence)).join(". ");
        let frame = Frame::Behind { text: text.clone() };
        for node in on.others() {
            on.send_frame(node, LinkKind::Control, &frame);
        }
        (self.findings, self.named) = ((!named.is_empty()).then_some((text, now)), named);
    }
}

impl MemberProgress {
    /// Records a failure if compaction has removed entries that the member still needs. A snapshot
    /// transfer to the member is then aborted, because the entries after the snapshot are gone.
    fn note_lost_log(
        &self,
        on: &ReplicaContext,
        group: &Group,
        progress: &ReplicationProgress,
        sender: &mut SnapshotSender,
    ) {
        let is_cut = !group.reaches_back_to(progress.needs_after);
        let was_cut = self.is_awaited && !group.reaches_back_to(self.needs_after);
        if is_cut && sender.is_sending_to(progress.node) {
            sender.give_up(on, progress.node, no_space(on));
        } else if was_cut && (is_cut || progress.snapshot) {
            sender.failures.entry(progress.node).or_default().why = Some(no_space(on));
        }
    }

    fn follow(
        &mut self,
        on: &ReplicaContext,
        group: &Group,
        progress: &ReplicationProgress,
        sender: &mut SnapshotSender,
    ) {
        let ReplicationProgress { node, needs_after, active, .. } = *progress;
        let (now, is_in_log) = (on.now(), group.reaches_back_to(needs_after));
        let has_moved = needs_after > self.needs_after || sender.is_sending_to(node);
        let has_caught_up = group.has_caught_up(progress);
        self.needs_after = needs_after;
        let is_stalled = now.since(self.moved_at) >= CATCH_UP_STALLED_AFTER;
        self.is_catching_up = !has_caught_up && (has_moved || (self.is_catching_up && !is_stalled));
        // The stall timeout of an unreachable member starts when the member is reachable again.
        let is_there = active && on.is_reachable(node);
        let is_away = !is_there && !self.is_catching_up;
        self.has_asked_for_snapshot &= !has_moved;
        if is_there {
            self.present_at = now;
        }
        if has_moved || is_away || progress.matched == group.last().0 {
            self.moved_at = now;
        }
        self.is_awaited =
            is_in_log && !is_away && now.since(self.moved_at) < CATCH_UP_STALLED_AFTER;
        if has_caught_up {
            sender.failures.remove(&node);
        }
        if has_caught_up || !on.is_reachable(node) {
            (self.since, self.too_slow) = (None, None);
        } else if is_in_log {
            let (last, lacked_bytes) = (group.last().0, group.log_bytes_since(needs_after));
            let sample =
                ProgressSample { at: now, last, lacked_bytes, sent_bytes: sender.sent_bytes(node) };
            // A member accepts no entries while it installs its snapshot, so that time says nothing
            // about its speed.
            let installs = progress.snapshot && sample.sent_bytes.is_none();
            self.compare_speed(group, (!installs).then_some(sample));
        } else {
            self.since = None;
        }
    }

    /// Compares the bytes that the member has received since an earlier sample with the bytes
    /// written to the log meanwhile, and sets `too_slow`.
    fn compare_speed(&mut self, group: &Group, sample: Option<ProgressSample>) {
        let pair = self.since.zip(sample);
        let is_alike = |(then, now): &(ProgressSample, ProgressSample)| {
            then.sent_bytes.is_some() == now.sent_bytes.is_some()
                && then.sent_bytes <= now.sent_bytes
        };
        let Some((then, now)) = pair.filter(is_alike) else {
            self.since = sample;
            return;
        };
        let time = now.at.since(then.at);
        if time < COMPARED_OVER {
            return;
        }
        let written = group.log_bytes_since(then.last);
        let sent = now.sent_bytes.unwrap_or(0) - then.sent_bytes.unwrap_or(0);
        let taken = (then.lacked_bytes + written + sent).saturating_sub(now.lacked_bytes);
        // A member that has the whole log as of the earlier sample is not far behind.
        if taken >= written || self.needs_after >= then.last {
            (self.since, self.too_slow) = (sample, None);
        } else if written - taken >= LOST_BYTES_MIN {
            let [taken, written] = [taken, written].map(|it| size::rounded(it / time.as_secs()));
            let why = format!(
                "the member receives {taken} per second, but clients write {written} per second. \
                 Give the member a faster network link or disk, or reduce the write rate"
            );
            (self.since, self.too_slow) = (sample, Some(why));
        }
    }

    /// Returns why the member does not catch up, or `None` if there is no known problem.
    fn reason(
        &self,
        on: &ReplicaContext,
        node: NodeId,
        sender: &SnapshotSender,
        durability: &PersistenceMode,
    ) -> Option<String> {
        let is_there = on.is_reachable(node);
        let lacks_snapshot = is_there && !on.group()?.reaches_back_to(self.needs_after);
        let unmade = durability.failure().filter(|_| lacks_snapshot).map(|error| {
            format!(
                "the leader can't create a snapshot for the member ({error}). Check the leader's \
                 disk"
            )
        });
        let is_full = on.disk_state_of(node) >= DiskState::LowOnSpace;
        // A member with a full disk also looks slow, but a faster network would not help.
        let is_stalled = on.now().since(self.moved_at) >= CATCH_UP_STALLED_AFTER
            || (is_full && self.too_slow.is_some());
        let stalled = (is_there && is_stalled).then(|| {
            if is_full {
                "its disk is full. Free disk space on that node".to_owned()
            } else {
                "the member has made no replication progress for a minute. Check its disk and \
                 its log output"
                    .to_owned()
            }
        });
        let failed = sender.failures.get(&node).and_then(|failure| failure.why.clone());
        let stalled = stalled.filter(|_| !lacks_snapshot);
        let all = [unmade, stalled.or_else(|| self.too_slow.clone()), failed];
        all.into_iter().flatten().reduce(|all, next| format!("{all}. Also, {next}"))
    }
}

/// On a follower without disk space: asks for the leader's snapshot, provided that the snapshot
/// fits on the disk and is clearly smaller than this node's state. A larger snapshot would leave
/// the disk as full as before.
pub(crate) fn ask_for_smaller_snapshot(on: &ReplicaContext) {
    let (Some(leader), Some(group)) = (on.other_leader(), on.group()) else { return };
    if on.disk_state() >= DiskState::Full {
        let own_bytes = snapshot_bytes(&on.keyspace().engine().stats());
        let bytes_max = on.disk_share.free_bytes.min(own_bytes / 4 * 3);
        let frame = Frame::SnapshotAsk { last: group.last().0, bytes_max };
        on.send_frame(leader, LinkKind::Control, &frame);
    }
}

fn no_space(on: &ReplicaContext) -> String {
    let (bytes_max, entries_max) = on.log_kept_max();
    let is_limited = on.settings.live.max_memory_bytes < u64::MAX;
    let memory = is_limited.then(|| format!(", and its memory limit allows {entries_max} entries"));
    format!(
        "the leader could not keep the log entries that the member still needs, and is starting \
         over with a snapshot: the leader's disk has space for {} of log{}. Give the leader more \
         space, use a faster network link, or reduce the write rate",
        size::rounded(bytes_max),
        memory.unwrap_or_default()
    )
}
