//! Attaches labels to connections, so that a fault can target the connections of one component of a
//! process, such as one Raft group.

use std::io;
use std::sync::Arc;

use quorate_env::net::ConnectFuture;
use quorate_env::{Listener, Net};

/// A connection label, which the dialer chooses. Unlabelled connections have 0.
pub type Label = u16;

/// Wraps a process's network so that the connections opened through it carry a label.
pub struct LabelledNet(pub Arc<dyn Net>, pub Label);

impl std::fmt::Debug for LabelledNet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LabelledNet({})", self.1)
    }
}

impl Net for LabelledNet {
    fn listen(&self, addr: &str) -> io::Result<Box<dyn Listener>> {
        self.0.listen(addr)
    }

    fn connect(&self, addr: &str) -> ConnectFuture {
        self.0.connect(&format!("{addr}#{}", self.1))
    }
}

/// Splits a dialed address into the plain address and the label.
pub(super) fn split(addr: &str) -> (&str, Label) {
    let labelled = addr.split_once('#').and_then(|(addr, label)| Some((addr, label.parse().ok()?)));
    labelled.unwrap_or((addr, 0))
}
