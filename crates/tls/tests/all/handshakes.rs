//! Tests TLS handshakes between clients and servers over an in-process network, with the
//! certificates in `data`.

mod made_by_openssl;

use std::future::{Future, poll_fn};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_env::local::Network;
use quorate_env::mux::PEER_MAGIC;
use quorate_env::real::{Executor, env};
use quorate_env::{Env, Net, Stream};
use quorate_tls::{
    Acceptor, Clients, Connector, Files, Pair, Plain, Renewal, TlsDialer, TlsError, TlsNet,
};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name)
}

fn pair(name: &str) -> Pair {
    Pair::new(data(&format!("{name}.pem")), data(&format!("{name}.key")))
}

fn files(names: &[&str]) -> Files {
    Files::new(names.iter().map(|name| pair(name)))
}

fn clients(optional: bool) -> Clients {
    let mut clients = Clients::new(data("authority.pem"));
    (clients.optional, clients.revoked) = (optional, Some(data("revoked.crl")));
    clients
}

/// A client that trusts the CA, and sends the certificate with this name.
fn client(shows: Option<&str>) -> Connector {
    Connector::new(Some(&data("authority.pem")), shows.map(pair).as_ref()).unwrap()
}

fn run<T>(work: impl Future<Output = T>) -> T {
    Executor::new().unwrap().run(work)
}

/// The address of a server that returns what clients send, after their handshake.
fn echo(env: &Env, net: &dyn Net, host: &str, acceptor: Acceptor) -> String {
    let mut listener = net.listen(&format!("{host}:0")).unwrap();
    let addr = listener.local_addr();
    let tasks = Arc::clone(&env.tasks);
    env.tasks.spawn(Box::pin(async move {
        while let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await {
            let acceptor = acceptor.clone();
            tasks.spawn(Box::pin(async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    let (mut read, mut write) = tokio::io::split(stream);
                    drop(tokio::io::copy(&mut read, &mut write).await);
                    drop(write.shutdown().await);
                }
            }));
        }
    }));
    addr
}

/// Sends `sent`, and returns the answer.
async fn say(stream: &mut Box<dyn Stream>, sent: &[u8]) -> io::Result<Vec<u8>> {
    stream.write_all(sent).await?;
    stream.flush().await?;
    let mut heard = vec![0; sent.len()];
    stream.read_exact(&mut heard).await?;
    Ok(heard)
}

/// Connects to a server with `files` on the host `localhost`, and sends something.
fn meet(files: Files, connector: Connector) -> io::Result<Vec<u8>> {
    run(async {
        let (env, network) = (env(), Network::new());
        let (acceptor, _) = Acceptor::new(&env, files).unwrap();
        let addr = echo(&env, &network.host("localhost"), "localhost", acceptor);
        let net = TlsDialer::new(Arc::new(network.host("client")), connector);
        let mut stream = net.connect(&addr).await?;
        say(&mut stream, b"hello").await
    })
}

#[test]
fn data_arrives_intact_in_both_directions() {
    run(async {
        let (env, network) = (env(), Network::new());
        let (acceptor, _) = Acceptor::new(&env, files(&["server"])).unwrap();
        let addr = echo(&env, &network.host("localhost"), "localhost", acceptor);
        let net = TlsDialer::new(Arc::new(network.host("client")), client(None));
        let stream = net.connect(&addr).await.unwrap();
        // More than all buffers on the way can hold.
        let sent: Vec<u8> = (0..3_000_000_u32).flat_map(u32::to_le_bytes).collect();
        let (mut read, mut write) = tokio::io::split(stream);
        let expected = sent.clone();
        env.tasks.spawn(Box::pin(async move {
            write.write_all(&sent).await.unwrap();
            write.shutdown().await.unwrap();
        }));
        let mut heard = Vec::new();
        read.read_to_end(&mut heard).await.unwrap();
        assert!(heard == expected, "{} bytes came back", heard.len());
    });
}

#[test]
fn a_server_certificate_needs_a_trusted_ca_a_valid_date_and_a_matching_name() {
    assert_eq!(meet(files(&["server"]), client(None)).unwrap(), b"hello");
    for (wrong, why) in [
        ("expired", "the peer's certificate expired on 2001-02-01 00:00:00 UTC"),
        ("other", "its certificate is not for the name localhost, but for other.example"),
        ("intruder", "its certificate is not signed by a trusted CA"),
    ] {
        let error = meet(files(&[wrong]), client(None)).unwrap_err();
        assert!(error.to_string().contains(why), "{wrong}: {error}");
    }
}

#[test]
fn the_server_presents_the_certificate_for_the_requested_host_name() {
    run(async {
        let (env, network) = (env(), Network::new());
        let (acceptor, _) = Acceptor::new(&env, files(&["server", "other"])).unwrap();
        for host in ["localhost", "other.example"] {
            let addr = echo(&env, &network.host(host), host, acceptor.clone());
            let net = TlsDialer::new(Arc::new(network.host("client")), client(None));
            let mut stream = net.connect(&addr).await.unwrap();
            assert_eq!(say(&mut stream, b"hello").await.unwrap(), b"hello", "{host}");
        }
    });
}

#[test]
fn a_client_needs_a_certificate_that_was_not_revoked_where_one_is_required() {
    for optional in [false, true] {
        let files = || {
            let mut files = files(&["server"]);
            files.clients = Some(clients(optional));
            files
        };
        assert_eq!(meet(files(), client(Some("client"))).unwrap(), b"hello");
        assert_eq!(meet(files(), client(None)).is_ok(), optional);
        for wrong in ["intruder", "revoked"] {
            assert!(meet(files(), client(Some(wrong))).is_err(), "{wrong}, {optional}");
        }
    }
}

#[test]
fn a_client_without_tls_fails_the_handshake() {
    run(async {
        let (env, network) = (env(), Network::new());
        let (acceptor, _) = Acceptor::new(&env, files(&["server"])).unwrap();
        let addr = echo(&env, &network.host("localhost"), "localhost", acceptor);
        let mut stream = network.host("client").connect(&addr).await.unwrap();
        stream.write_all(b"PING\r\nPING\r\nPING\r\n").await.unwrap();
        let mut heard = Vec::new();
        stream.read_to_end(&mut heard).await.unwrap();
        // The client gets a TLS alert, not its own bytes.
        assert_eq!(heard.first(), Some(&0x15));
    });
}

#[test]
fn a_renewed_certificate_is_loaded_only_once_the_key_file_matches() {
    run(async {
        let (env, network) = (env(), Network::new());
        let dir = tempfile::tempdir().unwrap();
        let pair_there = Pair::new(dir.path().join("c"), dir.path().join("k"));
        let put = |from: PathBuf, to: &Path| assert!(std::fs::copy(from, to).unwrap() > 0);
        put(data("expired.pem"), &pair_there.certificate);
        put(data("expired.key"), &pair_there.key);
        let files = Files::new([pair_there.clone()]);
        let (acceptor, watched) = Acceptor::new(&env, files).unwrap();
        let renewal = Renewal::default();
        env.tasks.spawn(Box::pin(watched.renew(env.clone(), renewal.clone())));
        let addr = echo(&env, &network.host("localhost"), "localhost", acceptor);
        let net = TlsDialer::new(Arc::new(network.host("client")), client(None));
        // With only half a pair, nothing changes: the server still sends the old certificate.
        put(data("server.pem"), &pair_there.certificate);
        renewal.now();
        env.clock.sleep(std::time::Duration::from_millis(100)).await;
        let error = net.connect(&addr).await.map(drop).unwrap_err();
        assert!(error.to_string().contains("xpired"), "{error}");
        put(data("server.key"), &pair_there.key);
        let deadline = env.clock.now() + std::time::Duration::from_secs(30);
        while net.connect(&addr).await.is_err() {
            assert!(env.clock.now() < deadline, "the new certificate was not taken over");
            renewal.now();
            env.clock.sleep(std::time::Duration::from_millis(10)).await;
        }
    });
}

#[test]
fn a_missing_empty_or_mismatched_certificate_or_key_file_is_refused() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let (env, empty) = (env(), dir.path().join("empty"));
        std::fs::write(&empty, "\u{feff}nothing\r\n").unwrap();
        let refused = |certificate: PathBuf, key: PathBuf| {
            Acceptor::new(&env, Files::new([Pair::new(certificate, key)])).map(drop).unwrap_err()
        };
        let (certificate, key) = (data("server.pem"), data("server.key"));
        let mismatch = refused(certificate.clone(), data("other.key"));
        assert!(matches!(mismatch, TlsError::Mismatch { .. }), "{mismatch}");
        for error in [
            refused(dir.path().join("gone"), key.clone()),
            refused(empty.clone(), key),
            refused(certificate, empty),
        ] {
            let dir = dir.path().display().to_string();
            assert!(error.to_string().contains(&dir), "{error}");
        }
    });
}

#[test]
fn pem_files_with_a_byte_order_mark_crlf_and_extra_spaces_are_accepted() {
    run(async {
        let dir = tempfile::tempdir().unwrap();
        let other = |name: &str| {
            let text = std::fs::read_to_string(data(name)).unwrap();
            let path = dir.path().join(name);
            std::fs::write(&path, format!("\u{feff}  {}", text.replace('\n', " \r\n"))).unwrap();
            path
        };
        let pair = Pair::new(other("server.pem"), other("server.key"));
        assert!(Acceptor::new(&env(), Files::new([pair])).is_ok());
    });
}

#[test]
fn a_port_accepts_tls_and_tells_plaintext_clients_if_it_requires_tls() {
    run(async {
        let (env, network) = (env(), Network::new());
        let (acceptor, _) = Acceptor::new(&env, files(&["server"])).unwrap();
        for plain in [Plain::Allowed, Plain::Refused] {
            let host = Arc::new(network.host("localhost"));
            let net = TlsNet::new(host, acceptor.clone(), plain);
            let mut listener = net.listen("localhost:0").unwrap();
            let addr = listener.local_addr();
            let tasks = Arc::clone(&env.tasks);
            env.tasks.spawn(Box::pin(async move {
                while let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await {
                    tasks.spawn(Box::pin(async move {
                        let (mut read, mut write) = tokio::io::split(stream);
                        drop(tokio::io::copy(&mut read, &mut write).await);
                    }));
                }
            }));
            let secured = TlsDialer::new(Arc::new(network.host("client")), client(None));
            let mut stream = secured.connect(&addr).await.unwrap();
            assert_eq!(say(&mut stream, b"hello").await.unwrap(), b"hello");
            let member = [&PEER_MAGIC[..], b"and more"].concat();
            for (said, refusal) in [
                (&b"PING\r\n"[..], &b"-ERR this port takes TLS only"[..]),
                (b"GET / HTTP/1.1\r\n\r\n", b"HTTP/1.1 400 "),
                (&member, &member),
            ] {
                let mut stream = network.host("client").connect(&addr).await.unwrap();
                stream.write_all(said).await.unwrap();
                let expected = if plain == Plain::Allowed { said } else { refusal };
                let mut heard = vec![0; expected.len()];
                stream.read_exact(&mut heard).await.unwrap();
                assert_eq!(heard, expected, "{plain:?}");
            }
        }
    });
}
