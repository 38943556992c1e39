//! Tests certificates and revocation lists as operators typically create them with openssl, and the
//! errors for common mistakes in these files.

use quorate_tls::UserField;

use super::*;

fn trusting(ca: &str, shows: Option<&str>) -> Connector {
    Connector::new(Some(&data(&format!("{ca}.pem"))), shows.map(pair).as_ref()).unwrap()
}

fn said(outcome: io::Result<Vec<u8>>) -> String {
    outcome.map_or_else(|error| error.to_string(), |_| "accepted".to_owned())
}

fn requiring(ca: &str, revoked: Option<&Path>) -> Files {
    let mut clients = Clients::new(data(&format!("{ca}.pem")));
    clients.revoked = revoked.map(Path::to_owned);
    let mut files = files(&["server"]);
    files.clients = Some(clients);
    files
}

/// A file in `dir` with these files of `data`, one after the other.
fn joined(dir: &Path, names: &[&str]) -> PathBuf {
    let texts = names.iter().map(|name| std::fs::read_to_string(data(name)).unwrap());
    let path = dir.join(names.join("+"));
    std::fs::write(&path, texts.collect::<String>()).unwrap();
    path
}

fn refusal(files: Files) -> String {
    run(async { Acceptor::new(&env(), files).map(drop).unwrap_err().to_string() })
}

#[test]
fn a_server_may_have_a_self_signed_certificate_or_one_of_version_1() {
    for (shown, ca, expected) in [
        ("self-signed", "self-signed", "accepted"),
        ("marked", "plain", "accepted"),
        ("version-1", "plain", "accepted"),
        ("self-signed", "plain", "not signed by a trusted CA"),
        ("namesake", "self-signed", "has an invalid signature"),
        ("version-1-expired", "plain", "expired on 2020-02-01"),
        ("version-1-limited", "limited", "name constraints"),
        // The common name matches, but an intermediate CA has signed the certificate.
        ("below", "plain", "no host name in subjectAltName"),
    ] {
        let said = said(meet(files(&[shown]), trusting(ca, None)));
        assert!(said.contains(expected), "{shown} of {ca}: {said}");
    }
}

#[test]
fn a_common_name_counts_only_without_alternative_names() {
    for (shown, name, is_accepted) in [
        ("version-1", "LOCALHOST", true),
        ("version-1", "other.example", false),
        ("marked", "marked", false),
        ("marked", "n1.pods.example", true),
    ] {
        let outcome = meet(files(&[shown]), trusting("plain", None).named(name));
        assert_eq!(outcome.is_ok(), is_accepted, "{shown} as {name}: {outcome:?}");
    }
}

#[test]
fn a_client_may_have_a_self_signed_certificate_or_one_of_version_1() {
    for (shown, ca, expected) in [
        (Some("self-signed"), "self-signed", "accepted"),
        (Some("version-1"), "plain", "accepted"),
        (Some("below"), "plain", "accepted"),
        (Some("namesake"), "self-signed", "the peer rejected the local certificate"),
        (Some("version-1"), "authority", "the peer does not trust the CA"),
        (Some("version-1-expired"), "plain", "the certificate has expired"),
        (Some("version-1-limited"), "limited", "the peer rejected the local certificate"),
        (Some("marked"), "plain", "the certificate is not valid for this purpose"),
        (None, "plain", "it requires a certificate"),
    ] {
        let said = said(meet(requiring(ca, None), client(shown)));
        assert!(said.contains(expected), "{shown:?} of {ca}: {said}");
    }
}

#[test]
fn the_common_name_of_an_x509_v1_client_certificate_is_read_as_the_user_name() {
    run(async {
        let (env, network) = (env(), Network::new());
        let mut files = requiring("plain", None);
        files.clients.as_mut().unwrap().user = Some(UserField::CommonName);
        let (acceptor, _) = Acceptor::new(&env, files).unwrap();
        let mut listener = network.host("localhost").listen("localhost:0").unwrap();
        let net = TlsDialer::new(Arc::new(network.host("client")), client(Some("version-1")));
        let connecting = net.connect(&listener.local_addr());
        env.tasks.spawn(Box::pin(async move {
            let mut stream = connecting.await.unwrap();
            drop(stream.read_u8().await);
        }));
        let stream = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        assert_eq!(acceptor.accept(stream).await.unwrap().certified_names(), ["localhost"]);
    });
}

#[test]
fn a_certificate_is_revoked_if_any_list_names_it_or_its_ca() {
    let dir = tempfile::tempdir().unwrap();
    for (lists, revoked) in [
        (&["old.crl"][..], &[][..]),
        (&["old.crl", "new.crl"], &["version-1", "below"]),
        (&["new.crl", "old.crl"], &["version-1", "below"]),
        (&["version-1.crl"], &["version-1", "below"]),
        (&["old.crl", "revoked.crl", "middle.crl"], &["below"]),
    ] {
        let file = joined(dir.path(), lists);
        for shown in ["version-1", "below"] {
            let said = said(meet(requiring("plain", Some(&file)), client(Some(shown))));
            let expected =
                if revoked.contains(&shown) { "the certificate was revoked" } else { "accepted" };
            assert!(said.contains(expected), "{shown} with {lists:?}: {said}");
        }
    }
}

#[test]
fn a_revoked_ca_admits_no_client_even_if_it_is_trusted() {
    let dir = tempfile::tempdir().unwrap();
    let chain = std::fs::read_to_string(data("below.pem")).unwrap();
    let (own, middle) = chain.split_at(chain.rfind("-----BEGIN").unwrap());
    let (alone, trusted) = (dir.path().join("alone.pem"), dir.path().join("trusted.pem"));
    std::fs::write(&alone, own).unwrap();
    std::fs::write(&trusted, std::fs::read_to_string(data("plain.pem")).unwrap() + middle).unwrap();
    let shown = Pair::new(alone, data("below.key"));
    for (list, expected) in [("old.crl", "accepted"), ("new.crl", "the certificate was revoked")] {
        let mut files = requiring("plain", Some(&data(list)));
        files.clients.as_mut().unwrap().authorities.clone_from(&trusted);
        let connector = Connector::new(Some(&data("authority.pem")), Some(&shown)).unwrap();
        let said = said(meet(files, connector));
        assert!(said.contains(expected), "{list}: {said}");
    }
}

#[test]
fn a_crl_that_its_ca_did_not_sign_is_refused_with_its_file_name() {
    let said = refusal(requiring("self-signed", Some(&data("namesake.crl"))));
    assert!(said.contains("namesake.crl") && said.contains("not signed by that CA"), "{said}");
}

#[test]
fn a_server_name_override_is_required_at_its_address_and_accepted_at_any_other() {
    let at = |addr: &str, shown: &str| {
        run(async {
            let (env, network) = (env(), Network::new());
            let (acceptor, _) = Acceptor::new(&env, files(&[shown])).unwrap();
            let real = echo(&env, &network.host("localhost"), "localhost", acceptor);
            let stream = network.host("client").connect(&real).await.unwrap();
            let connector = client(None).named_at("localhost:1", "other.example");
            connector.connect(addr, stream).await.is_ok()
        })
    };
    assert!(at("localhost:1", "other") && !at("localhost:1", "server"));
    assert!(at("localhost:2", "other") && at("localhost:2", "server"));
    assert!(!at("localhost:2", "client"));
}

#[test]
fn a_file_that_is_not_pem_is_rejected_with_advice() {
    let dir = tempfile::tempdir().unwrap();
    let good = std::fs::read_to_string(data("server.pem")).unwrap();
    let path = dir.path().join("given");
    let utf16 = [0xfeff].into_iter().chain(good.encode_utf16()).flat_map(u16::to_le_bytes);
    for (bytes, expected) in [
        (good.replace('\n', "\\n").into_bytes(), "written out as \\n"),
        (good.replace('\n', " ").into_bytes(), "have become spaces"),
        (good.replace("CERTIFICATE", "CERTIFICATE REQUEST").into_bytes(), "signing request"),
        (good.replace("MII", "M?I").into_bytes(), "truncated or damaged"),
        (good.as_bytes()[..200].to_vec(), "truncated or damaged"),
        (b"LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0t".to_vec(), "base64 -d"),
        (vec![0x30, 0x82, 1, 0x7f, 0x30], "binary"),
        (utf16.collect(), "UTF-16"),
    ] {
        std::fs::write(&path, bytes).unwrap();
        let said = refusal(Files::new([Pair::new(&path, data("server.key"))]));
        assert!(said.contains("given") && said.contains(expected), "{expected}: {said}");
    }
    let key = std::fs::read_to_string(data("server.key")).unwrap();
    std::fs::write(&path, key.replace("PRIVATE", "ENCRYPTED PRIVATE")).unwrap();
    let backwards = joined(dir.path(), &["authority.pem", "server.pem"]);
    for (certificate, key, expected) in [
        (data("server.pem"), path, "the key has a password"),
        (data("server.pem"), data("p-521.key"), "generate a key with ECDSA on P-256"),
        (backwards, data("server.key"), "must come first"),
    ] {
        let said = refusal(Files::new([Pair::new(certificate, key)]));
        assert!(said.contains(expected), "{expected}: {said}");
    }
}

#[test]
fn a_client_says_that_a_port_does_not_speak_tls() {
    for answer in [&b"-ERR unknown command\r\n"[..], b""] {
        run(async {
            let (env, network) = (env(), Network::new());
            let mut listener = network.host("localhost").listen("localhost:0").unwrap();
            let addr = listener.local_addr();
            env.tasks.spawn(Box::pin(async move {
                let mut stream = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
                stream.write_all(answer).await.unwrap();
                stream.shutdown().await.unwrap();
                drop(stream.read_to_end(&mut Vec::new()).await);
            }));
            let net = TlsDialer::new(Arc::new(network.host("client")), client(None));
            let error = net.connect(&addr).await.map(drop).unwrap_err();
            assert!(error.to_string().contains("does not speak TLS"), "{error}");
        });
    }
}
