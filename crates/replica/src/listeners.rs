//! Counts subscribers, for PUBLISH in scripts.

use quorate_api::Topic;

/// The subscribers of all members, as far as this node knows them.
pub trait Listeners {
    /// How many hear a message to `topic`.
    fn count(&self, topic: &Topic) -> usize;

    /// A copy of the present counts, for another thread.
    fn frozen(&self) -> Box<dyn Fn(&Topic) -> usize + Send>;
}
