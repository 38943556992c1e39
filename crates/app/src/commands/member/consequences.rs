//! Describes the effects of `quorate member remove` and `replace` before they run.

use quorate_api::shards::name_groups;
use quorate_client::http::{NodeEndpoint, operations};
use quorate_cluster::documents::members::{Member, Membership};
use quorate_env::Env;

use super::{require, shards, voters_left};
use crate::failure::Failure;
use crate::settings::layers::Layers;

/// The irreversible consequences of the command in `layers`, if it has any. `successor` is the
/// address of the node that replaces the member.
pub(super) async fn of(
    env: &Env,
    server: &NodeEndpoint,
    layers: &Layers,
    successor: Option<&str>,
) -> Result<Vec<String>, Failure> {
    if !["member remove", "member replace"].contains(&layers.table.name) {
        return Ok(Vec::new());
    }
    let name = layers.get("member").map_or("", |given| given.text);
    let view = server.call(env, &operations::members()).await?.document;
    let member = require(&view, name)?;
    let id = &member.id;
    let state = if member.alive { "running" } else { "unreachable" };
    let mut lines = vec![format!(
        "{id} at {}, which is {state}, leaves the cluster. This can't be undone: it can never \
         rejoin with its data directory.",
        member.addr
    )];
    if let Some(successor) = successor {
        lines.push(format!("The node at {successor} replaces it."));
    } else {
        lines.push(format!("The name {id} can't be used again."));
        lines.extend(voters_left(&view, name));
    }
    lines.extend(unreachable_voters(&view, member));
    let listed = shards::list(env, server).await?;
    let votes = listed.voting_shards(id);
    if !votes.is_empty() {
        let names = name_groups(&votes, listed.shards.len());
        lines.push(format!("{id} holds a voting replica of {names}."));
    }
    let safeguard = if layers.is_on("force")? {
        "With --force, the cluster may lose its majority and stop serving requests."
    } else {
        "The cluster can still refuse the change, for example to keep its majority."
    };
    lines.push(safeguard.to_owned());
    Ok(lines)
}

/// Returns a warning that names the unreachable voters, other than the member that is `leaving`.
fn unreachable_voters(view: &Membership, leaving: &Member) -> Option<String> {
    let unreachable = view.voters().filter(|voter| voter.node != leaving.node && !voter.alive);
    let ids = Vec::from_iter(unreachable.map(|voter| voter.id.as_str()));
    match ids.as_slice() {
        [] => None,
        [id] => Some(format!("The remaining voter {id} is unreachable.")),
        ids => Some(format!("The remaining voters {} are unreachable.", ids.join(", "))),
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{member, view};
    use super::*;

    #[test]
    fn a_removal_names_the_remaining_voters_that_are_unreachable() {
        let mut view = view();
        view.members.push(member(4, false, 60_000));
        let warning = |id: &str| unreachable_voters(&view, view.find(id).unwrap());
        assert_eq!(warning("n2").unwrap(), "The remaining voter n3 is unreachable.");
        assert_eq!(warning("n3"), None);
    }
}
