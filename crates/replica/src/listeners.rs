//! Gives scripts access to the node's Pub/Sub subscribers, for PUBLISH and PUBSUB.

use quorate_api::Reply;
use quorate_api::channels::Inquiry;

/// Executes a Pub/Sub query. It reports upcoming work to its second argument, in steps of about a
/// nanosecond, and gives up the search if that callback returns `None`.
pub type PubSubQueryFn =
    Box<dyn Fn(&Inquiry, &mut dyn FnMut(usize) -> Option<()>) -> Option<Reply> + Send>;

/// The subscribers of all members, as far as this node knows them.
pub trait SubscriberCounts {
    /// Returns a snapshot of the current counts that any thread can query.
    ///
    /// Must be cheap, however many subscriptions there are.
    fn frozen(&self) -> PubSubQueryFn;
}
