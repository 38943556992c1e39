//! Rejects large binary files, because they would remain in the git history permanently.

use super::finding::Finding;
use super::tree::{Tree, as_text};

const BYTES_MAX: usize = 64 * 1024;

/// Directories that may have larger files, each with its reason.
const ALLOWED: &[&str] = &[
    // Data from earlier releases, which must stay readable, byte for byte.
    "tests/data/",
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let blobs = tree.files().filter(|(path, bytes)| {
        bytes.len() > BYTES_MAX
            && as_text(bytes).is_none()
            && !ALLOWED.iter().any(|allowed| path.starts_with(allowed))
    });
    blobs
        .map(|(path, bytes)| {
            Finding::new(path, 0, format!("a binary file of {} KiB, above 64", bytes.len() / 1024))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_binary_is_reported() {
        let blob = vec![0; BYTES_MAX + 1];
        assert_eq!(check(&Tree::of_bytes("docs/film.mp4", &blob)).len(), 1);
    }

    #[test]
    fn small_binaries_large_text_files_and_allowed_paths_are_not_reported() {
        assert_eq!(check(&Tree::of_bytes("docs/dot.png", &[0; 100])), []);
        assert_eq!(check(&Tree::of_bytes("Cargo.lock", &vec![b'a'; BYTES_MAX * 2])), []);
        assert_eq!(
            check(&Tree::of_bytes("tests/data/v1/log.tar.zst", &vec![0; BYTES_MAX * 2])),
            []
        );
    }
}
