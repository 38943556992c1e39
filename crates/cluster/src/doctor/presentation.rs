//! Checks that all members present the same topology to Redis clients.

use std::collections::BTreeMap;

use quorate_api::Figures;
use quorate_api::figures::{ALWAYS_PRIMARY, DIRECT_ROUTING};

use super::finding::{Finding, Severity};
use super::report::Report;

const ENABLED: &str = "enabled";
const DISABLED: &str = "disabled";

/// A setting that must have the same value on all members.
struct Setting {
    name: &'static str,
    /// The INFO field that contains the effective value.
    field: &'static str,
    /// Converts the field's value into the text for a finding.
    describe: fn(&str) -> String,
    /// The metric with each member's value. Only settings that the cluster stores have a metric.
    metric: Option<&'static str>,
}

const SETTINGS: [Setting; 4] = [
    Setting {
        name: "always-primary",
        field: "always_primary",
        describe: |value| switch(value == "1"),
        metric: Some(ALWAYS_PRIMARY),
    },
    Setting {
        name: "cluster-direct-routing",
        field: "direct_routing",
        describe: |value| switch(value == "1"),
        metric: Some(DIRECT_ROUTING),
    },
    Setting {
        name: "cluster-mode",
        field: "redis_mode",
        describe: |value| switch(value == "cluster"),
        metric: None,
    },
    Setting { name: "master-name", field: "master0", describe: master_name, metric: None },
];

fn switch(is_enabled: bool) -> String {
    if is_enabled { ENABLED } else { DISABLED }.to_owned()
}

/// Extracts the quoted name from a summary such as `name=mymaster,status=ok,...`.
fn master_name(summary: &str) -> String {
    let name = summary.rsplit_once(",status=").map_or(summary, |(name, _)| name);
    format!("{:?}", name.strip_prefix("name=").unwrap_or(name))
}

/// Extracts the compared settings from a reply to INFO.
pub(super) fn parse(info: &str) -> BTreeMap<&'static str, String> {
    let fields = info.lines().filter_map(|line| line.split_once(':'));
    let settings = fields.filter_map(|(field, value)| {
        let setting = SETTINGS.iter().find(|setting| setting.field == field)?;
        Some((setting.name, (setting.describe)(value)))
    });
    settings.collect()
}

/// Returns a finding for each setting in which the members differ.
pub(super) fn findings(reports: &[&Report]) -> Vec<Finding> {
    let findings = SETTINGS.iter().filter_map(|setting| {
        // A node without a member list has not received the cluster's stored values yet.
        let informed = reports.iter().filter(|report| !report.members.is_empty());
        let values = informed
            .filter_map(|it| Some((it.id.as_str(), it.presentation.get(setting.name)?.clone())));
        compare(setting, values)
    });
    findings.collect()
}

/// Returns a finding for each setting in which the members differ, according to the values that the
/// members have reported to the node whose metrics are `figures`.
pub fn findings_in_metrics(figures: &Figures) -> impl Iterator<Item = Finding> {
    SETTINGS.iter().filter_map(|setting| {
        let values = figures.numbers::<u8>(setting.metric?);
        compare(setting, values.map(|(member, value)| (member, switch(value == 1))))
    })
}

fn compare<M: AsRef<str>>(
    setting: &Setting,
    values: impl Iterator<Item = (M, String)>,
) -> Option<Finding> {
    let mut members_by_value = BTreeMap::<String, Vec<String>>::new();
    for (member, value) in values {
        members_by_value.entry(value).or_default().push(member.as_ref().to_owned());
    }
    if members_by_value.len() < 2 {
        return None;
    }
    // The reverse order puts "enabled" before "disabled".
    let parts =
        members_by_value.iter().rev().map(|(value, ids)| format!("{value} on {}", ids.join(", ")));
    let found = Vec::from_iter(parts).join(", but ");
    let name = setting.name;
    let alternative = if setting.metric.is_some() {
        " or remove the setting to use the cluster's value,"
    } else {
        ""
    };
    let advice = format!(
        "clients see a different topology depending on the node that they ask. Configure the same \
         value of {name} on all members,{alternative} and restart the changed nodes"
    );
    Some(Finding::new(name, Severity::Advice, found, advice))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(id: &str, mode: &str, master: &str) -> Report {
        let info = format!(
            "node_id:{id}\nraft_role:follower\nmember0:node=1\nredis_mode:{mode}\n\
             master0:name={master},status=ok,address=h:1,slaves=2,sentinels=3"
        );
        Report::parse(&info).unwrap()
    }

    #[test]
    fn doctor_reports_members_that_disagree_on_master_name_or_cluster_mode() {
        let [n1, n2] = ["n1", "n2"].map(|id| report(id, "standalone", "quorate"));
        assert_eq!(findings(&[&n1, &n2]), []);
        let all = findings(&[&n1, &n2, &report("n3", "cluster", "mymaster")]);
        assert_eq!(
            Vec::from_iter(all.iter().map(|it| format!("{}: {}", it.what, it.found))),
            [
                "cluster-mode: enabled on n3, but disabled on n1, n2",
                r#"master-name: "quorate" on n1, n2, but "mymaster" on n3"#
            ]
        );
    }
}
