//! The names of nodes and zones.

use crate::limits::ID_BYTES_MAX;

/// Checks a name. Names appear in lists, tables and paths.
///
/// # Errors
/// `name` is not valid; the text tells what it must be.
pub fn check_name(name: &str) -> Result<(), String> {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if name.is_empty() || name.len() > ID_BYTES_MAX || !name.bytes().all(fits) {
        return Err(format!(
            "it must be 1 to {ID_BYTES_MAX} letters, digits, dots, dashes and underscores"
        ));
    }
    Ok(())
}
