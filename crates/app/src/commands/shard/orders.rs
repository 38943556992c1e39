//! Implements `quorate shard grow`, `split`, `balance`, `cancel` and `adopt`. The cluster executes
//! the operation, and continues even if the command is interrupted.

use std::io::Write;

use quorate_api::limits::SHARDS_MAX;
use quorate_api::prefix::Prefix;
use quorate_api::shards::Slots;
use quorate_api::slot::slot;
use quorate_client::http::Server;
use quorate_client::progress;
use quorate_env::mux::Protocol;
use quorate_env::real::Executor;
use serde_json::{Value, json};

use super::changes::{CHANGES, Watch, owner_of, plain, shards_of};
use super::namespaces::Request;
use super::{consequences, items};
use crate::commands::member::MEMBERS;
use crate::commands::prefixes::PrefixArgs;
use crate::confirmation::{Confirmation, show_dry_run};
use crate::failure::Failure;
use crate::flags::table::CommandTable;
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
enum Order {
    Grow { shards: u64, force: bool },
    Split(Slots),
    Namespace { prefixes: Vec<Prefix>, shards: u64, force: bool },
    Balance { dry_run: bool },
    Cancel,
    Adopt,
}

impl Order {
    /// Returns the order as a request that may create or spread a namespace.
    fn request(&self) -> Option<Request<'_>> {
        match self {
            Self::Grow { shards, force } => Some(Request::grow(&[], *shards, *force)),
            Self::Namespace { prefixes, shards, force } => {
                Some(Request::grow(prefixes, *shards, *force))
            }
            // The count matters only if the default namespace is whole, and so has one shard.
            Self::Split(slots) if !slots.is_all() => {
                let body = json!({ "slots": slots.to_string() });
                Some(Request { prefixes: &[], shards: 2, operation: "split", body })
            }
            Self::Split(_) | Self::Balance { .. } | Self::Cancel | Self::Adopt => None,
        }
    }
}

fn order(layers: &Layers) -> Result<Order, Failure> {
    let prefixes = PrefixArgs::of(layers).prefixes()?;
    let force = layers.is_on("force")?;
    Ok(match layers.table.name {
        "shard grow" => {
            let number = |text: &str| settings::number(text, 1..=SHARDS_MAX as u64);
            let shards = layers.require("number", number, "specify the target number of shards")?;
            if prefixes.is_empty() {
                Order::Grow { shards, force }
            } else {
                Order::Namespace { prefixes, shards, force }
            }
        }
        "shard split" => match (layers.parse("slots", str::parse)?, layers.get("key")) {
            (None, None) if !prefixes.is_empty() => Order::Namespace { prefixes, shards: 1, force },
            (Some(slots), None) if prefixes.is_empty() => Order::Split(slots),
            (None, Some(key)) if prefixes.is_empty() => {
                let own = slot(key.text.as_bytes());
                Order::Split(Slots::all().filter(|slot| slot == own))
            }
            _ => {
                return Err(Failure::usage(
                    "specify --prefix or --database, or else exactly one of --slots and --key",
                ));
            }
        },
        "shard balance" => Order::Balance { dry_run: layers.is_on("dry-run")? },
        "shard cancel" => Order::Cancel,
        _ => Order::Adopt,
    })
}

/// Runs the command of `table`.
///
/// # Errors
/// The flags are wrong, the cluster refuses, or the change does not end.
pub(crate) fn run(
    table: &'static CommandTable,
    flags: Layer,
    out: &mut dyn Write,
) -> Result<(), Failure> {
    let layers = tool::layers(table, flags, Protocol::Http)?;
    let (addrs, login) = (tool::addrs(&layers)?, tool::login(&layers)?);
    let (order, waits) = (order(&layers)?, !layers.is_on("no-wait")?);
    let confirmation = Confirmation::of(&layers)?;
    if order == Order::Adopt && confirmation == Confirmation::Unattended {
        return Err(Failure::usage(ADOPTION));
    }
    let (output, executor, env) = (output::chosen(&layers)?, Executor::new()?, tls::env(&layers)?);
    executor.run(async {
        let server = Server::first_of(&env, &addrs, login).await.map_err(Failure::unanswered)?;
        let before = server.ask(&env, CHANGES, &Value::Null).await.map_err(Failure::unanswered)?;
        let mut watch = Watch { env: &env, server: &server, others: addrs.clone() };
        watch.view(MEMBERS).await;
        let mut reviewed = None;
        if let Some(request) = order.request() {
            reviewed = request.review(&watch, &before, &layers).await.map_err(with_force_flag)?;
        }
        if !confirmation.shows_consequences() {
            reviewed.iter().flatten().for_each(|line| progress::say(&plain(line)));
        } else if order != (Order::Balance { dry_run: true }) {
            // The dry run of a balance has its own output, which lists the moves.
            let consequences = match reviewed {
                Some(lines) => lines,
                None => preview(&mut watch, &before, &order).await.map_err(with_force_flag)?,
            };
            if confirmation == Confirmation::DryRun {
                return show_dry_run(&consequences, output, out);
            }
            confirmation.ask(&consequences)?;
        }
        let result = match order {
            Order::Grow { shards, force } => {
                let warnings = consequences::growth_warnings(&watch, &before, shards).await;
                if !confirmation.shows_consequences() {
                    warnings.iter().for_each(|line| progress::say(&plain(line)));
                }
                let warning =
                    (!warnings.is_empty()).then(|| ("warning", warnings.join(" ").into()));
                output::with(grow(watch, &before, (shards, force), waits).await?, warning)
            }
            Order::Namespace { prefixes, shards, force } => {
                let request = Request::grow(&prefixes, shards, force);
                request.execute(watch, waits).await.map_err(with_force_flag)?
            }
            Order::Split(slots) => split(watch, &slots.to_string(), waits).await?,
            Order::Balance { dry_run } => balance(watch, dry_run, waits).await?,
            Order::Cancel => give_up(watch, "POST /v1/cluster/shards/cancel").await?,
            Order::Adopt => give_up(watch, "POST /v1/cluster/shards/adopt?force=true").await?,
        };
        show(&result, output, out)
    })
}

/// The irreversible consequences of `order`, if it has any. Fails if it would be refused.
async fn preview(
    watch: &mut Watch<'_>,
    before: &Value,
    order: &Order,
) -> Result<Vec<String>, Failure> {
    match order {
        Order::Grow { shards, force } => {
            consequences::of_growth(watch, before, (*shards, *force)).await
        }
        Order::Split(slots) => consequences::of_split(watch, before, slots).await,
        Order::Balance { .. } => consequences::of_balance(watch).await,
        Order::Adopt => consequences::of_adoption(before),
        Order::Cancel | Order::Namespace { .. } => Ok(Vec::new()),
    }
}

/// Names the flag in a node's advice to force a split.
fn with_force_flag(failure: Failure) -> Failure {
    match failure {
        Failure::Other(why) => Failure::Other(why.replace("force the split", "give --force")),
        failure => failure,
    }
}

fn show(result: &Value, output: Output, out: &mut dyn Write) -> Result<(), Failure> {
    if output == Output::Json {
        return Ok(writeln!(out, "{result}")?);
    }
    let moves = items(&result["moves"]).map(|it| &it["text"]);
    let lines = moves.chain(items(&result["consequences"])).chain([&result["done"]]);
    Ok(lines.filter_map(Value::as_str).try_for_each(|line| writeln!(out, "{}", plain(line)))?)
}

fn count(changes: &Value) -> u64 {
    items(&changes["slots"]).count() as u64
}

fn has(owner: &str, shards: u64) -> String {
    match shards {
        0 => format!("{owner} has no shards"),
        1 => format!("{owner} has 1 shard"),
        _ => format!("{owner} has {shards} shards"),
    }
}

async fn grow(
    mut watch: Watch<'_>,
    before: &Value,
    (shards, force): (u64, bool),
    waits: bool,
) -> Result<Value, Failure> {
    let body = json!({ "shards": shards, "force": force });
    watch.order("POST /v1/cluster/shards/grow", &body).await.map_err(with_force_flag)?;
    let owner =
        if before["namespaces"].is_null() { "the cluster" } else { "the default namespace" };
    let own = |changes: &Value| shards_of(changes, &[]).len() as u64;
    let mut now = own(before);
    if waits {
        let is_over = |it: &Value| {
            let total = shards + count(it).saturating_sub(own(it));
            let is_given_up = it["wanted_shards"].as_u64() < Some(total);
            it["progress"].is_null() && (own(it) >= shards || is_given_up)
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
    Ok(json!({ "done": done, "shards": now }))
}

async fn split(mut watch: Watch<'_>, slots: &str, waits: bool) -> Result<Value, Failure> {
    watch.order("POST /v1/cluster/shards/split", &json!({ "slots": slots })).await?;
    if !waits {
        return Ok(json!({ "done": format!("the slots {slots} get a shard of their own") }));
    }
    let is_over = |it: &Value| {
        let at = |path| it.pointer(path).and_then(Value::as_str);
        at("/split/slots") != Some(slots) && at("/progress/step") != Some("cleaning")
    };
    let changes = &watch.until(is_over).await?;
    let shard = owner_of(changes, slots).ok_or_else(|| Failure::other(CANCELLED))?;
    Ok(json!({ "done": format!("shard {shard} has the slots {slots}"), "shard": shard }))
}

async fn balance(mut watch: Watch<'_>, dry_run: bool, waits: bool) -> Result<Value, Failure> {
    let line = format!("POST /v1/cluster/shards/balance?dry_run={dry_run}");
    let planned = &watch.order(&line, &Value::Null).await?;
    if waits && !dry_run {
        watch.until(|it| items(&it["moves"]).next().is_none()).await?;
        if let missing @ 1.. = unmade(planned, &watch.view("GET /v1/cluster/shards").await) {
            return Err(Failure::Other(format!(
                "the balance is incomplete: {missing} of the planned replica moves were \
                 cancelled, superseded by a later balance, or dropped because a node had \
                 insufficient capacity or was lost. Run `quorate shard balance` again to create a \
                 new plan"
            )));
        }
    }
    let done = match (items(&planned["moves"]).next(), dry_run, waits) {
        (None, ..) => "no move would spread the shards better",
        (_, true, _) => "Nothing was changed. Without --dry-run, these moves are made",
        (_, _, false) => "the moves are ordered",
        (_, _, true) => "no move is left",
    };
    let result = json!({ "done": done, "moves": planned["moves"] });
    if !dry_run {
        return Ok(result);
    }
    let warnings = Vec::from_iter(consequences::first_balance_warning(&mut watch).await);
    Ok(output::with(result, Some(("consequences", json!(warnings)))))
}

/// How many of the `planned` moves have not brought their shard to its new machine.
fn unmade(planned: &Value, listed: &Value) -> usize {
    let is_unmade = |it: &&Value| {
        let shard = items(&listed["shards"]).find(|shard| shard["shard"] == it["shard"]);
        let lacks = |shard: &Value| items(&shard["placement"]).all(|name| *name != it["to"]);
        !it["to"].is_null() && shard.is_some_and(lacks)
    };
    items(&planned["moves"]).filter(is_unmade).count()
}

async fn give_up(mut watch: Watch<'_>, line: &str) -> Result<Value, Failure> {
    watch.order(line, &Value::Null).await?;
    let changes = &watch.until(|_| true).await?;
    let mut done = vec![format!("it is stopped, and {}", has("the cluster", count(changes)))];
    if let Some(child) = changes.pointer("/split/child") {
        done.push(format!("shard {child} already owns its slots, so that split continues"));
    }
    if items(&changes["moves"]).next().is_some() {
        done.push(
            "moves continue if they are required or their new replica is already a voter"
                .to_owned(),
        );
    }
    Ok(json!({ "done": done.join("; "), "shards": count(changes) }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli;

    fn ordered(args: &str) -> Option<Order> {
        let args = format!("quorate shard {args}");
        let parsed = cli::parse(args.split(' ').map(std::ffi::OsString::from)).unwrap();
        let defaults = Layer::of_defaults(parsed.table);
        order(&Layers::new(parsed.table, vec![parsed.flags, defaults])).ok()
    }

    #[test]
    fn a_balance_knows_the_moves_that_were_not_made() {
        let to = |name| json!({ "shard": 1, "to": name });
        let planned = json!({ "moves": [to(Some("a")), to(Some("b")), to(None)] });
        let listed = |names| json!({ "shards": [{ "shard": 1, "placement": names }] });
        assert_eq!([["a", "b"], ["a", "c"]].map(|names| unmade(&planned, &listed(names))), [0, 1]);
    }

    #[test]
    fn commands_become_orders_and_wrong_ones_none() {
        let split = |slots: &str| Some(Order::Split(slots.parse().unwrap()));
        assert_eq!(ordered("grow 8 --force"), Some(Order::Grow { shards: 8, force: true }));
        assert_eq!(ordered("split --slots 9,1-3"), split("1-3,9"));
        assert_eq!(ordered("split --key bull:{foo}:wait"), split("12182"));
        assert_eq!(ordered("adopt --yes"), Some(Order::Adopt));
        let prefixes = vec![Prefix::new(3, "").unwrap()];
        let namespace = Order::Namespace { prefixes, shards: 1, force: false };
        assert_eq!(ordered("split --database 3"), Some(namespace));
        assert_eq!(ordered("split --slots 1 --prefix a"), None);
        for wrong in ["grow 0", "grow 129", "split", "split --slots 1 --key a"] {
            assert_eq!(ordered(wrong), None, "{wrong}");
        }
    }
}
