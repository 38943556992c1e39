//! Tests that errors and alarms advise the library's methods instead of the binary's commands.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::blocking::run;
use quorate::env::real::env;
use quorate::{AlarmKind, Builder, Engine, Error, Network, Server, ServerConfig, recover};

use crate::Outcome;

/// The crates whose messages can reach an application.
const CRATES: [&str; 9] =
    ["api", "consensus", "embed", "engine", "keyspace", "node", "offline", "replica", "tls"];

/// Returns `message` as an application receives it from a node.
fn received(message: &str) -> String {
    match Error::from(quorate::api::Error::not_applied(message.to_owned())) {
        Error::NotApplied { reason, .. } => reason.into_owned(),
        other => panic!("{other}"),
    }
}

fn advises_the_binary(text: &str) -> bool {
    let is_command = |rest: &str| rest.starts_with(|first: char| first.is_ascii_lowercase());
    text.split("quorate ").skip(1).any(is_command) || text.contains("redis-cli")
}

fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crates").join(path)
}

/// Collects the lines below `path` that contain string literals, without tests and comments. A
/// literal that is continued with a backslash becomes one line.
fn literals(path: &Path, found: &mut Vec<String>) {
    // `command` describes the Redis commands to Redis clients, and `advice` is the translation.
    if ["tests", "command", "advice"].iter().any(|name| path.file_stem().unwrap() == *name) {
        return;
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().for_each(|it| literals(&it.unwrap().path(), found));
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let code = Vec::from_iter(code.lines().map(str::trim_start)).join("\n").replace("\\\n", "");
    let lines = code.lines().filter(|line| !line.starts_with("//"));
    // Byte strings and the labels of derived keys are not messages.
    let lines = lines.filter(|line| !line.contains("b\"quorate") && !line.contains("keys_for("));
    found.extend(lines.filter_map(|it| Some(it.split_once('"')?.1.rsplit_once('"')?.0.to_owned())));
}

#[test]
fn no_error_message_tells_a_library_user_to_run_a_cli_command() {
    let mut messages = Vec::new();
    for name in CRATES {
        literals(&source(name).join("src"), &mut messages);
    }
    messages.retain(|message| advises_the_binary(message));
    assert!(messages.len() > 30, "the search has missed messages: {messages:#?}");
    // The library cannot create shards or namespaces, run an import, or change the cache list.
    let exempt = ["shard", "namespace", "wait for `quorate import`", "`quorate cache remove"];
    // Skip this part of a message, because another literal adds the backticks around it.
    messages.retain(|message| message != "quorate member replace {name} {addr}");
    let mut left = Vec::from_iter(messages.iter().map(|message| received(message)));
    left.retain(|text| advises_the_binary(text) && !exempt.iter().any(|it| text.contains(it)));
    assert!(
        left.is_empty(),
        "enclose each command in backticks, and add its equivalent to crates/embed/src/advice.rs \
         or move it out of the first clause: {left:#?}"
    );
}

#[test]
fn every_advised_method_exists() -> Outcome {
    let mut code = String::new();
    for file in ["backup", "builder", "channels", "members", "store", "transaction"] {
        code += &fs::read_to_string(source(&format!("embed/src/{file}.rs")))?;
    }
    code += &fs::read_to_string(source("offline/src/recover.rs"))?;
    let advice = fs::read_to_string(source("embed/src/advice.rs"))?;
    let owners = ["Store::", "Builder::", "recover::"];
    for name in advice.split('`').filter_map(|it| owners.iter().find_map(|by| it.strip_prefix(by)))
    {
        let forms = [format!(" fn {name}("), format!(" fn {name}<")];
        assert!(forms.iter().any(|form| code.contains(form)), "{name}");
    }
    Ok(())
}

#[test]
fn cli_commands_in_error_messages_are_replaced_by_library_methods_or_removed() {
    for (sent, expected) in [
        ("ä; run `quorate member remove n3`", "ä; use `Store::remove_member` for n3"),
        ("run: `quorate config set max-memory 5MiB`", "use `Builder::max_memory` with 5MiB"),
        ("full; evict: `quorate config set max-memory-policy allkeys-lru`", "full"),
        ("stuck; run `quorate member remove n3 --force`", "stuck"),
        ("stop it (use `quorate inspect` on a copy), then retry", "stop it, then retry"),
        (
            "no majority. Force it (`quorate member ... --force`), but wait. Or `quorate recover`",
            "no majority. Or `recover::recover`",
        ),
    ] {
        assert_eq!(received(sent), expected);
    }
    for kept in ["wait for `quorate import`", "has shards; use `quorate serve`", "a; `quorate x"] {
        assert_eq!(received(kept), kept);
    }
}

fn assert_advises(error: &impl std::error::Error, method: &str) {
    assert!(error.to_string().contains(method), "{error}");
    assert!(!advises_the_binary(&format!("{error} {error:?} {:?}", error.source())), "{error:?}");
}

#[test]
fn errors_from_requests_and_node_starts_suggest_library_methods() -> Outcome {
    let (network, dir) = (Network::new(), tempfile::tempdir()?);
    let builder = |name: &str| Builder::new(name).in_memory().network(&network);
    run(async {
        let n1 = builder("n1").bootstrap().start().await?;
        let _n2 = builder("n2").join(["n1"]).start().await?;
        let store = n1.store().timeout(Duration::from_mins(1));
        assert_advises(&store.add_learner("n2", "n2").await.unwrap_err(), "Store::demote_member");
        assert_advises(&store.add_member("n9", "n9").await.unwrap_err(), "Builder::start");
        let own_text = "ERR the job failed; run `quorate lock x` first";
        let script = format!("return redis.error_reply('{own_text}')");
        let error = store.command(["EVAL", &script, "0"]).await.unwrap_err();
        assert!(error.to_string().contains("run `quorate lock x` first"), "{error}");
        let script = "return redis.error_reply('OOM the disks are full; see `quorate doctor`')";
        let error = store.command(["EVAL", script, "0"]).await.unwrap_err();
        assert!(!advises_the_binary(&error.to_string()), "{error}");
        for (command, advice) in
            [("PUBLISH", "Store::publish"), ("INFO", "Store::status"), ("ACL", "a Redis client")]
        {
            assert_advises(&store.command([command]).await.unwrap_err(), advice);
        }

        drop(builder("n3").join(["n1"]).start().await?);
        let without_data = builder("n3").join(["n1"]).start().await.unwrap_err();
        assert_advises(&without_data, "Builder::replace_lost");

        let durable = || Builder::new("d1").data_dir(dir.path());
        durable().start().await?.shutdown().await?;
        let other_engine = durable().engine(Engine::disk()).start().await.unwrap_err();
        assert_advises(&other_engine, "`Store::backup`, `Builder::restore`");

        let no_backup = builder("r1").restore(&[0_u8; 256][..]).await.unwrap_err();
        assert_advises(&no_backup, "not a Quorate backup");
        Ok(())
    })
}

#[test]
fn errors_from_an_embedded_server_and_from_recovery_suggest_no_cli_command() -> Outcome {
    let dir = tempfile::tempdir()?;
    Builder::new("n1").data_dir(dir.path()).start_blocking()?.shutdown()?;
    fs::write(dir.path().join("identity"), "damaged")?;
    crate::operations::on_a_thread(move || async move {
        let refused = Server::start_async(&env(), ServerConfig::new("n1", dir.path())).await;
        assert_advises(&refused.unwrap_err(), "Store::replace_member");
        let refused = recover::look(&env(), dir.path(), &mut drop);
        assert_advises(&refused.unwrap_err(), "Recover another surviving node");
        Ok(())
    })
}

#[test]
fn the_memory_full_alarm_suggests_the_builders_max_memory_method() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().max_memory(4 << 20).start().await?;
        let store = node.store().timeout(Duration::from_mins(1));
        let mut key = 0_u32;
        while store.set(key.to_string(), vec![0; 256 << 10]).await.is_ok() {
            key += 1;
        }
        let is_full = |alarm: &quorate::Alarm| alarm.kind == AlarmKind::MemoryFull;
        let status = store.wait_until(move |status| status.alarms.iter().any(is_full)).await?;
        let advice = status.alarms.into_iter().find(is_full).unwrap().advice;
        assert!(advice.contains("Builder::max_memory") && !advises_the_binary(&advice), "{advice}");
        Ok(())
    })
}
