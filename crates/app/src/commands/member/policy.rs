//! Implements `quorate member policy`, which shows, changes or removes the policy for automatic
//! membership management.

use std::io::Write;

use quorate_api::MemberPolicy;
use quorate_client::http::Server;
use quorate_cluster::documents::policy::PolicyView;
use quorate_env::Env;
use serde_json::{Value, json};

use super::members;
use crate::failure::Failure;
use crate::output::Output;
use crate::output::advice::Advice;
use crate::settings::layers::Layers;

const NO_POLICY: &str = "no policy: every node that joins gets a vote, unless it has --learner, \
    and only an operator replaces a lost one";

/// The policy in an answer about the cluster.
pub(super) fn of(view: &Value) -> Option<MemberPolicy> {
    serde_json::from_value::<PolicyView>(view["policy"].clone()).ok()?.try_into().ok()
}

/// Where the cluster in `view` differs from its policy, and what to do.
pub(super) fn unmet(view: &Value) -> Vec<String> {
    fn place(it: &Value) -> (&str, &str) {
        (it["id"].as_str().unwrap_or_default(), it["zone"].as_str().unwrap_or_default())
    }
    let voters = Vec::from_iter(members(view).filter(|it| it["voter"] == true).map(place));
    let unmet = of(view).map(|policy| policy.unmet(&voters)).unwrap_or_default();
    unmet.into_iter().map(|(found, advice)| format!("{found}; {advice}")).collect()
}

/// True if the flags change a setting. Wrong ones are refused before any node is asked.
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
    (env, server): (&Env, &Server),
    layers: &Layers,
    (advice, output): (&Advice, Output),
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let ask = async |line: &str, body: Value| {
        server.ask(env, line, &body).await.map_err(Failure::unanswered)
    };
    let mut view = ask("GET /v1/cluster/members", Value::Null).await?;
    if check_flags(layers)? {
        let old = of(&view).or_else(|| layers.get("voters").map(|_| MemberPolicy::default()));
        let old = old.ok_or_else(|| {
            Failure::usage("the cluster has no member policy yet; pass --voters to create one")
        })?;
        let new = with_flags(old, layers)?;
        new.check().map_err(Failure::usage)?;
        ask("PUT /v1/cluster/policy", json!(PolicyView::from(&new))).await?;
        view = json!({ "members": view.get("members"), "policy": PolicyView::from(&new) });
    } else if layers.is_on("remove")? {
        ask("DELETE /v1/cluster/policy", Value::Null).await?;
        view = Value::Null;
    }
    let advice = Vec::from_iter(unmet(&view).iter().map(|text| advice.completed(text)));
    if output == Output::Json {
        let policy = view.get("policy");
        return Ok(writeln!(out, "{:#}", json!({ "policy": policy, "advice": advice }))?);
    }
    writeln!(out, "{}", of(&view).map_or_else(|| NO_POLICY.to_owned(), |it| line(&it)))?;
    Ok(advice.iter().try_for_each(|text| writeln!(out, "\n{text}"))?)
}

/// The policy for people, as the flags that set it.
pub(crate) fn line(policy: &MemberPolicy) -> String {
    let flags = policy.settings().map(|(name, value)| format!("--{name} {value}"));
    format!("policy: {}", Vec::from_iter(flags).join(" "))
}
