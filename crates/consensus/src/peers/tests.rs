//! Tests handshakes between members with and without encryption, including handshakes with a man in
//! the middle.

mod large;

use std::future::{Future, poll_fn};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use quorate_env::cipher::{Cipher, CredentialKind, EncryptedStream, HandshakeFuture};
use quorate_env::local::{Host, Network};
use quorate_env::mux::PEER_MAGIC;
use quorate_env::real::{Executor, env};
use quorate_env::{Env, Net, Stream, Tasks};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::dial::{put_message, take_message};
use super::*;

/// A cipher that encrypts nothing, and derives its channel binding from `connection`.
struct StubCipher {
    connection: u8,
    is_required: bool,
}

impl StubCipher {
    fn encrypted(&self, stream: Box<dyn Stream>) -> HandshakeFuture {
        let binding = [self.connection; 32];
        Box::pin(std::future::ready(Ok(EncryptedStream { stream, binding })))
    }
}

impl Cipher for StubCipher {
    fn shows(&self) -> CredentialKind {
        CredentialKind::Key
    }
    fn is_required(&self) -> bool {
        self.is_required
    }
    fn dialled(&self, stream: Box<dyn Stream>, _: CredentialKind) -> HandshakeFuture {
        self.encrypted(stream)
    }
    fn accepted(&self, stream: Box<dyn Stream>) -> HandshakeFuture {
        self.encrypted(stream)
    }
}

const WORDS: &[u8] = b"what all members know";

/// The secret of a member that can't encrypt.
fn plain() -> Secret {
    Secret::new(WORDS)
}

fn encrypting(connection: u8) -> Secret {
    Secret::new(WORDS).encrypted_by(Arc::new(StubCipher { connection, is_required: false }))
}

/// The data directory ID of the only other member that [`AdmitAllPeers`] knows.
const MEMBER_INSTANCE: u64 = 8;

struct AdmitAllPeers;

impl PeerAdmissionPolicy for AdmitAllPeers {
    fn info(&self) -> NodeInfo {
        NodeInfo {
            cluster: ClusterId(1),
            node: NodeId(7),
            run: 5,
            instance: 9,
            ..NodeInfo::default()
        }
    }
    fn instances(&self) -> Vec<u64> {
        vec![MEMBER_INSTANCE]
    }
    fn admit(&self, _: Hello) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        Box::pin(std::future::ready(Ok(())))
    }
    fn listens_to(&self, _: &NodeInfo) -> bool {
        true
    }
    fn speaks(&self, _: &NodeInfo, _: bool) {}
    fn met(&self, _: &NodeInfo, _: u64) -> Result<(), String> {
        Ok(())
    }
    fn turned_away(&self, _: NodeId, _: &str) {}
    fn add_member(&self, _: NodeInfo) -> Pin<Box<dyn Future<Output = Result<(), String>>>> {
        Box::pin(std::future::ready(Ok(())))
    }
}

/// Accepts one connection at `addr`.
async fn next(host: &Host, addr: &str) -> io::Result<Box<dyn Stream>> {
    let mut listener = host.listen(addr)?;
    poll_fn(|cx| listener.poll_accept(cx)).await
}

fn in_network(env: &Env, host: Host) -> Env {
    Env { net: Arc::new(host), ..env.clone() }
}

/// The result of a handshake between two members with these secrets. An attacker in the middle can
/// change HELLO and WELCOME.
fn meet(
    dialler: Secret,
    acceptor: Secret,
    change: Option<fn(&mut [Vec<u8>; 2])>,
) -> Result<DialledConnection, DialError> {
    let hello = Hello::to_anyone(AdmitAllPeers.info(), ConnectionPurpose::Probe);
    meet_with(hello, dialler, acceptor, change)
}

fn meet_with(
    hello: Hello,
    dialler: Secret,
    acceptor: Secret,
    change: Option<fn(&mut [Vec<u8>; 2])>,
) -> Result<DialledConnection, DialError> {
    Executor::new().unwrap().run(async move {
        let (env, network) = (env(), Network::new());
        let (host, near) = (network.host("acceptor"), in_network(&env, network.host("acceptor")));
        env.tasks.spawn(Box::pin(async move {
            let mut listener = host.listen("acceptor:1").unwrap();
            let keepalive = Duration::from_secs(9);
            // A dialler with several credentials connects once for each.
            while let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await {
                accept(&near, &acceptor, &AdmitAllPeers, &Inbox::default(), keepalive, stream)
                    .await;
            }
        }));
        if let Some(change) = change {
            let (host, tasks) = (network.host("between"), Arc::clone(&env.tasks));
            env.tasks.spawn(Box::pin(async move {
                // Ignore the error, because the relay fails when either side closes the connection.
                drop(relay(tasks, host, change).await);
            }));
        }
        let addr = if change.is_some() { "between:1" } else { "acceptor:1" };
        // Lets the tasks above start listening.
        quorate_env::tasks::yield_now().await;
        dial(&in_network(&env, network.host("dialler")), &dialler, addr, hello).await
    })
}

/// An attacker in the middle: changes the first two messages, and forwards everything else.
async fn relay(tasks: Arc<dyn Tasks>, host: Host, change: fn(&mut [Vec<u8>; 2])) -> io::Result<()> {
    let mut near = next(&host, "between:1").await?;
    let mut far = host.connect("acceptor:1").await?;
    let mut magic = [0; PEER_MAGIC.len()];
    near.read_exact(&mut magic).await?;
    far.write_all(&magic).await?;
    let mut said = [take_message(&mut near).await?.to_vec(), Vec::new()];
    change(&mut said);
    put_message(&mut far, &said[0]).await?;
    said[1] = take_message(&mut far).await?.to_vec();
    change(&mut said);
    put_message(&mut near, &said[1]).await?;
    let (mut near, mut far) = (tokio::io::split(near), tokio::io::split(far));
    tasks.spawn(Box::pin(async move {
        drop(tokio::io::copy(&mut far.0, &mut near.1).await);
    }));
    tokio::io::copy(&mut near.0, &mut far.1).await.map(drop)
}

#[test]
fn a_peer_connection_is_encrypted_only_if_both_nodes_support_encryption() {
    for (dialler, acceptor, is_encrypted) in [
        (encrypting(1), encrypting(1), true),
        (encrypting(1), plain(), false),
        (plain(), encrypting(1), false),
        (plain(), plain(), false),
        (Secret::default(), Secret::default(), false),
    ] {
        let dialled = meet(dialler, acceptor, None).unwrap();
        assert_eq!(dialled.is_encrypted, is_encrypted);
        assert_eq!(dialled.welcome.info, AdmitAllPeers.info());
    }
}

#[test]
fn members_encrypt_if_only_one_of_their_secret_files_has_a_byte_order_mark() {
    let marked = || {
        let words = [b"\xef\xbb\xbf", WORDS].concat();
        Secret::new(&words).encrypted_by(Arc::new(StubCipher { connection: 1, is_required: false }))
    };
    assert!(meet(marked(), encrypting(1), None).unwrap().is_encrypted);
    assert!(meet(encrypting(1), marked(), None).unwrap().is_encrypted);
}

#[test]
fn a_cluster_secret_mismatch_is_reported_with_or_without_encryption() {
    let other = |encrypts: bool| {
        let secret = Secret::new(b"what others know");
        let stub = StubCipher { connection: 1, is_required: false };
        if encrypts { secret.encrypted_by(Arc::new(stub)) } else { secret }
    };
    for (dialler, acceptor) in
        [(other(true), encrypting(1)), (other(false), encrypting(1)), (encrypting(1), other(false))]
    {
        let error = meet(dialler, acceptor, None).unwrap_err().to_string();
        assert!(error.contains("another cluster secret"), "{error}");
    }
}

#[test]
fn an_attacker_between_two_tls_connections_is_detected() {
    let error = meet(encrypting(1), encrypting(2), None).unwrap_err();
    assert!(matches!(&error, DialError::Stranger(text) if text.contains("intercepts")), "{error}");
}

#[test]
fn tampering_with_the_encryption_offer_fails_the_handshake() {
    assert!(meet(encrypting(1), encrypting(1), Some(|_| ())).unwrap().is_encrypted);
    let changes: [fn(&mut [Vec<u8>; 2]); 2] = [
        |said| *said[0].last_mut().unwrap() ^= 1,
        |said| {
            if let Some(last) = said[1].last_mut() {
                *last ^= 1;
            }
        },
    ];
    for change in changes {
        let outcome = meet(encrypting(1), encrypting(1), Some(change));
        assert!(outcome.is_err(), "{outcome:?}");
    }
}

#[test]
fn a_node_that_requires_certificates_refuses_members_that_cannot_encrypt() {
    let wants = || {
        Secret::new(WORDS).encrypted_by(Arc::new(StubCipher { connection: 1, is_required: true }))
    };
    for (dialler, acceptor) in [(wants(), plain()), (plain(), wants())] {
        let error = meet(dialler, acceptor, None).unwrap_err().to_string();
        assert!(error.contains("certificate"), "{error}");
    }
    assert!(meet(wants(), wants(), None).unwrap().is_encrypted);
}

#[test]
fn late_frames_on_a_replaced_connection_are_discarded() {
    Executor::new().unwrap().run(async {
        let (env, network, inbox) = (env(), Network::new(), Inbox::default());
        let mut listener = network.host("acceptor").listen("acceptor:1").unwrap();
        let (near, theirs) = (in_network(&env, network.host("acceptor")), inbox.clone());
        env.tasks.spawn(Box::pin(async move {
            while let Ok(stream) = poll_fn(|cx| listener.poll_accept(cx)).await {
                let (env, inbox, keepalive) =
                    (near.clone(), theirs.clone(), Duration::from_secs(9));
                near.tasks.spawn(Box::pin(async move {
                    accept(&env, &plain(), &AdmitAllPeers, &inbox, keepalive, stream).await;
                }));
            }
        }));
        let far = in_network(&env, network.host("dialler"));
        let open = async || {
            let hello = Hello::to_anyone(AdmitAllPeers.info(), ConnectionPurpose::Bulk);
            dial(&far, &plain(), "acceptor:1", hello).await.unwrap().stream
        };
        let send = async |stream: &mut Box<dyn Stream>, payload: u8| {
            let mut bytes = Vec::new();
            assert!(frame::put(&mut bytes, FrameKind::Node, |out| out.push(payload)));
            stream.write_all(&bytes).await.unwrap();
        };
        let next = async || {
            poll_fn(|cx| inbox.poll_ready(cx)).await;
            let Some(PeerEvent::Frame { payload, .. }) = inbox.pop() else { panic!("no frame") };
            payload[0]
        };
        let (mut old, mut new) = (open().await, open().await);
        send(&mut new, 2).await;
        assert_eq!(next().await, 2);
        send(&mut old, 1).await;
        // Wait until the acceptor closes the old connection.
        drop(old.read_to_end(&mut Vec::new()).await);
        send(&mut new, 3).await;
        assert_eq!(next().await, 3);
    });
}

fn with_passwords(digests: &[&str]) -> Secret {
    let passwords = Passwords::default();
    passwords.set(Some(digests.iter().map(|it| (*it).to_owned()).collect()));
    Secret::default().or_passwords(passwords)
}

#[test]
fn without_a_secret_two_unknown_nodes_connect_only_if_they_share_a_password() {
    let join = |dialler, acceptor| {
        let hello = Hello::to_anyone(NodeInfo::default(), ConnectionPurpose::Join);
        meet_with(hello, dialler, acceptor, None).map(drop).map_err(|error| error.to_string())
    };
    assert_eq!(join(with_passwords(&["b"]), with_passwords(&["a", "b"])), Ok(()));
    assert_eq!(join(with_passwords(&["a", "b"]), with_passwords(&["b"])), Ok(()));
    for dialler in [Secret::default(), with_passwords(&["c"]), with_passwords(&[]), plain()] {
        assert_eq!(join(dialler, with_passwords(&["a"])).unwrap_err(), passwords::UNKNOWN_DIALLER);
    }
    assert!(join(Secret::default(), with_passwords(&[])).is_err());
    let refusal = join(with_passwords(&["a"]), Secret::default()).unwrap_err();
    assert_eq!(refusal, passwords::UNKNOWN_ACCEPTOR);
}

fn hello_from(instance: u64) -> Hello {
    Hello::to_anyone(NodeInfo { instance, ..AdmitAllPeers.info() }, ConnectionPurpose::Probe)
}

fn link_to(to: u64, to_instance: u64) -> Hello {
    Hello { to: NodeId(to), to_instance, ..hello_from(1) }
}

#[test]
fn members_stay_connected_while_their_passwords_differ() {
    let members = [hello_from(MEMBER_INSTANCE), link_to(7, 9)].map(|hello| (hello, true));
    let strangers = [hello_from(1), link_to(7, 2)].map(|hello| (hello, false));
    for (hello, is_admitted) in members.into_iter().chain(strangers) {
        for (dialler, acceptor) in [
            (Secret::default(), with_passwords(&["new"])),
            (with_passwords(&["old"]), with_passwords(&["new"])),
            (with_passwords(&["old"]), Secret::default()),
        ] {
            let instance = meet_with(hello.clone(), dialler, acceptor, None)
                .map(|dialled| dialled.welcome.info.instance);
            assert_eq!(instance.ok(), is_admitted.then_some(9), "{hello:?}");
        }
    }
}

#[test]
fn a_password_handshake_does_not_reveal_the_data_directory_id_of_either_node() {
    fn check(said: &mut [Vec<u8>; 2]) {
        let (hello, _) = Hello::decode(said[0].clone().into()).unwrap();
        assert!(hello.info.instance != 1 && hello.to_instance != 9, "{hello:?}");
        if let Ok((welcome, _)) = HandshakeAcceptance::decode(said[1].clone().into()) {
            assert_ne!(welcome.info.instance, 9);
        }
    }
    let secret = || with_passwords(&["a"]);
    assert!(meet_with(link_to(7, 9), secret(), secret(), Some(check)).is_ok());
}

#[test]
fn a_password_handshake_fails_if_an_unexpected_member_accepts_the_connection() {
    let secret = || with_passwords(&["a"]);
    let refusal = meet_with(link_to(6, 5), secret(), secret(), None).unwrap_err();
    assert_eq!(refusal.to_string(), passwords::UNKNOWN_ACCEPTOR);
}

#[test]
fn a_node_tries_a_passwordless_handshake_only_while_a_0_6_0_member_is_connected() {
    let secret = with_passwords(&["a"]);
    let is_keyless = || {
        let credentials = passwords::Credential::for_dialler(&secret, &link_to(7, 9));
        credentials.iter().any(|it| matches!(it, passwords::Credential::Secret))
    };
    assert!(!is_keyless());
    let mut links = Vec::from([(); 2].map(|()| secret.passwords().unwrap().hold_old_link()));
    while !links.is_empty() {
        assert!(is_keyless());
        links.pop();
    }
    assert!(!is_keyless());
}

#[test]
fn members_with_a_password_can_adopt_a_secret_one_by_one() {
    let accepting = || with_passwords(&["a"]).also_accepting(WORDS);
    assert!(meet_with(link_to(7, 9), accepting(), plain(), None).is_ok());
    assert!(meet_with(link_to(7, 9), accepting(), with_passwords(&["a"]), None).is_ok());
}
