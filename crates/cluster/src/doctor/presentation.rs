//! Checks that all members present the same topology to Redis clients.

use std::collections::BTreeMap;

use quorate_api::Figures;
use quorate_api::figures::{ALWAYS_PRIMARY, DIRECT_ROUTING};

use super::finding::{Finding, State};
use super::report::Report;

/// The names of the compared settings, and of the INFO fields and metrics that contain their
/// effective values.
const SETTINGS: [(&str, &str, &str); 2] = [
    ("always-primary", "always_primary", ALWAYS_PRIMARY),
    ("cluster-direct-routing", "direct_routing", DIRECT_ROUTING),
];

/// Extracts the compared settings from a reply to INFO.
pub(super) fn parse(info: &str) -> BTreeMap<&'static str, bool> {
    let fields = info.lines().filter_map(|line| line.split_once(':'));
    let settings = fields.filter_map(|(name, value)| {
        let (setting, ..) = SETTINGS.iter().find(|(_, field, _)| *field == name)?;
        Some((*setting, value == "1"))
    });
    settings.collect()
}

/// Returns a finding for each setting in which the members differ.
pub(super) fn findings(reports: &[&Report]) -> Vec<Finding> {
    let findings = SETTINGS.iter().filter_map(|(setting, ..)| {
        // A node without a member list has not received the cluster's stored values yet.
        let informed = reports.iter().filter(|report| !report.members.is_empty());
        let values =
            informed.filter_map(|it| Some((it.id.as_str(), *it.presentation.get(setting)?)));
        compare(setting, &Vec::from_iter(values))
    });
    findings.collect()
}

/// Returns a finding for each setting in which the members differ, according to the values that
/// the members have reported to the node with these `figures`.
pub fn findings_in_metrics(figures: &Figures) -> impl Iterator<Item = Finding> {
    SETTINGS.iter().filter_map(|(setting, _, metric)| {
        let values = figures.numbers::<u8>(metric).map(|(member, value)| (member, value == 1));
        compare(setting, &Vec::from_iter(values))
    })
}

fn compare(setting: &str, values: &[(&str, bool)]) -> Option<Finding> {
    let members_with = |wanted: bool| {
        let matching = values.iter().filter(|(_, value)| *value == wanted);
        Vec::from_iter(matching.map(|(member, _)| *member)).join(", ")
    };
    let (enabled, disabled) = (members_with(true), members_with(false));
    if enabled.is_empty() || disabled.is_empty() {
        return None;
    }
    let found = format!("enabled on {enabled}, but disabled on {disabled}");
    let advice = format!(
        "clients see a different topology depending on the node that they ask. Configure the same \
         value of {setting} on all members, or remove the setting to use the cluster's value, and \
         restart the changed nodes"
    );
    Some(Finding::new(setting, State::Advice, found, advice))
}
