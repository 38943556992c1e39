//! Queries cargo for the names, declared dependencies and build artifacts of the workspace's
//! packages.

use std::error::Error;

use serde_json::Value;

use crate::command::CommandLine;

#[derive(Clone, Debug)]
pub(crate) struct Package {
    pub(crate) name: String,
    pub(crate) dependencies: Vec<Dependency>,
}

#[derive(Clone, Debug)]
pub(crate) struct Dependency {
    pub(crate) name: String,
    pub(crate) scope: DependencyKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DependencyKind {
    /// Part of the product: normal and build dependencies.
    Product,
    /// Used only by tests, examples and benches.
    Tests,
}

/// Returns the workspace's packages. It does not resolve dependencies, so it needs neither the
/// network nor a lock file.
pub(crate) fn workspace() -> Result<Vec<Package>, Box<dyn Error>> {
    let line = CommandLine::new("cargo metadata --no-deps --format-version 1");
    packages(&serde_json::from_slice(&line.output()?)?)
}

/// Runs a cargo command, and returns its messages about the artifacts that it built or reused.
pub(crate) fn artifacts(command: &CommandLine) -> Result<Vec<Value>, Box<dyn Error>> {
    let line = format!("{command} --quiet --message-format json-render-diagnostics");
    let mut artifacts = Vec::new();
    for line in String::from_utf8(CommandLine::new(&line).output()?)?.lines() {
        let message: Value = serde_json::from_str(line)?;
        if message.get("filenames").is_some() {
            artifacts.push(message);
        }
    }
    if artifacts.is_empty() {
        return Err(format!("`{line}` reported no artifacts").into());
    }
    Ok(artifacts)
}

/// The path of the program or test program `name` among `artifacts`.
pub(crate) fn executable<'a>(artifacts: &'a [Value], name: &str) -> Result<&'a str, String> {
    artifacts
        .iter()
        .filter(|artifact| artifact.pointer("/target/name").is_some_and(|it| it == name))
        .find_map(|artifact| artifact.get("executable")?.as_str())
        .ok_or_else(|| format!("cargo did not report a program named {name}"))
}

fn packages(metadata: &Value) -> Result<Vec<Package>, Box<dyn Error>> {
    list(metadata, "packages").iter().map(package).collect()
}

fn package(value: &Value) -> Result<Package, Box<dyn Error>> {
    let dependencies =
        list(value, "dependencies").iter().map(dependency).collect::<Result<_, _>>()?;
    Ok(Package { name: name(value)?, dependencies })
}

fn dependency(value: &Value) -> Result<Dependency, Box<dyn Error>> {
    let scope = match value.get("kind").and_then(Value::as_str) {
        Some("dev") => DependencyKind::Tests,
        _ => DependencyKind::Product,
    };
    Ok(Dependency { name: name(value)?, scope })
}

fn list<'a>(value: &'a Value, field: &str) -> &'a [Value] {
    value.get(field).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn name(value: &Value) -> Result<String, Box<dyn Error>> {
    let name = value.get("name").and_then(Value::as_str);
    name.map(str::to_owned).ok_or_else(|| "cargo metadata: something has no name".into())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn kinds_of_dependencies_are_told_apart() {
        let metadata = json!({ "packages": [{
            "name": "quorate-sim",
            "dependencies": [
                { "name": "bytes", "kind": null },
                { "name": "cc", "kind": "build" },
                { "name": "proptest", "kind": "dev" },
            ],
        }]});
        let packages = packages(&metadata).unwrap();
        assert_eq!(packages.len(), 1);
        let scopes: Vec<DependencyKind> =
            packages[0].dependencies.iter().map(|it| it.scope).collect();
        assert_eq!(
            scopes,
            [DependencyKind::Product, DependencyKind::Product, DependencyKind::Tests]
        );
    }
}
