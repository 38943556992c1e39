//! Records recent Raft messages for the demo's web page, and derives events such as elections from
//! the state that the nodes report.
//!
//! Messages and events share one sequence of numbers, so each browser tab can request only the
//! items that it has not yet received.

use std::collections::VecDeque;

use serde::Serialize;

use super::pipe::{Member, Message, RaftState, Sample};

const EVENTS_MAX: usize = 100;
const MESSAGES_MAX: usize = 256;

/// An event to show on the web page, such as an election.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Event {
    /// When it happened, in Unix microseconds.
    at_us: u64,
    /// The event type, for which the page's guided scenes wait.
    kind: &'static str,
    /// The node that it is about.
    node: String,
    text: String,
}

/// An event or a message with its number.
#[derive(Debug, Serialize)]
pub(super) struct NumberedItem<T> {
    number: u64,
    #[serde(flatten)]
    item: T,
}

#[derive(Debug, Default)]
pub(super) struct History {
    /// The most recently assigned sequence number.
    pub(super) newest: u64,
    events: VecDeque<NumberedItem<Event>>,
    messages: VecDeque<NumberedItem<Message>>,
    /// The learners, according to the leader of `leader_term`.
    learners: Vec<String>,
    /// The highest term in which a node has reported that it leads.
    leader_term: u64,
}

impl History {
    /// Adds an event.
    pub(super) fn tell(&mut self, at_us: u64, kind: &'static str, node: &str, text: String) {
        let event = Event { at_us, kind, node: node.to_owned(), text };
        push(&mut self.events, &mut self.newest, event, EVENTS_MAX);
    }

    /// Records a sample from the node `id`. `before` is the state in the node's previous sample.
    pub(super) fn record(&mut self, id: &str, before: Option<&RaftState>, sample: &Sample) {
        for message in &sample.messages {
            if let Some((kind, text)) = about_election(message)
                && !self.repeats(id, &text)
            {
                self.tell(message.at_us, kind, id, text);
            }
            push(&mut self.messages, &mut self.newest, message.clone(), MESSAGES_MAX);
        }
        if let Some((at_us, term)) = sample.elected {
            self.tell(at_us, "elected", id, format!("{id} is the leader of term {term}"));
        }
        for (kind, text) in before.iter().flat_map(|before| changes(id, before, &sample.state)) {
            self.tell(sample.at_us, kind, id, text);
        }
        if sample.state.leads() && sample.state.term >= self.leader_term {
            self.record_promotions(sample);
        }
    }

    /// Compares the members in the leader's `sample` with the previous learners. A node's own role
    /// would be misleading: a restarted voter is a learner until it has replayed its promotion.
    fn record_promotions(&mut self, sample: &Sample) {
        let before = std::mem::take(&mut self.learners);
        for Member { id, is_voter, .. } in &sample.state.members {
            if !is_voter {
                self.learners.push(id.clone());
            } else if before.contains(id) {
                let text = format!("{id} has caught up, and is a voter now");
                self.tell(sample.at_us, "promoted", id, text);
            }
        }
        self.leader_term = sample.state.term;
    }

    /// Returns true if `text` repeats the node's last event. Repeats occur because a vote request
    /// goes to every member, and a partitioned node keeps retrying.
    fn repeats(&self, id: &str, text: &str) -> bool {
        let last = self.events.iter().rev().find(|event| event.item.node == id);
        last.is_some_and(|last| last.item.text == text)
    }

    /// The events after the number `seen`.
    pub(super) fn events(&self, seen: u64) -> Vec<&NumberedItem<Event>> {
        self.events.iter().filter(|event| event.number > seen).collect()
    }

    /// The messages after the number `seen`.
    pub(super) fn messages(&self, seen: u64) -> Vec<&NumberedItem<Message>> {
        self.messages.iter().filter(|message| message.number > seen).collect()
    }
}

fn push<T>(queue: &mut VecDeque<NumberedItem<T>>, newest: &mut u64, item: T, most: usize) {
    if queue.len() == most {
        queue.pop_front();
    }
    *newest += 1;
    queue.push_back(NumberedItem { number: *newest, item });
}

fn about_election(message: &Message) -> Option<(&'static str, String)> {
    let Message { from, to, term, .. } = message;
    Some(match (message.kind.as_str(), message.is_response, message.is_rejection) {
        ("pre-vote", false, _) => {
            ("pre-vote", format!("{from} hears no leader, and asks if it could win term {term}"))
        }
        ("vote", false, _) => ("candidate", format!("{from} is a candidate in term {term}")),
        ("vote", true, false) => ("vote", format!("{from} votes for {to} in term {term}")),
        ("vote", true, true) => ("no-vote", format!("{from} refuses {to} its vote in term {term}")),
        ("timeout-now", ..) => ("handover", format!("{from} hands leadership over to {to}")),
        _ => return None,
    })
}

fn changes(id: &str, before: &RaftState, now: &RaftState) -> Vec<(&'static str, String)> {
    let mut changes = Vec::new();
    if before.leads() && !now.leads() {
        let text = if now.term > before.term {
            format!("{id} learns of term {}, and steps down", now.term)
        } else {
            format!("{id} steps down in term {}", now.term)
        };
        changes.push(("stepped-down", text));
    }
    // Ignore entries that are too old to appear in the new sample.
    let is_replaced = |index: &u64| {
        let (old, new) = (before.term_at(*index), now.term_at(*index));
        old.is_some() && (*index > now.last || new.is_some_and(|new| Some(new) != old))
    };
    let known = before.last.saturating_sub(before.terms.len() as u64) + 1..=before.last;
    if let Some(first) = known.into_iter().find(is_replaced) {
        let entries = match before.last {
            last if last == first => format!("entry {first}"),
            last => format!("entries {first} to {last}"),
        };
        changes.push(("replaced", format!("{id} replaces its uncommitted {entries}")));
    }
    if now.snapshots > before.snapshots {
        changes.push(("snapshot", format!("{id} has received a snapshot")));
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(history: &History) -> Vec<&str> {
        history.events(0).iter().map(|event| event.item.text.as_str()).collect()
    }

    #[test]
    fn entries_count_as_replaced_only_if_their_term_has_changed() {
        let log =
            |last, terms: &[u64]| RaftState { last, terms: terms.to_vec(), ..RaftState::default() };
        let told = |now| changes("n1", &log(9, &[1, 2, 2, 2]), &now).pop().map(|(_, text)| text);
        assert_eq!(told(log(10, &[2, 2, 2, 3])), None);
        assert_eq!(told(log(500, &[3, 3])), None);
        assert_eq!(told(log(10, &[2, 2, 3, 3])).unwrap(), "n1 replaces its uncommitted entry 9");
        let shorter = told(log(8, &[1, 2, 3]));
        assert_eq!(shorter.unwrap(), "n1 replaces its uncommitted entries 8 to 9");
    }

    #[test]
    fn vote_requests_to_several_members_produce_one_candidate_event() {
        let request = |to: &str| Message {
            from: "n1".to_owned(),
            to: to.to_owned(),
            kind: "vote".to_owned(),
            term: 4,
            ..Message::default()
        };
        let mut history = History::default();
        let sample = Sample { messages: vec![request("n2"), request("n3")], ..Sample::default() };
        history.record("n1", None, &sample);
        assert_eq!(texts(&history), ["n1 is a candidate in term 4"]);
        assert_eq!(history.messages(0).len(), 2);
        assert!(history.messages(history.newest).is_empty());
    }

    /// Returns a sample of a node that has `role` in `term`, and knows the member n2.
    fn sample(role: &str, term: u64, is_voter: bool) -> Sample {
        let members = vec![Member { id: "n2".to_owned(), addr: String::new(), is_voter }];
        let state = RaftState { role: role.to_owned(), term, members, ..RaftState::default() };
        Sample { state, ..Sample::default() }
    }

    #[test]
    fn a_restarted_voter_that_replays_its_promotion_is_not_announced() {
        let (mut history, replaying) = (History::default(), sample("learner", 2, false));
        history.record("n1", None, &sample("leader", 2, true));
        history.record("n2", None, &replaying);
        history.record("n2", Some(&replaying.state), &sample("follower", 2, true));
        history.record("n1", None, &sample("leader", 2, true));
        assert_eq!(texts(&history), [""; 0]);
    }

    #[test]
    fn a_promotion_is_announced_once_although_a_deposed_leader_has_missed_it() {
        let mut history = History::default();
        for _ in 0..2 {
            history.record("n1", None, &sample("leader", 2, false));
            history.record("n3", None, &sample("leader", 3, true));
        }
        assert_eq!(texts(&history), ["n2 has caught up, and is a voter now"]);
    }

    #[test]
    fn the_history_keeps_only_the_newest_events_and_messages() {
        let mut history = History::default();
        let sample = Sample { messages: vec![Message::default()], ..Sample::default() };
        for number in 0..1000 {
            history.tell(0, "down", "n1", number.to_string());
            history.record("n1", None, &sample);
        }
        assert_eq!((texts(&history).len(), history.messages(0).len()), (EVENTS_MAX, MESSAGES_MAX));
        assert_eq!(texts(&history).last(), Some(&"999"));
    }
}
