//! Records which user sent each command of a session. A client may authenticate as another user or
//! send RESET before its earlier commands are applied.

use std::rc::Rc;

use quorate_api::audit::Sender;

/// The senders, each with the number of its first command, in ascending order.
#[derive(Debug, Default)]
pub(super) struct CommandUsers(Vec<(u64, Rc<Sender>)>);

impl CommandUsers {
    /// Records `sender` for the commands from number `next` on. Drops the senders that are needed
    /// only for commands before `oldest`, which have been answered.
    pub(super) fn add(&mut self, sender: Sender, oldest: u64, next: u64) {
        self.0.pop_if(|(first, _)| *first == next);
        self.0.push((next, Rc::new(sender)));
        let begun = self.0.partition_point(|(first, _)| *first <= oldest);
        self.0.drain(..begun.saturating_sub(1));
    }

    /// The sender of command `number`.
    pub(super) fn of(&self, number: u64) -> Option<Rc<Sender>> {
        let begun = self.0.partition_point(|(first, _)| *first <= number);
        self.0.get(begun.checked_sub(1)?).map(|(_, sender)| Rc::clone(sender))
    }
}

#[cfg(test)]
mod tests {
    use quorate_api::audit::{Actor, Audit};

    use super::*;

    #[test]
    fn the_audit_identity_of_a_command_is_kept_until_the_command_is_answered() {
        let mut senders = CommandUsers::default();
        for (addr, oldest, next) in [("a", 0, 0), ("b", 0, 2), ("c", 2, 5), ("d", 2, 5)] {
            let actor = Actor { protocol: "resp", addr: addr.to_owned(), user: None };
            senders.add(Sender { actor, audit: Audit::default() }, oldest, next);
        }
        let of = |number| senders.of(number).unwrap().actor.addr.clone();
        assert_eq!([2, 4, 5, 9].map(of), ["b", "b", "d", "d"]);
        assert_eq!(senders.0.len(), 2);
    }
}
