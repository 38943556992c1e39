//! Tests that the public items suffice to configure, secure and recover a node.

use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate::api::OwnedCall;
use quorate::blocking::run;
use quorate::tls::{Clients, Files, MemberFiles, Pair, Renewal, Tls, UserField};
use quorate::{
    AuditLog, Builder, Consistency, End, Engine, Error, JoinMode, Listen, MemberPolicy, MemoryDisk,
    OpenError, Pace, Protocol, Reply, Secret, Server, ServerConfig, recover,
};

use crate::{Outcome, free_port};

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/tls/tests/data").join(name)
}

fn pair(name: &str) -> Pair {
    Pair::new(file(&format!("{name}.pem")), file(&format!("{name}.key")))
}

/// Runs `main` on a thread that can have a server's sockets and tasks.
pub(crate) fn on_a_thread<F>(main: impl FnOnce() -> F + Send + 'static) -> Outcome
where
    F: Future<Output = Outcome> + 'static,
{
    let main = move || async move { main().await.map_err(|error| error.to_string()) };
    let mut thread = quorate::env::real::thread("test", main)?;
    Ok(run(thread.ended()).ok_or("the thread has panicked")??)
}

#[test]
fn the_builder_takes_every_setting() -> Outcome {
    let (folder, ports) = (tempfile::tempdir()?, [free_port(), free_port(), free_port()]);
    run(async {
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
fn a_member_policy_is_set_and_removed() -> Outcome {
    let policy = MemberPolicy {
        voters: 5,
        forget_after: Some(Duration::from_hours(1)),
        lead_in: Some("a".to_owned()),
        vote_in: vec!["a".to_owned(), "b".to_owned()],
        ..MemberPolicy::default()
    };
    assert_eq!(policy.replace_after, Duration::from_mins(5));
    assert!(policy.check().is_ok() && policy.may_vote_in("b") && !policy.may_vote_in("c"));
    run(async {
        let node = Builder::new("n1").in_memory().zone("a").start().await?;
        let store = node.store();
        store.wait_until(|status| status.members.iter().any(|member| member.zone == "a")).await?;
        store.set_member_policy(Some(policy.clone())).await?;
        let status = store.status().await?;
        assert_eq!(status.policy, Some(policy));
        assert!(!status.members[0].is_spare && !status.members[0].is_catching_up);

        let even = MemberPolicy { voters: 4, ..MemberPolicy::default() };
        assert!(matches!(store.set_member_policy(Some(even)).await, Err(Error::Rejected { .. })));
        store.set_member_policy(None).await?;
        assert_eq!(store.status().await?.policy, None);
        Ok(())
    })
}

#[test]
fn a_node_requires_tls_and_keeps_an_audit_log() -> Outcome {
    let dir = tempfile::tempdir()?;
    let path = dir.path().join("audit.log");
    let mut log = AuditLog::new(&path);
    log.writes = true;
    let mut clients = Clients::new(file("authority.pem"));
    (clients.revoked, clients.user) = (Some(file("revoked.crl")), Some(UserField::CommonName));
    let mut files = Files::new([pair("server")]);
    files.clients = Some(clients);
    let (mut tls, renewal) = (Tls::new(files), Renewal::default());
    tls.renewal = renewal.clone();
    let mut members = MemberFiles::new(pair("server"));
    members.authorities = Some(file("authority.pem"));

    let addr = format!("127.0.0.1:{}", free_port());
    let builder = Builder::new("n1").in_memory().listen(&addr).bootstrap().tls(tls).audit_log(log);
    let builder = builder.cluster_secret(Secret::new(b"for the members alone"));
    let node = builder.member_certificates(members).start_blocking()?;
    renewal.now();
    on_a_thread(move || async move {
        use quorate_embed::env::Net as _;
        use quorate_embed::tls::{Connector, TlsDialer};
        use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

        let connector = Connector::new(Some(&file("authority.pem")), Some(&pair("client")))?;
        let net = TlsDialer::new(quorate::env::real::env().net, connector.named("localhost"));
        let mut stream = net.connect(&addr).await?;
        stream.write_all(b"SET audited 1\r\n").await?;
        stream.flush().await?;
        let mut reply = [0; 5];
        stream.read_exact(&mut reply).await?;
        assert_eq!(&reply, b"+OK\r\n");
        Ok(())
    })?;
    assert!(node.store().get("audited")?.is_some());
    node.shutdown()?;
    assert!(std::fs::read_to_string(path)?.contains("audited"));
    Ok(())
}

#[test]
fn replace_member_can_replace_the_calling_node_and_the_new_node_has_the_data() -> Outcome {
    for has_peer in [false, true] {
        let network = quorate::Network::new();
        let builder = |name: &str| Builder::new(name).in_memory().network(&network);
        run(async {
            let old = builder("old").bootstrap().start().await?;
            let _peer = match has_peer {
                true => Some(builder("peer").join(["old"]).start().await?),
                false => None,
            };
            let new = builder("new").start().await?;
            let store = old.store().timeout(Duration::from_mins(1));
            store.set("k", "v").await?;
            store.replace_member("old", "new", "new").await?;
            drop(old);
            let store = new.store().timeout(Duration::from_mins(1));
            assert_eq!(store.get("k").await?.as_deref(), Some(&b"v"[..]));
            Outcome::Ok(())
        })?;
    }
    Ok(())
}

#[test]
fn an_application_runs_a_server_on_its_own_thread() -> Outcome {
    let dir = tempfile::tempdir()?;
    let mut config = ServerConfig::new("s1", dir.path().join("s1"));
    config.node.entrance = JoinMode::Bootstrap;
    config.listeners = vec![Listen::all("127.0.0.1:0")];
    on_a_thread(move || async move {
        let server = Server::start_async(&quorate::env::real::env(), config).await?;
        let (handle, set) = (server.handle(), OwnedCall::new(["SET", "k", "v"]).ok_or("no SET")?);
        let mut reply = None;
        let end = server.run(async { reply = handle.call(set).await.ok() }).await;
        assert_eq!((end, reply), (End::ShutDown, Some(Reply::Ok)));
        Ok(())
    })
}

#[test]
fn a_recovered_node_has_its_data_in_a_new_cluster() -> Outcome {
    for takes_over in [false, true] {
        let dir = tempfile::tempdir()?;
        let builder = || Builder::new("n1").data_dir(dir.path());
        let node = builder().start_blocking()?;
        node.store().set("k", "v")?;
        node.shutdown()?;
        let path = dir.path().to_owned();
        on_a_thread(move || async move {
            let env = quorate::env::real::env();
            let survivor = recover::look(&env, &path, &mut drop)?;
            assert_eq!((survivor.id.as_str(), survivor.keys), ("n1", 1));
            let new = if takes_over {
                recover::take_over(&env, &path, &mut drop).await?
            } else {
                recover::recover(&env, &path, &mut drop).await?
            };
            assert_ne!(new.cluster, survivor.cluster);
            Ok(())
        })?;
        assert_eq!(builder().start_blocking()?.store().get("k")?, Some("v".into()));
    }
    Ok(())
}
