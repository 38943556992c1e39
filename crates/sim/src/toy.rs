//! Implements a toy store, with one server and two proxies, that replaces the real nodes to test
//! the simulator itself. The correct variant must pass, and the checks must detect the defect in
//! every other variant.

mod proxy;
mod server;
mod store;

use std::rc::Rc;

use crate::cluster::Boot;

/// The error of a toy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// Nothing.
    None,
    /// The proxies answer reads with old replies.
    StaleReads,
    /// Writes are acknowledged before they are durable.
    LazySync,
    /// Some writes are answered with "not applied", but are applied.
    LyingRefusal,
    /// Two writes in a transaction are applied one after the other, not together.
    TornBlocks,
    /// After a restart it accepts no connections.
    StaysDown,
}

impl Defect {
    /// All errors, with their names on the command line.
    pub const NAMED: &[(&str, Self)] = &[
        ("none", Self::None),
        ("stale-reads", Self::StaleReads),
        ("lazy-sync", Self::LazySync),
        ("lying-refusal", Self::LyingRefusal),
        ("torn-blocks", Self::TornBlocks),
        ("stays-down", Self::StaysDown),
    ];

    /// The error with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMED.iter().find(|(known, _)| *known == name).map(|(_, defect)| *defect)
    }

    /// Its name.
    pub fn name(self) -> &'static str {
        let named = Self::NAMED.iter().find(|(_, defect)| *defect == self);
        named.map_or("", |(name, _)| name)
    }
}

/// A toy with this error.
pub fn boot(defect: Defect) -> Rc<Boot> {
    Rc::new(move |spec| -> quorate_env::tasks::Task {
        match spec.number {
            1 => Box::pin(server::serve(spec, defect)),
            _ => Box::pin(proxy::serve(spec, defect)),
        }
    })
}
