//! Tests encrypted connections between members over an in-process network.

use std::future::{Future, poll_fn};
use std::io;
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::task::Poll;

use quorate_env::cipher::{Cipher, CredentialKind, EncryptedStream};
use quorate_env::local::Network;
use quorate_env::real::{Executor, env};
use quorate_env::{Env, Net, Stream};
use quorate_tls::{MemberCipher, MemberFiles, Pair};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

fn data(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data").join(name)
}

/// Creates the cipher of a member that presents the certificate `name`. If `ca` is set, the member
/// requires certificates signed by that CA.
fn with_files(env: &Env, name: &str, ca: Option<&str>) -> MemberCipher {
    let pair = Pair::new(data(&format!("{name}.pem")), data(&format!("{name}.key")));
    let mut files = MemberFiles::new(pair);
    files.authorities = ca.map(data);
    MemberCipher::with_files(env, files).unwrap().0
}

fn run<T>(work: impl Future<Output = T>) -> T {
    Executor::new().unwrap().run(work)
}

async fn both<A, B>(one: impl Future<Output = A>, other: impl Future<Output = B>) -> (A, B) {
    let (mut one, mut other, mut done) = (pin!(one), pin!(other), (None, None));
    poll_fn(|cx| {
        if done.0.is_none()
            && let Poll::Ready(it) = one.as_mut().poll(cx)
        {
            done.0 = Some(it);
        }
        if done.1.is_none()
            && let Poll::Ready(it) = other.as_mut().poll(cx)
        {
            done.1 = Some(it);
        }
        if done.0.is_some() && done.1.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    (done.0.unwrap(), done.1.unwrap())
}

/// The two ends of a new connection.
async fn connection() -> (Box<dyn Stream>, Box<dyn Stream>) {
    let network = Network::new();
    let mut listener = network.host("acceptor").listen("acceptor:1").unwrap();
    let dialler = network.host("dialler");
    let dialling = dialler.connect("acceptor:1");
    let (ours, theirs) = both(dialling, poll_fn(|cx| listener.poll_accept(cx))).await;
    (ours.unwrap(), theirs.unwrap())
}

/// Does a handshake, and sends a message in each direction: an acceptor may refuse a certificate
/// after the dialler has finished its handshake. Returns both bindings.
async fn meet(dialler: &MemberCipher, acceptor: &MemberCipher) -> io::Result<[[u8; 32]; 2]> {
    let (ours, theirs) = connection().await;
    let dialling = async {
        let EncryptedStream { mut stream, binding } =
            dialler.dialled(ours, acceptor.shows()).await?;
        stream.write_all(b"hello").await?;
        stream.flush().await?;
        let mut heard = [0; 5];
        stream.read_exact(&mut heard).await?;
        assert_eq!(&heard, b"HELLO");
        Ok(binding)
    };
    let accepting = async {
        let EncryptedStream { mut stream, binding } = acceptor.accepted(theirs).await?;
        let mut heard = [0; 5];
        stream.read_exact(&mut heard).await?;
        stream.write_all(&heard.to_ascii_uppercase()).await?;
        stream.flush().await?;
        Ok(binding)
    };
    let (ours, theirs): (io::Result<_>, io::Result<_>) = both(dialling, accepting).await;
    Ok([ours?, theirs?])
}

#[test]
fn the_channel_binding_is_equal_at_both_ends_and_unique_per_connection() {
    run(async {
        let env = env();
        let (one, other) = (MemberCipher::new(&env).unwrap(), MemberCipher::new(&env).unwrap());
        assert_eq!((one.shows(), one.is_required()), (CredentialKind::Key, false));
        let [first, same] = meet(&one, &other).await.unwrap();
        let [second, _] = meet(&one, &other).await.unwrap();
        assert_eq!(first, same);
        assert_ne!(first, second);
        assert_ne!(first, [0; 32]);
    });
}

#[test]
fn certificates_can_be_introduced_member_by_member_and_then_required() {
    run(async {
        let env = env();
        let without = MemberCipher::new(&env).unwrap();
        let shows = with_files(&env, "server", None);
        let wants = with_files(&env, "client", Some("authority.pem"));
        let pairs = [(&without, &shows), (&shows, &without), (&shows, &wants), (&wants, &shows)];
        for (place, (dialler, acceptor)) in pairs.into_iter().enumerate() {
            meet(dialler, acceptor).await.unwrap_or_else(|error| panic!("{place}: {error}"));
        }
        assert!(wants.is_required() && !shows.is_required());
        assert_eq!(wants.certificates().len(), 1);
        // 2120-01-01, as `openssl x509 -enddate` says.
        assert_eq!(wants.certificates()[0].expires_s, 4_733_510_400);
        for strange in
            [without, with_files(&env, "intruder", None), with_files(&env, "expired", None)]
        {
            for (dialler, acceptor) in [(&strange, &wants), (&wants, &strange)] {
                let error = meet(dialler, acceptor).await.unwrap_err();
                assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{error}");
            }
        }
    });
}
