//! Checks that all members present the same topology to Redis clients.

use std::collections::BTreeMap;

use super::finding::{Finding, State};
use super::report::Report;

/// The names of the compared settings, and of the INFO fields that contain their effective values.
const SETTINGS: [(&str, &str); 2] =
    [("always-primary", "always_primary"), ("cluster-direct-routing", "direct_routing")];

/// Extracts the compared settings from a reply to INFO.
pub(super) fn parse(info: &str) -> BTreeMap<&'static str, bool> {
    let fields = info.lines().filter_map(|line| line.split_once(':'));
    let settings = fields.filter_map(|(name, value)| {
        let (setting, _) = SETTINGS.iter().find(|(_, field)| *field == name)?;
        Some((*setting, value == "1"))
    });
    settings.collect()
}

/// Returns a finding for each setting in which the members differ.
pub(super) fn findings(reports: &[&Report]) -> Vec<Finding> {
    SETTINGS.iter().filter_map(|(setting, _)| compare(setting, reports)).collect()
}

fn compare(setting: &str, reports: &[&Report]) -> Option<Finding> {
    let members_with = |value: bool| {
        // A node without a member list has not received the cluster's stored values yet.
        let informed = reports.iter().filter(|report| !report.members.is_empty());
        let matching = informed.filter(|report| report.presentation.get(setting) == Some(&value));
        Vec::from_iter(matching.map(|report| report.id.as_str())).join(", ")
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
