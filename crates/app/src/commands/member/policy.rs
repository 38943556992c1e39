//! Implements `quorate member policy`, which shows, changes or removes the policy for automatic
//! membership management.

use std::io::Write;

use quorate_api::MemberPolicy;
use quorate_client::http::{NodeEndpoint, Response, operations};
use quorate_cluster::documents::members::Membership;
use quorate_cluster::documents::policy::PolicyView;
use quorate_env::Env;
use serde_json::json;

use crate::failure::Failure;
use crate::output::Output;
use crate::output::advice::ConnectionFlags;
use crate::settings::layers::Layers;

const NO_POLICY: &str = "no policy: every node that joins gets a vote, unless it has --learner, \
    and only an operator replaces a lost one";

/// Describes each way in which the cluster in `view` violates its policy, with advice.
pub(super) fn unmet(view: &Membership) -> Vec<String> {
    let voters = Vec::from_iter(view.voters().map(|it| (it.id.as_str(), it.zone_name())));
    let unmet = view.known_policy().map(|policy| policy.unmet(&voters)).unwrap_or_default();
    unmet.into_iter().map(|(found, advice)| format!("{found}; {advice}")).collect()
}

/// Validates the flags before any node is contacted. Returns true if they change a policy setting.
pub(super) fn check_flags(layers: &Layers) -> Result<bool, Failure> {
    let changes = MemberPolicy::SETTINGS.iter().any(|name| layers.get(name).is_some());
    if changes && layers.is_on("remove")? {
        return Err(Failure::usage(
            "--remove deletes the whole member policy, and cannot be combined with policy settings",
        ));
    }
    with_flags(MemberPolicy::default(), layers).map(|_| changes)
}

fn with_flags(mut policy: MemberPolicy, layers: &Layers) -> Result<MemberPolicy, Failure> {
    for name in MemberPolicy::SETTINGS {
        let Some(text) = layers.get(name).map(|given| given.text) else { continue };
        let wrong = |advice| Failure::usage(format!("--{name} is {text:?}: {advice}"));
        policy.set(name, text).map_err(wrong)?;
    }
    Ok(policy)
}

pub(super) async fn run(
    (env, server): (&Env, &NodeEndpoint),
    layers: &Layers,
    (advice, output): (&ConnectionFlags, Output),
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let Response { document: mut view, json } = server.call(env, &operations::members()).await?;
    let mut shown = json!(json.get("policy"));
    if check_flags(layers)? {
        let old = view.known_policy();
        let old = old.or_else(|| layers.get("voters").map(|_| MemberPolicy::default()));
        let old = old.ok_or_else(|| {
            Failure::usage("the cluster has no member policy yet; pass --voters to create one")
        })?;
        let new = with_flags(old, layers)?;
        new.check().map_err(Failure::usage)?;
        server.call(env, &operations::set_policy(&new)).await?;
        view.policy = Some(PolicyView::from(&new));
        shown = json!(view.policy);
    } else if layers.is_on("remove")? {
        server.call(env, &operations::remove_policy()).await?;
        view.policy = None;
        shown = json!(null);
    }
    let advice = Vec::from_iter(unmet(&view).iter().map(|text| advice.completed(text)));
    if output == Output::Json {
        return Ok(writeln!(out, "{:#}", json!({ "policy": shown, "advice": advice }))?);
    }
    writeln!(out, "{}", view.known_policy().map_or_else(|| NO_POLICY.to_owned(), |it| line(&it)))?;
    Ok(advice.iter().try_for_each(|text| writeln!(out, "\n{text}"))?)
}

/// Formats the policy as the flags that would set it.
pub(crate) fn line(policy: &MemberPolicy) -> String {
    let flags = policy.settings().map(|(name, value)| format!("--{name} {value}"));
    format!("policy: {}", Vec::from_iter(flags).join(" "))
}
