//! Implements a toy store, with one server and two proxies, that replaces the real nodes to test
//! the simulator itself. The correct variant must pass, and the checks must detect the defect in
//! every other variant.

mod proxy;
mod server;
mod store;

use std::rc::Rc;

use crate::cluster::BootFn;

/// A deliberate bug in the toy store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Defect {
    /// The store is correct.
    None,
    /// The proxies answer reads with old replies.
    StaleReads,
    /// Writes are acknowledged before they are durable.
    LazySync,
    /// Some writes are answered with "not applied", but are applied.
    LyingRefusal,
    /// Two writes in a transaction are applied one after the other, not together.
    TornBlocks,
    /// The server accepts no connections after a restart.
    StaysDown,
}

impl Defect {
    /// All defects, with their command-line names.
    pub const NAMED: &[(&str, Self)] = &[
        ("none", Self::None),
        ("stale-reads", Self::StaleReads),
        ("lazy-sync", Self::LazySync),
        ("lying-refusal", Self::LyingRefusal),
        ("torn-blocks", Self::TornBlocks),
        ("stays-down", Self::StaysDown),
    ];

    /// Returns the defect with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMED.iter().find(|(known, _)| *known == name).map(|(_, defect)| *defect)
    }

    /// Returns the defect's command-line name.
    pub fn name(self) -> &'static str {
        let named = Self::NAMED.iter().find(|(_, defect)| *defect == self);
        named.map_or("", |(name, _)| name)
    }
}

/// Returns the entry point of a toy node with this defect.
pub fn boot(defect: Defect) -> Rc<BootFn> {
    Rc::new(move |spec| -> quorate_env::tasks::Task {
        match spec.number {
            1 => Box::pin(server::serve(spec, defect)),
            _ => Box::pin(proxy::serve(spec, defect)),
        }
    })
}
