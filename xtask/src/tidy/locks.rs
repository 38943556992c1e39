//! Checks that the separate fuzz workspace locks the same dependency versions as the product.
//! Otherwise, the fuzz targets would test different code, and CI would build most dependencies
//! twice.

use std::collections::BTreeSet;

use super::finding::Finding;
use super::tree::Tree;

const PRODUCT: &str = "Cargo.lock";
const FUZZ: &str = "fuzz/Cargo.lock";
const REMEDY: &str =
    "cp Cargo.lock fuzz/ && cargo metadata --manifest-path fuzz/Cargo.toml >/dev/null";

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let lock = |path| tree.texts().find(|(file, _)| *file == path).map(|(_, text)| versions(text));
    let (Some(product), Some(fuzz)) = (lock(PRODUCT), lock(FUZZ)) else { return Vec::new() };
    let names: BTreeSet<&str> = product.iter().map(|(name, _)| *name).collect();
    let others = fuzz.difference(&product).filter(|(name, _)| names.contains(name));
    others
        .map(|(name, version)| {
            let message = format!("{name} {version} is not the product's version: {REMEDY}");
            Finding::new(FUZZ, 0, message)
        })
        .collect()
}

/// Returns the package names and versions in a lock file, which lists them on consecutive lines.
fn versions(lock: &str) -> BTreeSet<(&str, &str)> {
    lock.lines()
        .zip(lock.lines().skip(1))
        .filter_map(|(name, version)| {
            let name = name.strip_prefix("name = ")?.trim_matches('"');
            Some((name, version.strip_prefix("version = ")?.trim_matches('"')))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_mismatch_in_the_fuzz_lockfile_is_reported_but_an_extra_package_is_not() {
        let lock = |packages: &[(&str, &str)]| -> String {
            let package = |(name, version): &(&str, &str)| {
                format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\n\n")
            };
            packages.iter().map(package).collect()
        };
        let product = lock(&[("cc", "1.2.0"), ("syn", "2.0.1"), ("syn", "3.0.0")]);
        let fuzz = lock(&[("cc", "1.3.0"), ("syn", "2.0.1"), ("arbitrary", "1.0.0")]);
        let found = check(&Tree::of(&[(PRODUCT, &product), (FUZZ, &fuzz)]));
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(found[0].message.starts_with("cc 1.3.0"), "{found:?}");
    }
}
