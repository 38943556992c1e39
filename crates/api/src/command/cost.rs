//! Classifies commands by what determines their execution cost (`docs/design/event-loop.md`).

/// The factor that determines a command's execution cost. Only commands with [`Cost::ByArguments`]
/// are assumed to be short. All other commands run with a work budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Cost {
    /// The size of the arguments bounds the command's work and the data that it adds, regardless of
    /// the stored values.
    ByArguments,
    /// The command accesses a few stored records per argument, but may copy or grow records of any
    /// size.
    ByValues,
    /// The command may scan all elements of a collection or all bytes of a string.
    ByElements,
}
