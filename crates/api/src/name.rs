//! Validates the names of nodes and zones.

use crate::limits::ID_BYTES_MAX;

/// Checks that a node or zone name is safe to use in lists, tables and paths.
///
/// # Errors
/// `name` is invalid. The message describes the accepted names.
pub fn check_name(name: &str) -> Result<(), String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || name.len() > ID_BYTES_MAX || !name.bytes().all(fits) {
        return Err(format!(
            "it must be 1 to {ID_BYTES_MAX} letters, digits, dots, dashes and underscores"
        ));
    }
    Ok(())
}
