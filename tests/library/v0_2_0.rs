//! Calls what the crate `quorate` has gained in 0.2.0, as programs of that release did.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate::blocking::run;
use quorate::tls::{
    Acceptor, Clients, Connector, Files, Listening, MemberFiles, Members, Pair, Plain, Renewal,
    Secured, Tls, TlsError, UserField, Watched,
};
use quorate::{
    AuditLog, Builder, Bytes, End, Entrance, FORMATS, JoinMode, Listen, Message, NodeConfig, Reply,
    Secret, Server, ServerConfig, Status, Subscription,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::{Outcome, free_port};

fn file(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("crates/tls/tests/data").join(name)
}

fn pair(name: &str) -> Pair {
    Pair::new(file(&format!("{name}.pem")), file(&format!("{name}.key")))
}

/// Runs `main` on a thread that can have a server's sockets and tasks.
fn on_a_shard<F>(main: impl FnOnce() -> F + Send + 'static) -> Outcome
where
    F: Future<Output = Outcome> + 'static,
{
    let main = move || async move { main().await.map_err(|error| error.to_string()) };
    let mut thread = quorate::env::real::shard("released", main)?;
    Ok(run(thread.ended()).ok_or("the thread has panicked")??)
}

#[test]
fn messages_reach_subscribers_of_channels_and_patterns() -> Outcome {
    run(async {
        let node = Builder::new("n1").in_memory().start().await?;
        let store = node.store();
        let mut news: Subscription = store.subscribe(["news"]).await?;
        let mut all = store.subscribe_to_patterns(vec![b"n*".to_vec()]).await?;
        assert_eq!(store.publish("news", b"hello").await?, 2_usize);
        let Message { channel, pattern, payload, .. } = news.next().await?;
        assert_eq!((channel, pattern, payload), (Bytes::from("news"), None, Bytes::from("hello")));
        assert_eq!(all.next().await?.pattern, Some(Bytes::from("n*")));
        Ok(())
    })
}

#[test]
fn messages_reach_blocking_subscribers() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let store = node.store();
    let mut news: quorate::blocking::Subscription = store.subscribe(["news"])?;
    let mut all = store.subscribe_to_patterns(["n*"])?;
    assert_eq!(store.publish("news", "hello")?, 2);
    assert_eq!(news.next()?.payload, "hello");
    assert_eq!(all.next()?.channel, "news");
    Ok(())
}

#[test]
fn commands_of_all_types_and_scripts_have_their_replies() -> Outcome {
    let node = Builder::new("n1").in_memory().start_blocking()?;
    let (store, bulk) = (node.store(), |text: &str| Reply::bulk(text.as_bytes()));
    for (command, reply) in [
        ("HSET h f v", Reply::Int(1)),
        ("HGETALL h", Reply::Map(vec![(bulk("f"), bulk("v"))])),
        ("SADD s m", Reply::Int(1)),
        ("SMEMBERS s", Reply::Set(vec![bulk("m")])),
        ("ZADD z 1.5 m", Reply::Int(1)),
        ("ZSCORE z m", Reply::Double(1.5)),
        ("RPUSH l e", Reply::Int(1)),
        ("BLPOP l 1", Reply::Array(vec![bulk("l"), bulk("e")])),
        ("BLPOP l 0.01", Reply::NilArray),
        ("XADD x 1-1 f v", bulk("1-1")),
        ("EVAL return(redis.call('HGET',KEYS[1],'f')) 1 h", bulk("v")),
    ] {
        assert_eq!(store.command(command.split(' '))?, reply, "{command}");
    }
    Ok(())
}

#[test]
fn a_node_takes_tls_and_keeps_an_audit_log() -> Outcome {
    let dir = tempfile::tempdir()?;
    let mut log = AuditLog::new(dir.path().join("audit.log"));
    assert_eq!((log.writes, log.file_bytes, log.old_files), (false, 64_u64 << 20, 7_u32));
    log.writes = true;
    let path: PathBuf = log.path.clone();

    let mut clients = Clients::new(file("authority.pem"));
    assert_eq!((&clients.authorities, clients.optional), (&file("authority.pem"), false));
    (clients.revoked, clients.user) = (Some(file("revoked.crl")), Some(UserField::CommonName));
    let mut files = Files::new([pair("server")]);
    files.clients = Some(clients);
    let mut tls = Tls::new(files);
    assert_eq!(tls.plain, Plain::Refused);
    let Pair { certificate, key, .. } = &tls.files.pairs[0];
    assert_eq!((certificate, key), (&file("server.pem"), &file("server.key")));
    let renewal = Renewal::default();
    tls.renewal = renewal.clone();
    let mut members = MemberFiles::new(pair("server"));
    members.authorities = Some(file("authority.pem"));
    assert_eq!(members.pair, pair("server"));

    let addr = format!("127.0.0.1:{}", free_port());
    let builder = Builder::new("n1").in_memory().listen(&addr).bootstrap().tls(tls).audit_log(log);
    let builder = builder.cluster_secret(Secret::new(b"for the members alone"));
    let node = builder.member_certificates(members).start_blocking()?;
    renewal.now();
    on_a_shard(move || async move {
        let connector = Connector::new(Some(&file("authority.pem")), Some(&pair("client")))?;
        let net = Secured::new(quorate::env::real::env().net, connector.named("localhost"));
        let mut stream = quorate::env::Net::connect(&net, &addr).await?;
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
fn the_parts_of_tls_can_be_put_together_by_a_program() -> Outcome {
    on_a_shard(|| async {
        let env = quorate::env::real::env();
        let missing: Option<TlsError> = Acceptor::new(&env, Files::new([pair("missing")])).err();
        assert!(missing.is_some_and(|error| error.to_string().contains("missing.")));
        let (acceptor, watched): (_, Watched) = Acceptor::new(&env, Files::new([pair("server")]))?;
        assert_eq!(acceptor.certificates().len(), 1);
        env.tasks.spawn(Box::pin(watched.renew(env.clone(), Renewal::default())));
        let _listening = Listening::new(Arc::clone(&env.net), acceptor, Plain::Allowed);
        let _secure = Tls::new(Files::new([pair("server")])).secure(&env)?;
        let _without_files = Members::new(&env)?;
        let _with_files = Members::with_files(&env, MemberFiles::new(pair("server")))?;
        let cipher = MemberFiles::new(pair("server")).cipher(&env, Renewal::default())?;
        assert!(!Secret::new(b"for the members alone").encrypted_by(cipher).is_empty());
        Ok(())
    })
}

#[test]
fn a_server_starts_without_blocking_and_with_an_audit_log() -> Outcome {
    let dir = tempfile::tempdir()?;
    let (data, log) = (dir.path().join("s1"), dir.path().join("audit.log"));
    let audit = AuditLog::new(&log);
    on_a_shard(move || async move {
        let env = quorate::env::real::env();
        let config = |name: &str| {
            let mut config = ServerConfig::new(name, data.join(name));
            config.node.entrance = JoinMode::Bootstrap;
            config.listeners = vec![Listen::all("127.0.0.1:0")];
            config
        };
        let server = Server::start_async(&env, config("s1")).await?;
        assert_eq!(server.run(async {}).await, End::ShutDown);
        let server = Server::start_audited(&env, config("s2"), audit.open(&env, "s2")?).await?;
        assert_eq!(server.run(async {}).await, End::ShutDown);
        Ok(())
    })?;
    assert!(std::fs::read_to_string(log)?.contains(r#""event":"start""#));
    Ok(())
}

#[test]
fn settings_and_figures_keep_their_names_and_types() {
    assert!(FORMATS.contains(2));
    assert_eq!(JoinMode::default(), Entrance::Wait);
    let mut config = NodeConfig::new("n1", "dir");
    assert!(!config.unlock && !config.keeps_on_disk());
    (config.unlock, config.patience) = (true, Duration::from_secs(3));
    config.keep_on_disk(8 << 20);
    assert!(config.keeps_on_disk());
    let it = Status::default();
    assert_eq!((it.loading, it.trouble, it.clock_ahead_ms), (false, None::<String>, 0_i64));
    assert_eq!((it.engine_waiting, it.engine_waiting_bytes), (0_u64, 0_u64));
    assert_ne!(UserField::Dns, UserField::Uri);
}
