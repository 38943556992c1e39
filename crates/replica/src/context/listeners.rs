//! Gives scripts access to the node's Pub/Sub subscribers, for PUBLISH and PUBSUB.

use quorate_api::Reply;
use quorate_api::channels::PubSubQuery;

/// Executes a PUBSUB query. Before each piece of work, the query passes the estimated nanoseconds
/// to its second argument, and aborts if that callback returns `None`.
pub type PubSubQueryFn =
    Box<dyn Fn(&PubSubQuery, &mut dyn FnMut(usize) -> Option<()>) -> Option<Reply> + Send>;

/// The Pub/Sub subscriber counts of all members, as far as this node knows them.
pub trait SubscriberCounts {
    /// Returns a snapshot of the current counts that any thread can query.
    ///
    /// Must be cheap, however many subscriptions there are.
    fn frozen(&self) -> PubSubQueryFn;
}
