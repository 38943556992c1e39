//! Implements `quorate shard grow`, `split`, `balance`, `cancel` and `adopt`. The cluster executes
//! the operation, and continues even if the command is interrupted.

use std::io::Write;

use quorate_api::limits::SHARDS_MAX;
use quorate_api::prefix::Prefix;
use quorate_api::shards::Slots;
use quorate_api::slot::slot;
use quorate_client::http::operations::{self, GrowRequest};
use quorate_client::http::{EmptyResponse, NodeEndpoint, Operation};
use quorate_client::progress;
use quorate_cluster::documents::changes::{Changes, Move};
use quorate_cluster::documents::shards::Shard;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::{Value, json};

use super::changes::{Poller, plain};
use super::consequences;
use super::namespaces::Request;
use crate::commands::prefixes::PrefixArgs;
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::CommandSpec;
use crate::output::{self, Output};
use crate::settings::layers::{Layer, Layers};
use crate::settings::{self, tls, tool};

const ADOPTION: &str = "this command abandons the split in progress and returns its slots to \
                        their previous owner. All writes that the new shard has accepted are \
                        lost. Pass --yes only if a majority of the new shard's nodes is \
                        permanently lost, and never start those nodes again";

const CANCELLED: &str = "the split was cancelled, either by an operator or because a \
                         participating node failed or had to leave";

#[derive(Clone, Debug, PartialEq, Eq)]
enum LayoutChange {
    Grow { shards: u64, force: bool },
    Split(Slots),
    Namespace { prefixes: Vec<Prefix>, shards: u64, force: bool },
    Balance { dry_run: bool },
    Cancel,
    Adopt,
}

impl LayoutChange {
    /// Returns the operation as a request that may create or spread a namespace.
    fn request(&self) -> Option<Request<'_>> {
        match self {
            Self::Grow { shards, force } => Some(Request::grow(&[], *shards, *force)),
            Self::Namespace { prefixes, shards, force } => {
                Some(Request::grow(prefixes, *shards, *force))
            }
            // `shards: 2` matters only if the default namespace is not yet divided by hash slots,
            // and therefore has one shard.
            Self::Split(slots) if !slots.is_all() => {
                Some(Request { prefixes: &[], shards: 2, growth: GrowRequest::Slots(slots) })
            }
            Self::Split(_) | Self::Balance { .. } | Self::Cancel | Self::Adopt => None,
        }
    }
}

fn order(layers: &Layers) -> Result<LayoutChange, Failure> {
    let prefixes = PrefixArgs::of(layers).prefixes()?;
    let force = layers.is_on("force")?;
    Ok(match layers.table.name {
        "shard grow" => {
            let number = |text: &str| settings::number(text, 1..=SHARDS_MAX as u64);
            let shards = layers.require("number", number, "specify the target number of shards")?;
            if prefixes.is_empty() {
                LayoutChange::Grow { shards, force }
            } else {
                LayoutChange::Namespace { prefixes, shards, force }
            }
        }
        "shard split" => match (layers.parse("slots", str::parse)?, layers.get("key")) {
            (None, None) if !prefixes.is_empty() => {
                LayoutChange::Namespace { prefixes, shards: 1, force }
            }
            (Some(slots), None) if prefixes.is_empty() => LayoutChange::Split(slots),
            (None, Some(key)) if prefixes.is_empty() => {
                let own = slot(key.text.as_bytes());
                LayoutChange::Split(Slots::all().filter(|slot| slot == own))
            }
            _ => {
                return Err(Failure::usage(
                    "specify --prefix or --database, or else exactly one of --slots and --key",
                ));
            }
        },
        "shard balance" => LayoutChange::Balance { dry_run: layers.is_on("dry-run")? },
        "shard cancel" => LayoutChange::Cancel,
        _ => LayoutChange::Adopt,
    })
}

/// Runs the command of `table`.
///
/// # Errors
/// The flags are invalid, the cluster rejects the operation, or the operation does not finish.
pub(crate) fn run(
    table: &'static CommandSpec,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let (order, waits) = (order(&layers)?, !layers.is_on("no-wait")?);
    let confirmation = Confirmation::of(&layers)?;
    if order == LayoutChange::Adopt && confirmation == Confirmation::Unattended {
        return Err(Failure::usage(ADOPTION));
    }
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    executor.run(async {
        let server =
            NodeEndpoint::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        let before = server.call(&env, &operations::changes()).await?.document;
        let mut watch = Poller { env: &env, server: &server, others: addrs.clone() };
        watch.members().await;
        let mut reviewed = None;
        if let Some(request) = order.request() {
            reviewed = request.review(&watch, &before, &layers).await.map_err(with_force_flag)?;
        }
        if !confirmation.shows_consequences() {
            reviewed.iter().flatten().for_each(|line| progress::say(&plain(line)));
        } else if order != (LayoutChange::Balance { dry_run: true }) {
            // The dry run of a balance has its own output, which lists the moves.
            let consequences = match reviewed {
                Some(lines) => lines,
                None => preview(&watch, &before, &order).await.map_err(with_force_flag)?,
            };
            if confirmation == Confirmation::DryRun {
                return show_dry_run(&consequences, output, out);
            }
            confirmation.ask(&consequences)?;
        }
        let result = match order {
            LayoutChange::Grow { shards, force } => {
                let warnings = consequences::growth_warnings(&watch, &before, shards).await;
                if !confirmation.shows_consequences() {
                    warnings.iter().for_each(|line| progress::say(&plain(line)));
                }
                let warning =
                    (!warnings.is_empty()).then(|| ("warning", warnings.join(" ").into()));
                let outcome = grow(watch, &before, (shards, force), waits).await?;
                Outcome { fields: output::with(outcome.fields, warning), ..outcome }
            }
            LayoutChange::Namespace { prefixes, shards, force } => {
                let request = Request::grow(&prefixes, shards, force);
                request.execute(watch, waits).await.map_err(with_force_flag)?
            }
            LayoutChange::Split(slots) => split(watch, &slots, waits).await?,
            LayoutChange::Balance { dry_run } => balance(watch, dry_run, waits).await?,
            LayoutChange::Cancel => give_up(watch, &operations::cancel_changes()).await?,
            LayoutChange::Adopt => give_up(watch, &operations::adopt_split()).await?,
        };
        result.show(output, out)
    })
}

/// Returns the irreversible consequences of `order`. Fails if the cluster would reject it.
async fn preview(
    watch: &Poller<'_>,
    before: &Changes,
    order: &LayoutChange,
) -> Result<Vec<String>, Failure> {
    match order {
        LayoutChange::Grow { shards, force } => {
            consequences::of_growth(watch, before, (*shards, *force)).await
        }
        LayoutChange::Split(slots) => consequences::of_split(watch, before, slots).await,
        LayoutChange::Balance { .. } => consequences::of_balance(watch).await,
        LayoutChange::Adopt => consequences::of_adoption(before),
        LayoutChange::Cancel | LayoutChange::Namespace { .. } => Ok(Vec::new()),
    }
}

/// Replaces a node's advice to "force the split" with advice that names the flag `--force`.
fn with_force_flag(failure: Failure) -> Failure {
    match failure {
        Failure::Other(why) => Failure::Other(why.replace("force the split", "give --force")),
        failure => failure,
    }
}

/// What a command prints when it has finished.
#[derive(Debug)]
pub(super) struct Outcome {
    /// Lines that precede `done` in the text output.
    details: Vec<String>,
    done: String,
    /// The JSON output, apart from `done`.
    fields: Value,
}

impl Outcome {
    pub(super) fn new(done: String, fields: Value) -> Self {
        Self { details: Vec::new(), done, fields }
    }

    fn show(self, output: Output, out: &mut dyn Write) -> Result<(), Failure> {
        if output == Output::Json {
            let result = output::with(self.fields, Some(("done", self.done.into())));
            return Ok(writeln!(out, "{result}")?);
        }
        let mut lines = self.details.iter().chain([&self.done]);
        Ok(lines.try_for_each(|line| writeln!(out, "{}", plain(line)))?)
    }
}

fn has(owner: &str, shards: u64) -> String {
    match shards {
        0 => format!("{owner} has no shards"),
        1 => format!("{owner} has 1 shard"),
        _ => format!("{owner} has {shards} shards"),
    }
}

async fn grow(
    mut watch: Poller<'_>,
    before: &Changes,
    (shards, force): (u64, bool),
    waits: bool,
) -> Result<Outcome, Failure> {
    let growth = GrowRequest::Namespace { prefixes: &[], shards, force };
    watch.send(&growth.start()).await.map_err(|error| with_force_flag(error.into()))?;
    let owner = if before.namespaces.is_none() { "the cluster" } else { "the default namespace" };
    let own = |changes: &Changes| changes.shards_of(&[]).len() as u64;
    let mut now = own(before);
    if waits {
        let is_over = |it: &Changes| {
            let total = shards + it.shard_count().saturating_sub(own(it));
            let is_given_up = it.wanted_shards < total;
            it.progress.is_none() && (own(it) >= shards || is_given_up)
        };
        now = own(&watch.until(is_over).await?);
        if now < shards {
            return Err(Failure::Other(format!(
                "an operator cancelled the operation or requested fewer shards; {}",
                has(owner, now)
            )));
        }
    }
    let done = if now < shards {
        format!("{}, and grows to {shards}", has(owner, now))
    } else {
        has(owner, now)
    };
    Ok(Outcome::new(done, json!({ "shards": now })))
}

async fn split(mut watch: Poller<'_>, slots: &Slots, waits: bool) -> Result<Outcome, Failure> {
    watch.send(&GrowRequest::Slots(slots).start()).await?;
    let slots = slots.to_string();
    if !waits {
        return Ok(Outcome::new(format!("the slots {slots} get a shard of their own"), json!({})));
    }
    let is_over = |it: &Changes| {
        it.split.as_ref().is_none_or(|split| split.slots != slots)
            && it.progress.as_ref().is_none_or(|progress| progress.step != "cleaning")
    };
    let changes = watch.until(is_over).await?;
    let shard = changes.owner_of(&slots).ok_or_else(|| Failure::other(CANCELLED))?;
    Ok(Outcome::new(format!("shard {shard} has the slots {slots}"), json!({ "shard": shard })))
}

async fn balance(mut watch: Poller<'_>, dry_run: bool, waits: bool) -> Result<Outcome, Failure> {
    let planned = watch.send(&operations::balance(dry_run)).await?;
    let moves = &planned.document.moves;
    if waits && !dry_run {
        watch.until(|it| it.moves.is_empty()).await?;
        let shards = match watch.send(&operations::shards()).await {
            // Balancing does not require the permission to list the shards.
            Err(error) if error.has_status(403) => Vec::new(),
            listed => listed?.document.shards,
        };
        if let missing @ 1.. = unmade(moves, &shards) {
            return Err(Failure::Other(format!(
                "the balance is incomplete: {missing} of the planned replica moves were \
                 cancelled, superseded by a later balance, or dropped because a node had \
                 insufficient capacity or was lost. Run `quorate shard balance` again to create a \
                 new plan"
            )));
        }
    }
    let done = match (moves.first(), dry_run, waits) {
        (None, ..) => "no move would spread the shards better",
        (_, true, _) => "Nothing was changed. Without --dry-run, these moves are made",
        (_, _, false) => "the moves are ordered",
        (_, _, true) => "no move is left",
    };
    let mut details = Vec::from_iter(moves.iter().map(|it| it.text.clone()));
    let mut fields = planned.json;
    if dry_run {
        let warning = consequences::first_balance_warning(&watch).await;
        details.extend(warning.map(str::to_owned));
        fields = output::with(fields, Some(("consequences", json!(warning.as_slice()))));
    }
    Ok(Outcome { details, done: done.to_owned(), fields })
}

/// Counts the `planned` moves that have not brought their shard to its new node.
fn unmade(planned: &[Move], shards: &[Shard]) -> usize {
    let is_unmade = |planned: &&Move| {
        let Some(to) = &planned.to else { return false };
        let shard = shards.iter().find(|shard| shard.shard == planned.shard);
        shard.is_some_and(|shard| shard.placement.iter().flatten().all(|name| name != to))
    };
    planned.iter().filter(is_unmade).count()
}

async fn give_up(
    mut watch: Poller<'_>,
    operation: &Operation<EmptyResponse>,
) -> Result<Outcome, Failure> {
    watch.send(operation).await?;
    let changes = watch.until(|_| true).await?;
    let count = changes.shard_count();
    let mut done = vec![format!("it is stopped, and {}", has("the cluster", count))];
    if let Some(split) = &changes.split {
        done.push(format!("shard {} already owns its slots, so that split continues", split.child));
    }
    if !changes.moves.is_empty() {
        done.push(
            "moves continue if they are required or their new replica is already a voter"
                .to_owned(),
        );
    }
    Ok(Outcome::new(done.join("; "), json!({ "shards": count })))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli;

    fn ordered(args: &str) -> Option<LayoutChange> {
        let args = format!("quorate shard {args}");
        let parsed = cli::parse(args.split(' ').map(std::ffi::OsString::from)).unwrap();
        let defaults = Layer::of_defaults(parsed.table);
        order(&Layers::new(parsed.table, vec![parsed.flags, defaults])).ok()
    }

    #[test]
    fn shard_balance_counts_the_planned_moves_that_did_not_complete() {
        let to = |name: Option<&str>| Move { to: name.map(str::to_owned), ..Move::default() };
        let planned = [Some("a"), Some("b"), None].map(to);
        let listed = |names: [&str; 2]| {
            [Shard { placement: Some(names.map(str::to_owned).into()), ..Shard::default() }]
        };
        assert_eq!([["a", "b"], ["a", "c"]].map(|names| unmade(&planned, &listed(names))), [0, 1]);
    }

    #[test]
    fn shard_grow_split_and_adopt_arguments_are_parsed_into_layout_changes_or_rejected() {
        let split = |slots: &str| Some(LayoutChange::Split(slots.parse().unwrap()));
        assert_eq!(ordered("grow 8 --force"), Some(LayoutChange::Grow { shards: 8, force: true }));
        assert_eq!(ordered("split --slots 9,1-3"), split("1-3,9"));
        assert_eq!(ordered("split --key bull:{foo}:wait"), split("12182"));
        assert_eq!(ordered("adopt --yes"), Some(LayoutChange::Adopt));
        let prefixes = vec![Prefix::new(3, "").unwrap()];
        let namespace = LayoutChange::Namespace { prefixes, shards: 1, force: false };
        assert_eq!(ordered("split --database 3"), Some(namespace));
        assert_eq!(ordered("split --slots 1 --prefix a"), None);
        for wrong in ["grow 0", "grow 129", "split", "split --slots 1 --key a"] {
            assert_eq!(ordered(wrong), None, "{wrong}");
        }
    }
}
