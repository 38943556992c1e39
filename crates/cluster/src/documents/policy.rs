//! Defines the document of `/v1/cluster/policy`.

use std::collections::BTreeMap;

use quorate_api::{MemberPolicy, duration};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

/// A policy as JSON, in the same form for requests and responses.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct PolicyView {
    voters: usize,
    replace_after: Option<String>,
    forget_after: Option<String>,
    lead_in: Option<String>,
    #[serde(default)]
    vote_in: Vec<String>,
    /// Misspelled settings, or settings of a later release. Such a policy can't be converted, but
    /// the document that contains the policy is still readable.
    #[serde(flatten, skip_serializing)]
    unknown: BTreeMap<String, IgnoredAny>,
}

impl From<&MemberPolicy> for PolicyView {
    fn from(policy: &MemberPolicy) -> Self {
        Self {
            voters: policy.voters,
            replace_after: Some(duration::show(policy.replace_after)),
            forget_after: policy.forget_after.map(duration::show),
            lead_in: policy.lead_in.clone(),
            vote_in: policy.vote_in.clone(),
            unknown: BTreeMap::new(),
        }
    }
}

impl TryFrom<PolicyView> for MemberPolicy {
    type Error = String;

    fn try_from(view: PolicyView) -> Result<Self, String> {
        let PolicyView { voters, replace_after, forget_after, lead_in, vote_in, unknown } = view;
        if let Some(name) = unknown.keys().next() {
            return Err(format!(
                "unknown field {name:?}; use voters, replace_after, forget_after, lead_in or \
                 vote_in"
            ));
        }
        let mut policy = Self { voters, lead_in, vote_in, ..Self::default() };
        for (name, text) in [("replace-after", replace_after), ("forget-after", forget_after)] {
            let Some(text) = text else { continue };
            policy.set(name, &text).map_err(|advice| format!("{name} is {text:?}: {advice}"))?;
        }
        policy.check().map(|()| policy)
    }
}
