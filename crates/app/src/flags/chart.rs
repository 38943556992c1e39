//! Tests that the Helm chart exposes, sets or deliberately omits every flag of `quorate serve`.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::Value;

use super::SERVE;
use super::table::{Completion, Flag, ValueKind};

/// The flags that the chart does not expose. The chart decides how its pods find, reach and trust
/// each other, and pods can't write files outside the data directory.
const NOT_OFFERED: &str = "bootstrap peers join learner print-config stop-on-eof resp-listen \
    http-listen peer-listen metrics-listen peer-advertise accepted-cluster-secret-file insecure \
    tls tls-ca tls-name tls-client-ca tls-client-auth tls-client-crl tls-client-user peer-cert \
    peer-key peer-ca audit-log audit-writes audit-log-size audit-log-keep unix-socket \
    unix-socket-access";

fn file(name: &str) -> String {
    let chart = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/helm/quorate");
    std::fs::read_to_string(chart.join(name)).unwrap()
}

#[test]
fn each_serve_flag_is_covered_by_the_helm_chart_or_listed_as_not_offered() {
    let schema: Value = serde_json::from_str(&file("values.schema.json")).unwrap();
    let settings = schema["properties"]["settings"]["properties"].as_object().unwrap();
    let templates = file("templates/statefulset.yaml") + &file("templates/configmap.yaml");
    let is_known = |flag: &&Flag| {
        let (name, variable) = (flag.name, SERVE.env(flag));
        let end = variable.trim_start_matches(SERVE.env_prefix);
        let forms = [
            format!("--{name}="),
            format!("--{name}\n"),
            format!(" {name} = "),
            format!("{variable}\n"),
            format!("\"{end}\" $"),
        ];
        settings.contains_key(name)
            || forms.iter().any(|form| templates.contains(form))
            || NOT_OFFERED.split(' ').any(|it| it == name)
    };
    let missing = Vec::from_iter(SERVE.flags().filter(|it| !is_known(it)).map(|it| it.name));
    assert!(missing.is_empty(), "add {missing:?} to values.schema.json, or to NOT_OFFERED");

    for (name, rule) in settings {
        let flag = SERVE.flag(name).unwrap_or_else(|| panic!("there is no flag --{name}"));
        assert_eq!(rule["type"] == "boolean", flag.kind == ValueKind::Switch, "{name}");
        if let Completion::OneOf(words) = flag.offer {
            let allowed = rule["enum"].as_array().unwrap().iter().filter_map(Value::as_str);
            assert_eq!(BTreeSet::from_iter(allowed), words.iter().copied().collect(), "{name}");
        }
        let definition = match flag.value {
            "SIZE" => "#/definitions/size",
            "TIME" => "#/definitions/time",
            _ => continue,
        };
        assert!(rule.to_string().contains(definition), "{name} needs {definition}");
    }
}
