//! Looks up stored Lua scripts and functions so that the node can execute them.

use bytes::Bytes;
use quorate_engine::{EngineError, Reader};

use crate::keyspace::Keyspace;
use crate::system::functions::{self, Function, LibraryStats};
use crate::system::scripts;

/// The scripts and functions of one state. On the event loop, each method may fail with
/// [`EngineError::Deferred`].
#[derive(Clone, Copy)]
pub struct StoredCode<'a>(pub(crate) &'a dyn Reader);

impl std::fmt::Debug for StoredCode<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredCode").finish_non_exhaustive()
    }
}

impl Keyspace {
    /// The stored scripts and functions, including changes made so far by the current entry.
    pub fn code(&self) -> StoredCode<'_> {
        StoredCode(self.engine().resident())
    }
}

impl StoredCode<'_> {
    /// The body of the script with this SHA1, in hexadecimal digits.
    ///
    /// # Errors
    /// The engine failed.
    pub fn script(self, sha: &[u8]) -> Result<Option<Bytes>, EngineError> {
        scripts::body(self.0, sha)
    }

    /// Returns the number of cached scripts.
    ///
    /// # Errors
    /// The engine failed.
    pub fn script_count(self) -> Result<u64, EngineError> {
        scripts::count(self.0)
    }

    /// Looks up the function `name`, ignoring case.
    ///
    /// # Errors
    /// The engine failed.
    pub fn function(self, name: &[u8]) -> Result<Option<Function>, EngineError> {
        functions::function(self.0, name)
    }

    /// True if there is a library of this name.
    ///
    /// # Errors
    /// The engine failed.
    pub fn has_library(self, name: &[u8]) -> Result<bool, EngineError> {
        functions::has_library(self.0, name)
    }

    /// The code of the library that has registered `function` in this state.
    ///
    /// # Errors
    /// The engine failed.
    pub fn library_of(self, function: &Function) -> Result<Bytes, EngineError> {
        functions::code(self.0, &function.library)
    }

    /// The code of each library, in the order of their names.
    ///
    /// # Errors
    /// The engine failed.
    pub fn libraries(self) -> Result<Vec<Bytes>, EngineError> {
        functions::libraries(self.0)
    }

    /// How many libraries and functions there are.
    ///
    /// # Errors
    /// The engine failed.
    pub fn function_counts(self) -> Result<LibraryStats, EngineError> {
        functions::counts(self.0)
    }
}
