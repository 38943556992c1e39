//! Reviews an operation that creates or spreads a namespace, and executes `quorate shard split` and
//! `grow` with `--prefix` or `--database`.

use quorate_api::prefix::Prefix;
use quorate_client::http::operations::{self, GrowRequest};
use quorate_cluster::NEVER_MERGED;
use quorate_cluster::documents::changes::Changes;
use quorate_cluster::documents::plan::Plan;
use quorate_cluster::plan::NamespaceChange;
use serde_json::json;

use super::changes::{Poller, plain, shard_map};
use super::consequences::{CHECKS_PASSED, EVICTS, NO_EMBEDDED_MEMBERS};
use super::orders::Outcome;
use super::traffic;
use crate::commands::prefixes::preview;
use crate::failure::Failure;
use crate::settings::layers::Layers;

const SEPARATED: &str = "A transaction or script that combines these keys with other keys fails \
    with CROSSSLOT, and pipelines keep no order between the two sides.";
const SPREAD: &str = "The rules of Redis Cluster then apply to these keys: transactions, scripts \
    and most commands fail with CROSSSLOT if their keys are in several slots, and pipelines keep \
    their order only within a slot.";

/// A request for more shards in one namespace.
#[derive(Debug)]
pub(super) struct Request<'a> {
    /// Empty for the default namespace.
    pub(super) prefixes: &'a [Prefix],
    /// The number of shards that the namespace will have.
    pub(super) shards: u64,
    pub(super) growth: GrowRequest<'a>,
}

impl<'a> Request<'a> {
    pub(super) fn grow(prefixes: &'a [Prefix], shards: u64, force: bool) -> Self {
        Self { prefixes, shards, growth: GrowRequest::Namespace { prefixes, shards, force } }
    }

    fn subject(&self) -> String {
        match self.prefixes {
            [] => "database 0 in the default namespace".to_owned(),
            prefixes => Prefix::describe_all(prefixes),
        }
    }

    /// Runs the cluster's checks, monitors the traffic if the rules for any key would change, and
    /// returns the consequences. Returns `None` for a default namespace that is already spread by
    /// slot.
    pub(super) async fn review(
        &self,
        watch: &Poller<'_>,
        before: &Changes,
        layers: &Layers,
    ) -> Result<Option<Vec<String>>, Failure> {
        let Self { prefixes, shards, .. } = *self;
        let map = shard_map(before)?;
        let namespace = map.namespaces().find(prefixes);
        let is_spread = namespace.is_some_and(|found| map.namespaces().is_spread(found));
        if prefixes.is_empty() && is_spread {
            return Ok(None);
        }
        let duration = traffic::duration(layers)?;
        let (cluster, force) = (watch.cluster(), layers.is_on("force")?);
        // Order matters: reject glob patterns first. The cluster's checks would treat a pattern as
        // a literal prefix, and give misleading advice.
        if !force {
            preview::reject_patterns(&cluster, prefixes).await?;
        }
        watch.send(&self.growth.dry_run()).await?;
        let is_running = !prefixes.is_empty() && before.is_splitting(prefixes);
        if is_running || before.shards_of(prefixes).len() as u64 >= shards {
            return Ok(Some(Vec::new()));
        }
        let spreads = shards > 1 && !is_spread;
        let mut lines = vec![match shards {
            1 => format!("The keys of {} move to a new shard.", self.subject()),
            _ => format!("The keys of {} are spread over {shards} shards.", self.subject()),
        }];
        lines.extend(preview::describe(&cluster, prefixes).await);
        let notes = [
            Some(NEVER_MERGED),
            namespace.is_none().then_some(SEPARATED),
            spreads.then_some(SPREAD),
            (map.count() == 0).then_some(NO_EMBEDDED_MEMBERS),
            Some(EVICTS),
            Some(CHECKS_PASSED),
        ];
        lines.extend(notes.into_iter().flatten().map(str::to_owned));
        if namespace.is_none() || spreads {
            let check = operations::check_split(duration, NamespaceChange { prefixes, spreads });
            let found = traffic::watch(watch.env, watch.server, &check, duration).await;
            lines.extend(judge(found.map(|response| response.document), force)?);
        }
        Ok(Some(lines))
    }

    /// Starts the operation, and returns the command's result.
    pub(super) async fn execute(
        &self,
        mut watch: Poller<'_>,
        waits: bool,
    ) -> Result<Outcome, Failure> {
        watch.send(&self.growth.start()).await?;
        let subject = self.subject();
        if !waits {
            return Ok(Outcome::new(format!("the split of {subject} is recorded"), json!({})));
        }
        let is_over = |it: &Changes| !it.is_splitting(self.prefixes) && it.progress.is_none();
        let shards = watch.until(is_over).await?.shards_of(self.prefixes);
        let count = shards.len() as u64;
        if count < self.shards {
            return Err(Failure::Other(format!(
                "an operator cancelled the operation after {count} of {} shards for {subject}",
                self.shards
            )));
        }
        let done = match shards.as_slice() {
            [shard] => format!("shard {shard} has the keys of {subject}"),
            _ => format!("{count} shards have the keys of {subject}"),
        };
        Ok(Outcome::new(done, json!({ "shard": shards.first(), "shards": count })))
    }
}

/// Returns the warnings of the traffic check, or refuses the operation unless it is forced.
fn judge(found: Result<Plan, Failure>, force: bool) -> Result<Vec<String>, Failure> {
    let found = match found {
        Err(Failure::Other(why)) if force => {
            return Ok(vec![format!("The traffic was not checked: {why}")]);
        }
        found => found?,
    };
    if !(force || found.broken.is_empty()) {
        return Err(Failure::Other(format!(
            "the split would break these requests, so nothing was changed:\n  {}\nRun `quorate \
             shard plan` to find splits that keep these keys together, or pass --force",
            Vec::from_iter(found.broken.iter().map(|request| plain(&request.text))).join("\n  ")
        )));
    }
    let broken = found.broken.iter().map(|it| format!("This request will fail: {}", it.text));
    Ok(broken.chain(found.warnings).collect())
}
