//! Tests that every route rejects unknown query parameters, such as an unsupported `dry_run`.

use serde_json::Value;

use super::rights::body;
use super::world::Fixture;
use crate::index::OPENAPI;

/// Returns true for the reads that ignore unknown parameters: browsers, probes and scrapers add
/// parameters of their own, and the predecessors' APIs permitted any.
fn ignores_parameters(method: &str, path: &str) -> bool {
    method == "get" && !path.starts_with("/v1/")
}

#[test]
fn every_route_rejects_an_unknown_parameter_and_changes_nothing() {
    let document: Value = serde_json::from_str(OPENAPI).unwrap();
    let (mut seen, mut wrong) = (0, Vec::new());
    for (path, methods) in document["paths"].as_object().unwrap() {
        for method in ["get", "put", "post", "delete"] {
            if methods.get(method).is_none() || ignores_parameters(method, path) {
                continue;
            }
            let mut world = Fixture::new();
            let own_name = world.get("GET /v1/node").json()["id"].as_str().unwrap().to_owned();
            let real = path.replace("{member}", &own_name).replace("{id}", "1");
            let line =
                format!("{} {}?surprise=1", method.to_uppercase(), real.replace(['{', '}'], ""));
            let is_setting = path.ends_with("/settings/{name}");
            let body = if is_setting { r#"{"value":"1"}"# } else { body(path, method) };
            let answer = world.send(&line, &[], body.as_bytes());
            let is_rejected = answer.status == 400 && answer.text().contains("surprise");
            if !is_rejected || !world.node.calls.is_empty() || !world.node.administered.is_empty() {
                wrong.push(format!("{line}: {} {}", answer.status, answer.text()));
            }
            seen += 1;
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(seen > 50, "{seen}");
}
