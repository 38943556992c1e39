//! Checks that the cluster can reach a new target number of shards, before the target is stored.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_api::namespace::{NAMESPACES_FORMAT, NamespaceId, Namespaces};
use quorate_api::shards::ShardId;
use quorate_api::{AdminReply, AdminRequest, Error};
use quorate_env::Env;
use quorate_node::Node;
use quorate_node::shards::Layout;

use super::capacity::{CapacityModel, DESPITE_EVICTION, evicts_listed_keys};
use super::{IMPORTING, SWITCHING, is_importing, target};
use crate::machine::overview::ClusterOverview;
use crate::machine::requests::{ShardRequest, codec};
use crate::machine::{ShardHost, run_on};

/// The context in which this node validates a request to add shards.
pub(super) struct Validator<'a> {
    pub(super) env: &'a Env,
    pub(super) root: &'a Node,
    /// `None` until the root group has a shard layout.
    pub(super) machine: Option<&'a ShardHost>,
    /// Skip the checks that an operator may override.
    pub(super) is_forced: bool,
}

fn unexpected(reply: &AdminReply) -> Error {
    Error::not_applied(format!("unexpected response from the leader: {reply:?}"))
}

impl Validator<'_> {
    /// Returns the reason why the cluster cannot reach the target of `next`, if there is a reason.
    pub(super) async fn refusal(
        &self,
        overview: &ClusterOverview,
        next: &Layout,
    ) -> Result<Option<String>, Error> {
        if next.wanted_shards <= overview.layout.wanted_shards {
            return Ok(None);
        }
        if overview.layout.is_slots_only() && !next.is_slots_only() {
            if let Some(why) = self.root.lack_of_namespaces() {
                return Ok(Some(why));
            }
            self.check_shard_formats(overview).await?;
        }
        if let Some(why) = self.index_conflict(overview, target::final_namespaces(next)).await? {
            return Ok(Some(why));
        }
        let is_first = next.map.count() == 0 && !super::is_splitting(next);
        let mut overview = overview.clone();
        if is_first {
            match self.root.check_first_split(true).await? {
                // Nodes send no periodic resource reports before the cluster has shards, so use the
                // resource usage in the leader's reply.
                AdminReply::Layout(found) => {
                    let loads = found.loads.into_iter().map(|load| (load.name.clone(), load));
                    Arc::make_mut(&mut overview.table).loads = loads.collect();
                }
                AdminReply::Refused(why) => return Ok(Some(why)),
                other => return Err(unexpected(&other)),
            }
        }
        if let Some(why) = self.shortfall(CapacityModel::of(&overview), next).await {
            return Ok(Some(why));
        }
        let mut eviction = self.shortfall(CapacityModel::without_eviction(&overview), next).await;
        if eviction.is_some() && evicts_listed_keys(&overview) {
            // The keys listed with `quorate cache add` may be evicted, but all other keys must fit.
            let kept = self.kept_bytes(&overview).await?;
            if let Some(why) =
                self.shortfall(CapacityModel::with_sizes(&overview, &kept), next).await
            {
                return Ok(Some(format!("{DESPITE_EVICTION}, {why}")));
            }
            eviction = None;
        }
        if self.is_forced {
            return Ok(None);
        }
        // `--force` overrides all of the following checks at once, so report every failed check to
        // the operator, not only the first.
        let mut warnings = Vec::new();
        if is_first
            && next.wanted_prefixes.is_empty()
            && let AdminReply::Refused(why) = self.root.check_first_split(false).await?
        {
            warnings.push(why);
        }
        if let Some(why) = eviction {
            warnings
                .push(format!("{why}. Or force the split, which evicts up to half of the keys"));
        }
        if is_importing(self.root).await? {
            warnings.push(format!("{IMPORTING}. Or force the split, and run the import again"));
        }
        Ok((!warnings.is_empty()).then(|| warnings.join(". Also, ")))
    }

    /// Returns the reason why the split by slots that `next` plans must not start, if there is one.
    pub(super) async fn slot_split_refusal(
        &self,
        overview: &ClusterOverview,
        next: &Layout,
    ) -> Result<Option<String>, Error> {
        let (None, Some(plan)) = (&overview.layout.split, &next.split) else { return Ok(None) };
        if is_importing(self.root).await? {
            return Ok(Some(IMPORTING.to_owned()));
        }
        let spread = next.map.namespaces().with_spread(NamespaceId::DEFAULT);
        if let Some(why) = self.index_conflict(overview, spread).await? {
            return Ok(Some(why));
        }
        let shortfall = |capacity: CapacityModel| capacity.machines_for_child(plan.parent).err();
        let Some(why) = shortfall(CapacityModel::without_eviction(overview)) else {
            return Ok(None);
        };
        if !evicts_listed_keys(overview) {
            // Without an evicting policy, accept the split, which then waits for space. With such a
            // policy, refuse the split, because arbitrary keys would be evicted to make room for
            // it.
            let advice = "Or list the keys that may be evicted, with `quorate cache add`";
            return Ok(overview.root.eviction.policy.evicts().then(|| format!("{why}. {advice}")));
        }
        let kept = self.kept_bytes(overview).await?;
        let why = shortfall(CapacityModel::with_sizes(overview, &kept));
        Ok(why.map(|why| format!("{DESPITE_EVICTION}, {why}")))
    }

    /// Returns an error message if changing to the namespaces `next` would divide a search index.
    async fn index_conflict(
        &self,
        overview: &ClusterOverview,
        next: Namespaces,
    ) -> Result<Option<String>, Error> {
        let current = overview.layout.map.namespaces();
        for owner in overview.layout.map.owners() {
            let own = owner.namespace;
            let is_divided = next.is_spread(own) || next.overlapping(current, own).len() > 1;
            // In a namespace that is already spread over several shards, each index lies within one
            // hash slot, so no split can divide it.
            if is_divided && !current.is_spread(own) {
                let request = ShardRequest::IndexConflict(next.clone());
                let why = self.machine()?.request_first_piece(owner.shard, request).await?;
                if !why.is_empty() {
                    return Ok(Some(String::from_utf8_lossy(&why).into_owned()));
                }
            }
        }
        Ok(self.root.index_conflict(&next))
    }

    fn machine(&self) -> Result<&ShardHost, Error> {
        self.machine.ok_or_else(|| Error::not_applied(SWITCHING))
    }

    /// Checks that every shard uses a cluster format that supports namespaces. A shard upgrades its
    /// format after the root group, and admits older versions until then. Routers send
    /// namespace-aware requests as soon as a split is planned, so no shard may lag behind.
    async fn check_shard_formats(&self, overview: &ClusterOverview) -> Result<(), Error> {
        for shard in overview.shards() {
            match self.machine()?.ask_shard(shard, AdminRequest::ClusterStatus).await? {
                AdminReply::Status(status) if status.format >= NAMESPACES_FORMAT => {}
                AdminReply::Status(status) => {
                    return Err(Error::not_applied(format!(
                        "namespaces require cluster format {NAMESPACES_FORMAT}, but shard {shard} \
                         still uses format {}: upgrade and start all of its members, and retry",
                        status.format
                    )));
                }
                other => return Err(unexpected(&other)),
            }
        }
        Ok(())
    }

    async fn shortfall(&self, mut capacity: CapacityModel, next: &Layout) -> Option<String> {
        let next = next.clone();
        let lane = self.env.tasks.lane("placement");
        run_on(&*lane, move || capacity.check_growth(&next).err()).await
    }

    /// Estimates the size of the keys that eviction must keep, in each group that has Redis keys.
    async fn kept_bytes(
        &self,
        overview: &ClusterOverview,
    ) -> Result<BTreeMap<ShardId, u64>, Error> {
        let mut sizes = BTreeMap::new();
        for shard in overview.shards() {
            let piece = self.machine()?.request_first_piece(shard, ShardRequest::KeptBytes).await?;
            sizes.insert(shard, codec::decode_size(piece)?);
        }
        if sizes.is_empty() {
            sizes.insert(ShardId::ROOT, self.root.kept_bytes().await?);
        }
        Ok(sizes)
    }
}
