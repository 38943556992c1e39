//! Defines which crates may depend on each other, checks this table against cargo's metadata, and
//! renders it for the documentation.
//!
//! Cargo rejects only cycles, whereas this check rejects every dependency between our crates that
//! is not in the table. Adding such a dependency requires a reason in a design note.

use crate::generated;
use crate::metadata::{self, DependencyKind, Package};
use crate::outcome::{Outcome, Verdict};

/// A crate and the crates that it may import.
struct AllowedImports {
    name: &'static str,
    package: &'static str,
    imports: &'static [&'static str],
    /// Whether its tests may import any crate, not only those in `imports`.
    tests_see_all: bool,
}

const fn row(
    name: &'static str,
    package: &'static str,
    imports: &'static [&'static str],
) -> AllowedImports {
    AllowedImports { name, package, imports, tests_see_all: false }
}

/// From the lowest crate up: a crate imports only those in rows above its own. `sim` may import
/// all, and no crate imports `sim`.
const CRATES: &[AllowedImports] = &[
    row("env", "quorate-env", &[]),
    row("engine", "quorate-engine", &[]),
    row("api", "quorate-api", &[]),
    row("json", "quorate-json", &[]),
    row("search", "quorate-search", &[]),
    row("script", "quorate-script", &["api"]),
    row("rdb", "quorate-rdb", &["api", "json"]),
    row("keyspace", "quorate-keyspace", &["engine", "api", "json", "search", "rdb"]),
    row("consensus", "quorate-consensus", &["env"]),
    row("replica", "quorate-replica", &["env", "engine", "api", "script", "keyspace", "consensus"]),
    row("node", "quorate-node", &["env", "engine", "api", "keyspace", "consensus", "replica"]),
    row("shards", "quorate-shards", &["env", "api", "script", "rdb", "keyspace", "node"]),
    row("offline", "quorate-offline", &["env", "engine", "api", "keyspace", "consensus", "node"]),
    row("resp", "quorate-resp", &["env", "api", "rdb"]),
    row("cluster", "quorate-cluster", &["env", "api"]),
    row("http", "quorate-http", &["env", "api", "cluster"]),
    row("etcd", "quorate-etcd", &["env", "api"]),
    row("tls", "quorate-tls", &["env"]),
    row("backup", "quorate-backup", &["env", "api", "offline", "tls"]),
    row(
        "embed",
        "quorate-embed",
        &["env", "api", "node", "shards", "offline", "resp", "http", "etcd", "tls"],
    ),
    row("client", "quorate-client", &["env", "api", "rdb", "resp", "cluster", "tls"]),
    row(
        "import",
        "quorate-import",
        &["env", "api", "script", "rdb", "resp", "etcd", "embed", "client"],
    ),
    // The binary connects the command line to the library, so it imports the library.
    row(
        "app",
        "quorate-app",
        &[
            "env", "api", "script", "rdb", "node", "offline", "resp", "cluster", "http", "etcd",
            "backup", "embed", "client", "import",
        ],
    ),
    row(
        "sim",
        "quorate-sim",
        &["env", "engine", "api", "keyspace", "consensus", "node", "offline", "backup", "embed"],
    ),
    row(PUBLISHED, "quorate", &["embed", "app"]),
    // The process tests use the clients and checks of the simulator.
    AllowedImports { tests_see_all: true, ..row("processes", "quorate-processes", &[]) },
    row("workspace-hack", "quorate-workspace-hack", &[]),
    row("xtask", "xtask", &[]),
];

/// The tests of any crate may use this crate's real clock, disk and network, and its contract
/// tests.
const TESTS_MAY_IMPORT: &str = "env";

/// The package that people install and depend on.
const PUBLISHED: &str = "quorate";

/// An external dependency, and the only crates that may use it.
struct RestrictedDep {
    dependency: &'static str,
    crates: &'static [&'static str],
}

const HOMES: &[RestrictedDep] = &[
    RestrictedDep { dependency: "raft", crates: &["consensus"] },
    RestrictedDep { dependency: "raft-proto", crates: &["consensus"] },
    RestrictedDep { dependency: "protobuf", crates: &["consensus"] },
    RestrictedDep { dependency: "lsm-tree", crates: &["engine"] },
    RestrictedDep { dependency: "quick_cache", crates: &["engine"] },
    RestrictedDep { dependency: "siphasher", crates: &["engine"] },
    RestrictedDep { dependency: "libm", crates: &["keyspace", "search"] },
    RestrictedDep { dependency: "multiversion", crates: &["keyspace", "search"] },
    RestrictedDep { dependency: "rust-stemmers", crates: &["search"] },
    RestrictedDep { dependency: "unicode-case-mapping", crates: &["search"] },
    RestrictedDep { dependency: "axum", crates: &["http"] },
    RestrictedDep { dependency: "hyper", crates: &["http", "backup"] },
    RestrictedDep { dependency: "hyper-util", crates: &["http", "backup"] },
    RestrictedDep { dependency: "tower", crates: &["http"] },
    RestrictedDep { dependency: "h2", crates: &["etcd"] },
    RestrictedDep { dependency: "prost", crates: &["etcd"] },
    RestrictedDep {
        dependency: "base64",
        crates: &["cluster", "http", "etcd", "backup", "client", "app"],
    },
    RestrictedDep { dependency: "clap", crates: &["app"] },
    RestrictedDep { dependency: "clap_complete", crates: &["app"] },
    RestrictedDep { dependency: "clap_mangen", crates: &["app"] },
    RestrictedDep { dependency: "anyhow", crates: &["app"] },
    RestrictedDep { dependency: "zstd", crates: &["node"] },
    RestrictedDep { dependency: "mlua", crates: &["script"] },
    RestrictedDep { dependency: "sha1_smol", crates: &["script"] },
    RestrictedDep { dependency: "ring", crates: &["tls"] },
    RestrictedDep { dependency: "rustls", crates: &["tls"] },
    RestrictedDep { dependency: "rustls-native-certs", crates: &["tls"] },
    RestrictedDep { dependency: "rustls-webpki", crates: &["tls"] },
    RestrictedDep { dependency: "age", crates: &["backup"] },
    RestrictedDep { dependency: "age-core", crates: &["backup"] },
    RestrictedDep { dependency: "rusty-s3", crates: &["backup"] },
    RestrictedDep { dependency: "md-5", crates: &["backup"] },
    RestrictedDep { dependency: "roxmltree", crates: &["backup"] },
    RestrictedDep { dependency: "jiff", crates: &["backup"] },
    RestrictedDep { dependency: "url", crates: &["backup"] },
];

pub(crate) fn run() -> Outcome {
    println!("{}", markdown());
    let mut complaints = check(&metadata::workspace()?);
    complaints.extend(generated::stale(generated::ARROWS)?);
    for complaint in &complaints {
        eprintln!("{complaint}");
    }
    Ok(Verdict::passed_if(complaints.is_empty()))
}

fn check(packages: &[Package]) -> Vec<String> {
    let mut complaints = Vec::new();
    for package in packages {
        match CRATES.iter().find(|row| row.package == package.name) {
            Some(row) => check_row(row, package, &mut complaints),
            None => complaints.push(format!(
                "{}: no crate of this name: give it a row in xtask/src/arrows.rs, and explain it in docs/design",
                package.name
            )),
        }
    }
    for row in CRATES {
        if !packages.iter().any(|package| package.name == row.package) {
            complaints.push(format!(
                "{}: has a row in xtask/src/arrows.rs but is no package",
                row.package
            ));
        }
    }
    complaints
}

fn check_row(row: &AllowedImports, package: &Package, complaints: &mut Vec<String>) {
    for dependency in &package.dependencies {
        let section = match dependency.scope {
            DependencyKind::Product => "[dependencies]",
            DependencyKind::Tests => "[dev-dependencies]",
        };
        if let Some(other) = CRATES.iter().find(|it| it.package == dependency.name)
            && !may_import(row, other, dependency.scope)
        {
            let allowed = if row.imports.is_empty() {
                "nothing of ours".to_owned()
            } else {
                row.imports.join(", ")
            };
            complaints.push(format!(
                "{} -> {}: arrow not allowed in {section} ({} imports {allowed})",
                row.name, other.name, row.name
            ));
        }
        if let Some(home) = HOMES.iter().find(|home| home.dependency == dependency.name)
            && !home.crates.contains(&row.name)
        {
            complaints.push(format!(
                "{} -> {}: not allowed in {section}, its home is {}",
                row.name,
                home.dependency,
                home.crates.join(", ")
            ));
        }
    }
}

fn may_import(row: &AllowedImports, other: &AllowedImports, scope: DependencyKind) -> bool {
    let in_tests = scope == DependencyKind::Tests
        // A crate's tests may import the crate itself, and its examples may import the published
        // package.
        && (row.tests_see_all
            || other.name == TESTS_MAY_IMPORT
            || other.name == row.name
            || (other.name == PUBLISHED && other.imports.contains(&row.name)));
    in_tests || row.imports.contains(&other.name)
}

/// Renders the dependency matrix, with a row per crate and a column per crate that others may
/// import.
pub(crate) fn markdown() -> String {
    let imported: Vec<&str> = CRATES
        .iter()
        .map(|row| row.name)
        .filter(|name| CRATES.iter().any(|row| row.imports.contains(name)))
        .collect();
    let mut text = format!("| may import → | {} |\n", imported.join(" | "));
    text.push_str(&format!("| --- |{}\n", " :-: |".repeat(imported.len())));
    for row in CRATES {
        let marks =
            imported.iter().map(|name| if row.imports.contains(name) { " ● |" } else { "   |" });
        text.push_str(&format!("| **{}** |{}\n", row.name, marks.collect::<String>()));
    }
    text.push_str("\n| from outside | only in |\n| --- | --- |\n");
    for home in HOMES {
        text.push_str(&format!("| `{}` | {} |\n", home.dependency, home.crates.join(", ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Dependency;

    /// All crates without dependencies, except that `package` has `dependency`.
    fn workspace(package: &str, dependency: &str, scope: DependencyKind) -> Vec<Package> {
        let mut packages: Vec<Package> = CRATES
            .iter()
            .map(|row| Package { name: row.package.to_owned(), dependencies: vec![] })
            .collect();
        let packed = packages.iter_mut().find(|it| it.name == package).unwrap();
        packed.dependencies.push(Dependency { name: dependency.to_owned(), scope });
        packages
    }

    #[test]
    fn forbidden_dependency_is_reported() {
        let complaints =
            check(&workspace("quorate-consensus", "quorate-api", DependencyKind::Product));
        assert_eq!(
            complaints,
            ["consensus -> api: arrow not allowed in [dependencies] (consensus imports env)"]
        );
    }

    #[test]
    fn allowed_dependency_is_not_reported() {
        assert!(
            check(&workspace("quorate-keyspace", "quorate-engine", DependencyKind::Product))
                .is_empty()
        );
        assert!(
            check(&workspace("quorate-app", "quorate-embed", DependencyKind::Product)).is_empty()
        );
    }

    #[test]
    fn no_crate_may_import_the_simulator() {
        for row in CRATES {
            assert!(!row.imports.contains(&"sim"), "{}", row.name);
        }
        assert_eq!(
            check(&workspace("quorate-node", "quorate-sim", DependencyKind::Product)).len(),
            1
        );
        assert_eq!(
            check(&workspace("quorate-node", "quorate-sim", DependencyKind::Tests)).len(),
            1
        );
    }

    #[test]
    fn only_the_process_tests_may_import_sim() {
        assert!(
            check(&workspace("quorate-processes", "quorate-sim", DependencyKind::Tests)).is_empty()
        );
        assert_eq!(check(&workspace("quorate", "quorate-sim", DependencyKind::Tests)).len(), 1);
        assert_eq!(check(&workspace("quorate", "quorate-sim", DependencyKind::Product)).len(), 1);
    }

    #[test]
    fn dev_dependencies_follow_the_dependency_table_but_may_include_quorate_env() {
        assert!(
            check(&workspace("quorate-engine", "quorate-env", DependencyKind::Tests)).is_empty()
        );
        assert_eq!(
            check(&workspace("quorate-engine", "quorate-api", DependencyKind::Tests)).len(),
            1
        );
        assert!(
            check(&workspace("quorate-processes", "quorate-engine", DependencyKind::Tests))
                .is_empty()
        );
        assert_eq!(
            check(&workspace("quorate", "quorate-engine", DependencyKind::Product)).len(),
            1
        );
    }

    #[test]
    fn external_dependency_outside_its_allowed_crates_is_reported() {
        let complaints = check(&workspace("quorate-node", "raft", DependencyKind::Product));
        assert_eq!(
            complaints,
            ["node -> raft: not allowed in [dependencies], its home is consensus"]
        );
        assert!(check(&workspace("quorate-consensus", "raft", DependencyKind::Product)).is_empty());
        assert!(check(&workspace("quorate-node", "bytes", DependencyKind::Product)).is_empty());
    }

    #[test]
    fn crate_missing_from_the_dependency_table_and_stale_table_row_are_reported() {
        let mut packages = workspace("xtask", "serde_json", DependencyKind::Product);
        packages.last_mut().unwrap().name = "quorate-attic".to_owned();
        let complaints = check(&packages);
        assert_eq!(complaints.len(), 2, "{complaints:?}");
        assert!(complaints[0].starts_with("quorate-attic: no crate"));
        assert!(complaints[1].starts_with("xtask: has a row"));
    }

    #[test]
    fn dependency_table_lists_each_crate_after_the_crates_that_it_imports() {
        for (index, row) in CRATES.iter().enumerate() {
            for import in row.imports {
                assert!(
                    CRATES[..index].iter().any(|it| it.name == *import),
                    "{} -> {import}",
                    row.name
                );
            }
        }
    }
}
