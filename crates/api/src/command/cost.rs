//! What the work of a command depends on (`docs/decisions/0031`).

/// What the work of a command depends on. Only commands with [`Cost::ByArguments`] are trusted to
/// be short; all others run under a budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cost {
    /// Its arguments limit its work and what it adds to the data, whatever its keys hold.
    ByArguments,
    /// It uses a few records for each argument, but may copy or grow them, however large they are.
    ByValues,
    /// It may go through all elements of a collection, or all bytes of a string.
    ByElements,
}
