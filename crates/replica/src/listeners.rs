//! The subscribers, for PUBLISH and PUBSUB in scripts.

use quorate_api::Reply;
use quorate_api::channels::Inquiry;

/// Answers an inquiry. Its second argument hears of the work before it is done, in steps of about a
/// nanosecond, and gives the search up with `None`.
pub type Inquirer =
    Box<dyn Fn(&Inquiry, &mut dyn FnMut(usize) -> Option<()>) -> Option<Reply> + Send>;

/// The subscribers of all members, as far as this node knows them.
pub trait Listeners {
    /// Answers from the present counts, on any thread.
    ///
    /// Must: cost little, however many subscriptions there are.
    fn frozen(&self) -> Inquirer;
}
