//! Holds the node addresses that a CLI command can use, and implements the failover loop that tries
//! them in order.

use std::cell::Cell;
use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// The result of trying one node.
#[derive(Debug)]
pub enum Attempt<T> {
    /// The final result. No other node is tried.
    Done(T),
    /// The node responded, but has no majority. This result is used if no other node does better.
    Weak(T),
    /// The attempt failed for this reason. The request must be safe to repeat on the next node.
    Failed(String),
}

impl<T> From<Result<T, String>> for Attempt<T> {
    fn from(result: Result<T, String>) -> Self {
        result.map_or_else(Self::Failed, Self::Done)
    }
}

/// A list of node addresses. A command keeps using the current node until that node fails.
#[derive(Clone, Debug)]
pub struct FailoverList {
    addrs: Vec<String>,
    /// The number of failovers so far.
    changes: Cell<usize>,
}

impl FailoverList {
    /// Creates the list, with the first of `addrs` as the current node.
    pub fn new(addrs: Vec<String>) -> Self {
        Self { addrs, changes: Cell::new(0) }
    }

    /// All addresses.
    pub fn addrs(&self) -> &[String] {
        &self.addrs
    }

    /// Returns the number of failovers so far.
    pub fn changes(&self) -> usize {
        self.changes.get()
    }

    /// Returns the address of the node that is current after `changes` failovers.
    pub fn after(&self, changes: usize) -> &str {
        self.addrs.get(changes % self.addrs.len().max(1)).map_or("", String::as_str)
    }

    /// The node in use.
    pub fn current(&self) -> &str {
        self.after(self.changes())
    }

    /// Fails over from the node that was current after `changes` failovers, unless another request
    /// has already done so.
    pub fn leave(&self, changes: usize) {
        self.changes.set(self.changes().max(changes + 1));
    }

    /// Adds an address learned from a node, without changing the current node.
    pub(crate) fn add(&mut self, addr: String) {
        if !self.addrs.contains(&addr) {
            self.changes.set(self.changes() % self.addrs.len().max(1));
            self.addrs.push(addr);
        }
    }

    /// Calls `visit` at most once for each node, starting with the current node.
    ///
    /// # Errors
    /// No node responded. The error text contains the reason for each node.
    pub async fn on_any<T>(
        &self,
        mut visit: impl AsyncFnMut(&str) -> Attempt<T>,
    ) -> Result<T, String> {
        let (mut weak, mut failures) = (None, Vec::new());
        for _ in &self.addrs {
            let changes = self.changes();
            match visit(self.after(changes)).await {
                Attempt::Done(answer) => return Ok(answer),
                Attempt::Weak(answer) => weak = weak.or(Some(answer)),
                Attempt::Failed(why) => failures.push(why),
            }
            self.leave(changes);
        }
        weak.ok_or_else(|| failures.join("; "))
    }

    /// Like [`FailoverList::on_any`], for a blocking `visit`.
    ///
    /// # Errors
    /// No node responded.
    pub fn on_any_blocking<T>(
        &self,
        mut visit: impl FnMut(&str) -> Attempt<T>,
    ) -> Result<T, String> {
        let visits = pin!(self.on_any(async |addr| visit(addr)));
        match visits.poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => result,
            Poll::Pending => unreachable!("no visit awaits anything"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> FailoverList {
        FailoverList::new(["a", "b", "c"].map(str::to_owned).into())
    }

    /// Simulates a request. Nodes in `done` succeed, nodes in `weak` have no majority, and the rest
    /// are down.
    fn ask(nodes: &FailoverList, done: &str, weak: &str) -> Result<String, String> {
        nodes.on_any_blocking(|addr| match addr.to_owned() {
            addr if done.contains(&addr) => Attempt::Done(addr),
            addr if weak.contains(&addr) => Attempt::Weak(addr),
            addr => Attempt::Failed(addr),
        })
    }

    #[test]
    fn requests_go_to_the_same_node_until_that_node_fails() {
        let mut nodes = three();
        assert_eq!(ask(&nodes, "c", "").unwrap(), "c");
        assert_eq!(ask(&nodes, "abc", "").unwrap(), "c");
        assert_eq!(ask(&nodes, "b", "").unwrap(), "b");
        nodes.add("d".to_owned());
        assert_eq!(ask(&nodes, "", "").unwrap_err(), "b; c; d; a");
    }

    #[test]
    fn the_client_uses_a_node_without_quorum_only_if_no_node_has_quorum() {
        assert_eq!(ask(&three(), "c", "ab").unwrap(), "c");
        assert_eq!(ask(&three(), "", "bc").unwrap(), "b");
    }

    #[test]
    fn two_failures_on_one_node_cause_only_one_failover() {
        let nodes = three();
        (0..2).for_each(|_| nodes.leave(0));
        assert_eq!(nodes.current(), "b");
    }
}
