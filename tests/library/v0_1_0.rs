//! Calls every function, type and method of the crate `quorate` as programs of 0.1.0 did.

use std::collections::BTreeMap;
use std::error::Error as StdError;
use std::time::Duration;

use quorate::address::{self, Address};
use quorate::api::status::{MemberStatus, Role, Wish};
use quorate::api::{AdminReply, AdminRequest, Caution, OwnedCall, Place};
use quorate::guard::{Advertised, Door, Guards, Setting, Words, check_name};
use quorate::testkit::Cluster;
use quorate::{
    Builder, Bytes, Consistency, End, Engine, Entrance, Entry, Env, Error, ErrorKind, Expected,
    FORMATS, Formats, IdentityError, Listen, MemoryDisk, Network, Node, NodeConfig, OpenError,
    Pace, Protocol, Put, Reply, ReplyError, Revision, Scan, Secret, ServeError, Server,
    ServerConfig, StartError, Status, Store, Swap, Transaction, Watched,
};

use crate::{Outcome, free_port};

#[test]
fn keys_are_read_and_written() -> Outcome {
    quorate::blocking::run(async {
        let node: Node = Builder::new("n1").in_memory().start().await?;
        assert_eq!(node.name(), "n1");
        assert!(node.addrs().is_empty());
        let store: Store = node.store();
        assert_eq!(store.get("greeting").await?, None::<Bytes>);
        let first: Revision = store.set("greeting", "hello").await?;
        assert_eq!(store.get(b"greeting".to_vec()).await?.as_deref(), Some(&b"hello"[..]));
        let entry: Entry = store.get_entry("greeting").await?.ok_or("no entry")?;
        assert_eq!(
            (&entry.value[..], entry.revision, entry.expires_at),
            (&b"hello"[..], first, None)
        );
        assert_eq!(first.to_string(), first.0.to_string());
        let second = store.set("b", [0, 255]).await?;
        assert!(second > first);

        let swap: Swap = store.compare_and_swap("greeting", first, "hi").await?;
        let third = swap.done().ok_or("not swapped")?;
        assert_eq!(
            store.compare_and_swap("greeting", first, "x").await?,
            Swap::Differs { current: Some(third) }
        );
        assert_eq!(
            store.compare_and_swap("nobody", Expected::Present, "x").await?,
            Swap::Differs { current: None }
        );
        assert!(
            store
                .compare_and_swap("greeting", Expected::Value("hi".into()), "hey")
                .await?
                .done()
                .is_some()
        );
        assert!(
            store
                .compare_and_swap("greeting", Expected::Value("hi".into()), "x")
                .await?
                .done()
                .is_none()
        );
        assert!(store.compare_and_swap("greeting", Expected::Absent, "x").await?.done().is_none());
        assert!(
            store
                .compare_and_swap("greeting", Expected::Revision(first), "x")
                .await?
                .done()
                .is_none()
        );
        let put = Put::new("lock", "me").expect(Expected::Absent).ttl(Duration::from_secs(30));
        assert!(store.put(put.clone()).await?.done().is_some());
        assert!(store.put(put).await?.done().is_none());
        assert!(store.get_entry("lock").await?.and_then(|it| it.expires_at).is_some());
        assert!(store.persist("lock").await?);
        assert!(!store.persist("lock").await?);
        assert!(store.expire("lock", Duration::from_secs(60)).await?);
        assert!(!store.expire("nobody", Duration::from_secs(60)).await?);

        let mine = store.set("owned", "me").await?;
        let theirs = store.set("owned", "them").await?;
        assert!(!store.delete_if("owned", mine).await?);
        assert!(store.delete_if("owned", theirs).await?);
        assert!(store.delete("greeting").await?);
        assert!(!store.delete("greeting").await?);
        assert_eq!(store.increment("visits", 10).await?, 10);
        assert_eq!(store.increment("visits", -3).await?, 7);
        assert_eq!(store.command(["APPEND", "log", "line"]).await?, Reply::Int(4));
        assert_eq!(store.command([&b"GET"[..], b"log"]).await?, Reply::Bulk("line".into()));

        for number in 0..2500 {
            store.set(format!("user:{number}"), "1").await?;
        }
        let mut scan: Scan = store.scan("user:");
        let mut found = 0;
        while let Some(key) = scan.next().await? {
            assert!(key.starts_with(b"user:"));
            found += 1;
        }
        assert_eq!(found, 2500);
        assert_eq!(store.scan("user:1").collect().await?.len(), 1111);

        let other = store.database(3);
        other.set("k", "3").await?;
        assert_eq!(store.get("k").await?, None::<Bytes>);
        let named = store.idempotency_key("order 17");
        assert_eq!(named.increment("orders", 1).await?, 1);
        assert_eq!(named.increment("orders", 1).await?, 1);
        assert_eq!(named.increment("orders", 2).await.unwrap_err().kind(), ErrorKind::Rejected);
        for consistency in [
            Consistency::Configured,
            Consistency::Linearizable,
            Consistency::Lease,
            Consistency::Stale { max_staleness: None },
            Consistency::Stale { max_staleness: Some(Duration::from_secs(9)) },
        ] {
            let quick = store.consistency(consistency).timeout(Duration::from_secs(5));
            assert_eq!(quick.get("orders").await?.as_deref(), Some(&b"1"[..]));
        }
        let status: Status = store.status().await?;
        assert_eq!(
            (status.id.as_str(), status.role, status.role.as_str()),
            ("n1", Role::Leader, "leader")
        );
        assert_eq!(
            (status.engine, status.databases.clone()),
            ("memory", vec![(0, 2505, 1), (3, 1, 0)])
        );
        store.wait_until(|status| status.leader != 0).await?;
        node.shutdown().await?;
        assert_eq!(store.get("k").await.unwrap_err().kind(), ErrorKind::Stopped);
        Ok(())
    })
}

#[test]
fn transactions_take_effect_if_their_conditions_hold() -> Outcome {
    quorate::blocking::run(async {
        let node = Builder::new("n1").in_memory().exactly_once(false).start().await?;
        let store = node.store();
        store.increment("alice", 100).await?;
        let alice = store.get_entry("alice").await?.ok_or("no alice")?;
        let transfer = Transaction::new()
            .require("alice", alice.revision)
            .require_absent("carol")
            .increment("alice", -30)
            .increment("bob", 30)
            .set("note", "paid")
            .expire("note", Duration::from_secs(60))
            .delete("nobody")
            .command(["GET", "note"]);
        let replies = store.transaction(transfer.clone()).await?.ok_or("refused")?;
        let wanted = [
            Reply::Int(70),
            Reply::Int(30),
            Reply::Ok,
            Reply::Int(1),
            Reply::Int(0),
            Reply::Bulk("paid".into()),
        ];
        assert_eq!(replies, wanted);
        assert_eq!(store.transaction(transfer).await?, None);
        let watched: Watched = store.watch(["stock", "reserved"]).await?;
        let sell = Transaction::new().require_unchanged(&watched).increment("stock", -1);
        store.set("reserved", "1").await?;
        store.delete("reserved").await?;
        assert_eq!(store.transaction(sell).await?, None);
        let watched = store.watch(["stock", "reserved"]).await?;
        let sell = Transaction::new().require_unchanged(&watched).increment("stock", -1);
        assert_eq!(store.transaction(sell).await?, Some(vec![Reply::Int(-1)]));
        let failing = Transaction::new().set("text", "a").increment("text", 1);
        let replies = store.transaction(failing).await?.ok_or("refused")?;
        assert!(matches!(replies.as_slice(), [Reply::Ok, Reply::Error(ReplyError { .. })]));
        Ok(())
    })
}

fn votes(status: &Status) -> BTreeMap<String, bool> {
    status.members.iter().map(|member: &MemberStatus| (member.id.clone(), member.voter)).collect()
}

#[test]
fn members_come_and_go() -> Outcome {
    quorate::blocking::run(async {
        let network = Network::new();
        let new = |name: &str| Builder::new(name).in_memory().network(&network);
        let n1 = new("n1").bootstrap().start().await?;
        let n2 = new("n2").join(["n1"]).start().await?;
        let (n3, n4) = (new("n3").start().await?, new("n4").start().await?);
        let learner = new("n5").join(vec!["n1".to_owned()]).learner().start().await?;
        let store = n1.store().timeout(Duration::from_secs(60));
        store.add_member("n3", "n3").await?;
        assert_eq!(learner.store().status().await?.role, Role::Learner);
        store.promote_member("n5").await?;
        store.demote_member("n5").await?;
        store.replace_member("n3", "n4", "n4").await?;
        store.transfer_leadership(Some("n2")).await?;
        store.transfer_leadership(None).await?;
        store.remove_member("n5").await?;
        let waiting = new("n6").start().await?;
        assert_eq!(waiting.store().status().await?.role, Role::Waiting);
        store.add_learner("n6", "n6").await?;
        let wanted = [("n1", true), ("n2", true), ("n4", true), ("n6", false)];
        let status = store.wait_until(|status| votes(status).len() == 4).await?;
        assert_eq!(votes(&status), wanted.map(|(name, voter)| (name.to_owned(), voter)).into());
        assert_eq!(
            status.members.iter().find(|it| it.id == "n6").map(|it| it.wish),
            Some(Wish::StaysLearner)
        );
        drop(learner);
        let used = new("n5").join(["n1"]).join_time(Duration::from_secs(30)).start().await;
        assert!(matches!(used, Err(OpenError::Refused { .. })), "{used:?}");
        n2.store().set("k", "v").await?;
        assert_eq!(n4.store().get("k").await?.as_deref(), Some(&b"v"[..]));
        drop(n3);
        Ok(())
    })
}

#[test]
fn the_builder_takes_every_setting() -> Outcome {
    let (folder, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    quorate::blocking::run(async {
        assert_eq!(Engine::default(), Engine::Memory);
        assert_eq!(Engine::disk(), Engine::Disk { cache_bytes: 256 << 20 });
        let dir = folder.path().join("durable");
        let addr = format!("127.0.0.1:{}", ports[0]);
        let durable = || {
            Builder::new("d1")
                .data_dir(&dir)
                .engine(Engine::Disk { cache_bytes: 8 << 20 })
                .listen(addr.clone())
                .listener(Listen::only(format!("127.0.0.1:{}", ports[1]), [Protocol::Http]))
                .advertise("localhost")
                .password("for clients")
                .cluster_secret(Secret::new(b"for the members alone"))
                .consistency(Consistency::Lease)
                .pace(Pace::default())
                .bootstrap()
                .configure(|config: &mut ServerConfig| config.node.max_memory_bytes = 1 << 30)
        };
        let node = durable().start().await?;
        assert_eq!(node.addrs(), [addr.clone(), format!("127.0.0.1:{}", ports[1])]);
        node.store().set("k", "v").await?;
        let status = node.store().status().await?;
        assert_eq!(status.engine, "disk");
        assert_eq!(status.addr, format!("localhost:{}", ports[0]));
        node.shutdown().await?;
        let node = durable().start().await?;
        assert_eq!(node.store().get("k").await?.as_deref(), Some(&b"v"[..]));
        drop(node);
        let disk = MemoryDisk::new();
        let node = Builder::new("m1")
            .memory(&disk)
            .configure(|it| it.node.max_memory_bytes = 1 << 30)
            .start()
            .await?;
        assert_eq!(node.store().status().await?.max_memory_bytes, 1 << 30);
        node.store().set("k", "v").await?;
        drop(node);
        let node = Builder::new("m1").memory(&disk).start().await?;
        assert_eq!(node.store().get("k").await?.as_deref(), Some(&b"v"[..]));
        let wrong = Builder::new("o1").in_memory().listen("no port").bootstrap();
        assert!(matches!(wrong.start().await, Err(OpenError::Invalid(_))));
        let open = Builder::new("o1")
            .in_memory()
            .insecure()
            .listen(format!("127.0.0.1:{}", ports[2]))
            .bootstrap();
        open.start().await?.shutdown().await?;
        Ok(())
    })
}

#[test]
fn blocking_calls_do_the_same() -> Outcome {
    let node: quorate::blocking::Node = Builder::new("n1").in_memory().start_blocking()?;
    let store: quorate::blocking::Store = node.store();
    let revision = store.set("greeting", "hello")?;
    assert_eq!(store.get("greeting")?.as_deref(), Some(&b"hello"[..]));
    assert_eq!(store.get_entry("greeting")?.map(|entry| entry.revision), Some(revision));
    let swapped =
        store.compare_and_swap("greeting", revision, "hi")?.done().ok_or("not swapped")?;
    assert!(store.put(Put::new("p", "1"))?.done().is_some());
    assert!(store.delete_if("greeting", swapped)?);
    assert!(!store.delete("greeting")?);
    assert_eq!(store.increment("n", 2)?, 2);
    assert!(store.expire("n", Duration::from_secs(9))?);
    assert!(store.persist("n")?);
    assert_eq!(store.command(["INCR", "n"])?, Reply::Int(3));
    let watched = store.watch(["n"])?;
    let block = Transaction::new().require_unchanged(&watched).increment("n", 1);
    assert_eq!(store.transaction(block)?, Some(vec![Reply::Int(4)]));
    let keys: Result<Vec<Bytes>, Error> = store.scan("").collect();
    assert_eq!(keys?.len(), 2);
    assert_eq!(store.status()?.id, "n1");
    store.wait_until(|status| status.leader != 0)?;
    assert_eq!(store.remove_member("nobody").unwrap_err().kind(), ErrorKind::Rejected);
    let brief = store.as_async().timeout(Duration::from_millis(50)).blocking();
    let nobody = format!("127.0.0.1:{}", free_port());
    assert!(brief.add_member("n2", &nobody).is_err());
    assert!(brief.add_learner("n2", &nobody).is_err());
    assert!(brief.replace_member("n1", "n2", &nobody).is_err());
    assert!(brief.promote_member("n2").is_err());
    assert!(brief.demote_member("n2").is_err());
    assert!(brief.transfer_leadership(Some("n2")).is_err());
    assert_eq!(node.as_async().name(), "n1");
    node.shutdown()?;
    Ok(())
}

#[test]
fn the_testkit_kills_cuts_and_heals() -> Outcome {
    quorate::blocking::run(async {
        let mut cluster = Cluster::start(3).await?;
        cluster.store("n1").set("k", "v").await?;
        let leader = cluster.leader().await?;
        cluster.kill(&leader);
        let other = cluster.names().find(|name| *name != leader).ok_or("alone")?.to_owned();
        assert_eq!(cluster.store(&other).get("k").await?.as_deref(), Some(&b"v"[..]));
        cluster.restart(&leader).await?;
        cluster.caught_up().await?;
        assert_eq!(cluster.grow().await?, "n4");
        cluster.partition(&["n4"]);
        let cut = cluster.store("n4").timeout(Duration::from_millis(300)).get("k").await;
        assert!(cut.unwrap_err().is_safe_to_retry());
        cluster.heal();
        cluster.network().cut(&["n1"], &["n2"]);
        cluster.network().cut_one_way("n1", "n3");
        cluster.network().heal();
        cluster.caught_up().await?;
        cluster.shut_down("n4").await?;
        let changed =
            Cluster::start_with(1, |builder| builder.consistency(Consistency::Lease)).await?;
        assert_eq!(changed.store("n1").status().await?.members.len(), 1);
        Ok(())
    })
}

#[test]
fn errors_have_their_kinds() -> Outcome {
    quorate::blocking::run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let store = node.store();
        store.set("text", "a").await?;
        let rejected = store.increment("text", 1).await.unwrap_err();
        assert_eq!(rejected.kind(), ErrorKind::Rejected);
        assert!(matches!(&rejected, Error::Rejected(ReplyError { .. })));
        assert_eq!(rejected.to_string(), "rejected: value is not an integer or out of range");
        assert!(!rejected.is_safe_to_retry());
        for invalid in [
            store.command(["PING"]).await.unwrap_err(),
            store.command(["NOPE"]).await.unwrap_err(),
            store.command(["GET"]).await.unwrap_err(),
            store.database(16).get("k").await.unwrap_err(),
            store.idempotency_key("").set("k", "v").await.unwrap_err(),
            store.expire("k", Duration::ZERO).await.unwrap_err(),
            store.watch(Vec::<String>::new()).await.unwrap_err(),
        ] {
            assert_eq!(invalid.kind(), ErrorKind::Invalid);
        }
        let long = store.set(vec![b'k'; 65_537], "v").await.unwrap_err();
        assert_eq!(long.kind(), ErrorKind::Rejected);
        for (error, kind) in [
            (
                Error::NotApplied { reason: "r".into(), hint: Some("h:1".into()) },
                ErrorKind::NotApplied,
            ),
            (Error::Unknown { reason: "r".into() }, ErrorKind::Unknown),
            (Error::Overloaded { reason: "r".into() }, ErrorKind::Overloaded),
            (Error::Stopped { reason: "r".into() }, ErrorKind::Stopped),
            (Error::Invalid("r".into()), ErrorKind::Invalid),
        ] {
            assert_eq!(error.kind(), kind);
        }
        let bad = Builder::new("a b").in_memory().start().await;
        assert!(matches!(bad, Err(OpenError::Invalid(_))));
        let nowhere = Builder::new("n1").in_memory().join(["n2"]).start().await;
        assert!(matches!(nowhere, Err(OpenError::Invalid(_))));
        Ok(())
    })
}

/// The binary's way in, in an executor of the program's own.
#[test]
fn a_program_runs_a_server() -> Outcome {
    let folder = tempfile::tempdir()?;
    let addr = format!("127.0.0.1:{}", free_port());
    let mut config = ServerConfig::new("s1", folder.path().join("s1"));
    config.node.entrance = Entrance::Bootstrap;
    config.listeners = vec![Listen::all(addr.clone())];
    config.connections_max = 100;
    config.http_hosts = vec!["store.example".to_owned()];
    assert!(config.listeners[0].takes(Protocol::Peer));
    let main = move || async move {
        let env: Env = quorate::env::real::env();
        let server = Server::start(&env, config).map_err(|error: ServeError| error.to_string())?;
        assert_eq!(server.addrs(), [addr.as_str()]);
        let handle = server.handle();
        drop(server.api());
        let work = async {
            let set = OwnedCall::new(["SET", "k", "v"]).ok_or("no SET")?;
            assert_eq!(handle.call(set).await.ok(), Some(Reply::Ok));
            assert_eq!(handle.status().await.map(|status| status.id).ok(), Some("s1".to_owned()));
            let nobody = format!("127.0.0.1:{}", free_port());
            let join = AdminRequest::Join { id: None, addr: nobody, place: Place::AsItWishes };
            assert!(matches!(handle.administer(join).await, Ok(AdminReply::Refused(_)) | Err(_)));
            let leave =
                AdminRequest::Leave { member: "x".to_owned(), caution: Caution::KeepMajority };
            assert!(matches!(handle.administer(leave).await, Ok(AdminReply::Refused(_))));
            Ok::<_, String>(())
        };
        let mut outcome = Ok(());
        let end = server.run(async { outcome = work.await }).await;
        assert_eq!(end, End::ShutDown);
        outcome
    };
    let thread = quorate::env::real::shard("released", main)?;
    match quorate::blocking::run(async {
        let mut thread = thread;
        thread.ended().await
    }) {
        Some(outcome) => outcome.map_err(Into::into),
        None => Err("the server's thread has panicked".into()),
    }
}

/// The drill after the loss of a majority.
#[test]
fn a_survivor_is_recovered() -> Outcome {
    use quorate::recover::{NewCluster, RecoverError, Step, Survivor, Tell};
    let folder = tempfile::tempdir()?;
    let dir = folder.path().join("survivor");
    quorate::blocking::run(async {
        let node = Builder::new("v1").data_dir(&dir).start().await?;
        node.store().set("k", "v").await?;
        node.shutdown().await.map_err(Box::<dyn StdError>::from)
    })?;
    let at = dir.clone();
    let main = move || async move {
        let env = quorate::env::real::env();
        let mut steps = 0;
        let mut count = |_: Step| steps += 1;
        let tell: Tell<'_> = &mut count;
        let survivor: Survivor = quorate::recover::look(&env, &at, tell)?;
        let said = (
            survivor.id.as_str(),
            survivor.keys,
            survivor.others.len(),
            survivor.in_doubt,
            survivor.unfinished,
        );
        assert_eq!(said, ("v1", 1, 0, false, false));
        assert!(
            survivor.last >= survivor.commit
                && survivor.commit >= survivor.snapshot
                && survivor.term > 0
        );
        assert!(survivor.stamp_ms > 0 && !survivor.cluster.is_empty());
        let made: NewCluster = quorate::recover::recover(&env, &at, &mut count).await?;
        assert!(
            made.index > survivor.last && made.cluster != survivor.cluster && !made.kept.is_empty()
        );
        Ok::<_, RecoverError>(())
    };
    let mut thread = quorate::env::real::shard("recover", main)?;
    quorate::blocking::run(thread.ended()).ok_or("the thread has panicked")??;
    let node = Builder::new("v1").data_dir(&dir).start_blocking()?;
    assert_eq!(node.store().get("k")?.as_deref(), Some(&b"v"[..]));
    Ok(())
}

/// Every figure of a status, with its type.
fn figures(it: &Status) -> u128 {
    let texts: [&Option<String>; 4] = [&it.stopped, &it.waits_for, &it.read_only, &it.disk_slow];
    let words: [&String; 3] = [&it.id, &it.addr, &it.cluster];
    let _: (&'static str, bool, Option<(u64, Option<u64>)>) =
        (it.engine, it.is_refused, it.snapshot_arriving);
    let _: &Vec<(u8, u64, u64)> = &it.databases;
    let numbers: [u64; 43] = [
        it.node,
        it.format,
        it.format_highest,
        it.group,
        it.term,
        it.leader,
        it.commit,
        it.applied,
        it.log_first,
        it.log_last,
        it.log_bytes,
        it.log_segments,
        it.fsyncs,
        it.fsync_p99_us,
        it.snapshot_index,
        it.snapshot_bytes,
        it.snapshots_made,
        it.snapshots_installed,
        it.scrubs,
        it.scrub_index,
        it.digest,
        it.stamp_ms,
        it.engine_records,
        it.engine_payload_bytes,
        it.engine_memory_bytes,
        it.engine_disk_bytes,
        it.engine_durable,
        it.engine_flushes,
        it.engine_runs,
        it.engine_waited_reads,
        it.cold_reads,
        it.max_memory_bytes,
        it.writes,
        it.reads,
        it.forwarded,
        it.entries,
        it.read_rounds,
        it.expired_keys,
        it.keyspace_hits,
        it.keyspace_misses,
        it.uptime_ms,
        it.elections_won,
        it.members
            .iter()
            .map(|one| one.matched + one.lag + one.silent_ms + one.node + u64::from(one.alive))
            .sum(),
    ];
    numbers.iter().map(|it| u128::from(*it)).sum::<u128>() + (texts.len() + words.len()) as u128
}

#[test]
fn what_needs_no_node_is_as_it_was() {
    assert_eq!(figures(&Status::default()), 7);
    assert!(
        Reply::err("x").is_error() && Reply::syntax().is_error() && Reply::wrong_type().is_error()
    );
    assert_eq!(Reply::bulk(b"x"), Reply::bulk_or_nil(Some(Bytes::from_static(b"x"))));
    assert_eq!(Reply::not_an_integer(), Reply::err("value is not an integer or out of range"));
    assert_eq!(Pace::default().election_timeout(), Duration::from_millis(360));
    assert!(FORMATS.contains(1));
    let mut config = NodeConfig::new("n1", "dir");
    config.keep_on_disk(8 << 20);
    config.seeds = vec!["h:1".to_owned()];
    (config.peer_addr, config.client_addr) = ("h:1".to_owned(), "h:2".to_owned());
    (config.formats, config.secret, config.learner) = (FORMATS, Secret::default(), true);
    (config.snapshot_log_bytes, config.segment_bytes, config.entries_kept) =
        (1 << 28, 1 << 26, 1024);
    (config.scrub_every, config.patience) = (Duration::from_secs(86_400), Duration::from_secs(3));
    assert_eq!(config.all_seeds(), ["h:1"]);
    assert_eq!(
        Address::parse("[::1]:7400").map(|it| (it.host.clone(), it.port, it.to_string())),
        Ok(("::1".to_owned(), 7400, "[::1]:7400".to_owned()))
    );
    assert!(Address::parse("7400").is_err());
    assert!(Address::parse_reachable("h:0").is_err());
    assert!(Address::parse("0.0.0.0:1").is_ok_and(|it| it.is_everywhere()));
    assert!(Address::parse("127.0.0.1:1").is_ok_and(|it| it.is_loopback() == Ok(true)));
    assert_eq!(address::split("[::1]"), Ok(("::1".to_owned(), None)));
    assert!(address::is_unspecified("::"));
    assert!(check_name("n1").is_ok() && check_name("a b").is_err());
    let door = Door::of("listen", &Listen::all("10.0.0.1:7400"));
    assert!(door.as_ref().is_ok_and(|it| it.check(Guards::default(), &Words::BUILDER).is_err()));
    let guards = Guards { insecure: true, ..Guards::default() };
    assert!(door.as_ref().is_ok_and(|it| it.check(guards, &Words::BUILDER).is_ok()));
    let doors: Vec<Door> = door.into_iter().collect();
    let given = Setting { place: "advertise", text: "node1" };
    let advertised = Advertised::of(&doors, Some(&given), None);
    assert_eq!(advertised.as_ref().map(|it| it.client.as_str()), Ok("node1:7400"));
    assert!(Advertised::default().check(&doors, &Words::BUILDER).is_ok());
    let Formats { lowest, highest } = FORMATS;
    assert!(lowest <= 1 && highest >= 1);
    assert!(!Secret::new(b" x\n").is_empty());
    let config = NodeConfig::new("n1", "dir");
    assert!(config.all_seeds().is_empty());
    let shown: [fn(&StartError) -> String; 1] = [ToString::to_string];
    let told: [fn(&IdentityError) -> String; 1] = [ToString::to_string];
    let _ = (shown, told);
}
