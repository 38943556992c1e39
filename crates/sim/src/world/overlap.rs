//! Tracks overlapping faults of the same kind, each with its own value, so that ending one fault
//! leaves the others in effect.

/// The values of the active faults, in the order in which they began.
#[derive(Clone, Debug)]
pub(crate) struct ActiveFaults<T>(Vec<T>);

impl<T> Default for ActiveFaults<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<T: Copy + PartialEq> ActiveFaults<T> {
    pub(crate) fn begin(&mut self, measure: T) {
        self.0.push(measure);
    }

    /// Ends one fault with this value; the others stay.
    pub(crate) fn end(&mut self, measure: T) {
        if let Some(place) = self.0.iter().position(|it| *it == measure) {
            self.0.remove(place);
        }
    }

    pub(crate) fn end_all(&mut self) {
        self.0.clear();
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = T> {
        self.0.iter().copied()
    }
}

impl ActiveFaults<u32> {
    /// Returns the largest slowdown factor of the active faults, or 1 if there is none.
    pub(crate) fn factor(&self) -> u32 {
        self.iter().max().unwrap_or(1).max(1)
    }
}
