//! Reviews an operation that creates or spreads a namespace, and executes `quorate shard split` and
//! `grow` with `--prefix` or `--database`.

use quorate_api::prefix::Prefix;
use serde_json::{Value, json};

use super::changes::{Watch, plain, shard_map, shards_of};
use super::consequences::{CHECKS_PASSED, EVICTS, NEVER_MERGED, NO_OLD_MEMBERS};
use super::traffic::{self, Change};
use crate::commands::prefixes::to_json;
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
    /// The last segment of the HTTP path.
    pub(super) operation: &'static str,
    pub(super) body: Value,
}

impl<'a> Request<'a> {
    pub(super) fn grow(prefixes: &'a [Prefix], shards: u64, force: bool) -> Self {
        let named = (!prefixes.is_empty()).then(|| ("prefixes", to_json(prefixes)));
        let body = crate::output::with(json!({ "shards": shards, "force": force }), named);
        Self { prefixes, shards, operation: "grow", body }
    }

    fn subject(&self) -> String {
        match self.prefixes {
            [] => "database 0 in the default namespace".to_owned(),
            prefixes => Prefix::describe_all(prefixes),
        }
    }

    async fn send(&self, watch: &Watch<'_>, query: &str) -> Result<(), Failure> {
        let line = format!("POST /v1/cluster/shards/{}{query}", self.operation);
        let answer = watch.send(&line, &self.body).await?;
        // The request is valid, so only an older version rejects its form.
        if answer.status == 400 {
            return Err(Failure::other(
                "the node's version does not support namespaces: upgrade all members first",
            ));
        }
        answer.success().map(drop).map_err(Failure::Other)
    }

    /// Runs the cluster's checks, watches the traffic if the rules for any key would change, and
    /// returns the consequences. Returns `None` for a default namespace that is not whole.
    pub(super) async fn review(
        &self,
        watch: &Watch<'_>,
        before: &Value,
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
        self.send(watch, "?dry_run=true").await?;
        let is_running = !prefixes.is_empty() && before["wanted_prefixes"] == to_json(prefixes);
        if is_running || shards_of(before, prefixes).len() as u64 >= shards {
            return Ok(Some(Vec::new()));
        }
        let spreads = shards > 1 && !is_spread;
        let mut lines = vec![match shards {
            1 => format!("The keys of {} move to a new shard.", self.subject()),
            _ => format!("The keys of {} are spread over {shards} shards.", self.subject()),
        }];
        let notes = [
            Some(NEVER_MERGED),
            namespace.is_none().then_some(SEPARATED),
            spreads.then_some(SPREAD),
            (map.count() == 0).then_some(NO_OLD_MEMBERS),
            Some(EVICTS),
            Some(CHECKS_PASSED),
        ];
        lines.extend(notes.into_iter().flatten().map(str::to_owned));
        if namespace.is_none() || spreads {
            let change = Change { prefixes, spreads };
            let found = traffic::check(watch.env, watch.server, change, duration).await;
            lines.extend(judge(found, layers.is_on("force")?)?);
        }
        Ok(Some(lines))
    }

    /// Starts the operation, and returns the command's result.
    pub(super) async fn execute(
        &self,
        mut watch: Watch<'_>,
        waits: bool,
    ) -> Result<Value, Failure> {
        self.send(&watch, "").await?;
        let subject = self.subject();
        if !waits {
            return Ok(json!({ "done": format!("the split of {subject} is recorded") }));
        }
        let wanted = to_json(self.prefixes);
        let is_over = |it: &Value| it["wanted_prefixes"] != wanted && it["progress"].is_null();
        let shards = shards_of(&watch.until(is_over).await?, self.prefixes);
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
        Ok(json!({ "done": done, "shard": shards.first(), "shards": count }))
    }
}

/// Returns the warnings of the traffic check, or refuses the operation unless it is forced.
fn judge(found: Result<traffic::Findings, Failure>, force: bool) -> Result<Vec<String>, Failure> {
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
            Vec::from_iter(found.broken.iter().map(|line| plain(line))).join("\n  ")
        )));
    }
    let broken = found.broken.iter().map(|line| format!("This request will fail: {line}"));
    Ok(broken.chain(found.warnings).collect())
}
