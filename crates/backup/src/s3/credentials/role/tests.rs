//! Tests the credential providers against mock servers on the loopback interface. The addresses of
//! AWS are only compared as values, through `address`, which has no HTTP client.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use tempfile::NamedTempFile;

use super::RoleSource::{Auto, Container, Instance, WebIdentity};
use super::*;
use crate::destination::Destination as _;
use crate::s3::{Bucket, Location, Options, endpoint};

const FULL_URI: &str = "AWS_CONTAINER_CREDENTIALS_FULL_URI";
const RELATIVE_URI: &str = "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI";
const MODE: &str = "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE";
const WEB_TOKEN: (&str, &str) = ("AWS_WEB_IDENTITY_TOKEN_FILE", "token");
const ARN: (&str, &str) = ("AWS_ROLE_ARN", "arn:aws:iam::1:role/a+b");
/// Instead of a status: the server closes the connection.
const CLOSED: u16 = 0;
/// Instead of a status: the server never responds.
const SILENT: u16 = 1;
/// Instead of a status: the server sends a successful response at 100 bytes per second.
const SLOW: u16 = 2;
const HOUR: i64 = 3600;

/// A server that sends the given replies in order.
struct Mock {
    url: String,
    requests: Receiver<String>,
    token: NamedTempFile,
}

impl Mock {
    fn new(replies: &[(u16, &str)]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let replies = Vec::from_iter(replies.iter().map(|it| (it.0, it.1.to_owned())));
        let (sender, requests) = mpsc::channel();
        thread::spawn(move || {
            for (status, body) in replies {
                serve(&listener, &sender, status, &body);
            }
        });
        let token = NamedTempFile::new().unwrap();
        fs::write(&token, "secret-1\n").unwrap();
        Self { url, requests, token }
    }

    /// An environment in which all three providers are this server.
    fn variable(&self, name: &str) -> Option<String> {
        match name {
            FULL_URI => Some(format!("{}/v1/credentials?id=secret", self.url)),
            "AWS_ENDPOINT_URL_STS" | "AWS_EC2_METADATA_SERVICE_ENDPOINT" => Some(self.url.clone()),
            "AWS_ROLE_ARN" => Some(ARN.1.to_owned()),
            "AWS_CONTAINER_AUTHORIZATION_TOKEN" => Some("Basic secret".to_owned()),
            "AWS_METADATA_SERVICE_TIMEOUT" => Some("60".to_owned()),
            _ if name.ends_with("_TOKEN_FILE") => Some(self.token.path().display().to_string()),
            _ => None,
        }
    }

    fn role(&self, source: RoleSource) -> RoleCredentials {
        RoleCredentials::new(source, "eu-west-1", &|name| self.variable(name)).unwrap()
    }

    fn requests(&self) -> Vec<String> {
        self.requests.try_iter().collect()
    }
}

fn serve(listener: &TcpListener, requests: &mpsc::Sender<String>, status: u16, body: &str) {
    let (mut stream, _) = listener.accept().unwrap();
    let mut reader = BufReader::new(&stream);
    let mut request = String::new();
    while reader.read_line(&mut request).unwrap() > 2 {}
    let length = request.lines().find_map(|line| line.strip_prefix("content-length: "));
    let length: u64 = length.map_or(0, |it| it.parse().unwrap());
    reader.take(length).read_to_string(&mut request).unwrap();
    requests.send(request).unwrap();
    let headers = format!("location: /moved\r\ncontent-length: {}\r\n\r\n", body.len());
    match status {
        CLOSED => {}
        SILENT => drop(stream.read_to_end(&mut Vec::new())),
        SLOW => {
            write!(stream, "HTTP/1.1 200 X\r\n{headers}").unwrap();
            for byte in body.bytes() {
                thread::sleep(Duration::from_millis(10));
                if stream.write_all(&[byte]).is_err() {
                    break;
                }
            }
        }
        _ => write!(stream, "HTTP/1.1 {status} X\r\n{headers}{body}").unwrap(),
    }
}

/// The tests' clock starts in 2096, so that no credentials have expired by the real clock.
fn time(seconds: i64) -> Timestamp {
    Timestamp::from_second(4_000_000_000 + seconds).unwrap()
}

fn json(key: &str, expires: i64) -> String {
    let keys = format!(r#""AccessKeyId": "{key}", "SecretAccessKey": "secret", "Token": "t=""#);
    format!(r#"{{"Code": "Success", {keys}, "Expiration": "{}"}}"#, time(expires))
}

fn xml(key: &str, expires: i64) -> String {
    format!(
        "<AssumeRoleWithWebIdentityResponse xmlns='https://sts.amazonaws.com/doc/2011-06-15/'>\n\
         <AssumeRoleWithWebIdentityResult><Credentials>\n<SessionToken>t=</SessionToken>\n\
         <SecretAccessKey>secret</SecretAccessKey><Expiration>{}</Expiration>\
         <AccessKeyId>{key}</AccessKeyId></Credentials></AssumeRoleWithWebIdentityResult>\
         </AssumeRoleWithWebIdentityResponse>",
        time(expires)
    )
}

#[track_caller]
fn key_at(role: &RoleCredentials, seconds: i64) -> String {
    let keys = role.keys(|| time(seconds)).unwrap();
    assert_eq!((keys.secret(), keys.token()), ("secret", Some("t=")));
    keys.key().to_owned()
}

#[track_caller]
fn assert_fails(role: &RoleCredentials, expected: &str) {
    let text = role.keys(|| time(0)).unwrap_err();
    assert!(text.contains(expected) && !text.contains("secret"), "{text}");
}

/// Returns the URL that `variables` select. Nothing is sent.
fn address(source: RoleSource, variables: &[(&str, &str)]) -> Result<String, String> {
    let variable = |name: &str| Some(variables.iter().find(|it| it.0 == name)?.1.to_owned());
    Ok(Provider::new(source, "eu-west-1", &variable)?.server().1.to_string())
}

#[test]
fn the_environment_selects_the_provider_and_its_address() {
    let (task, china) = ((RELATIVE_URI, "/v2/a"), ("AWS_REGION", "cn-north-1"));
    let s3 = ("AWS_ENDPOINT_URL", "http://localhost");
    for (source, variables, expected) in [
        (Auto, vec![], "http://169.254.169.254/"),
        (Instance, vec![task, (MODE, "IPv6")], "http://[fd00:ec2::254]/"),
        (Auto, vec![task, (FULL_URI, "http://localhost")], "http://169.254.170.2/v2/a"),
        (Auto, vec![(FULL_URI, "http://169.254.170.23/v1")], "http://169.254.170.23/v1"),
        (Auto, vec![(FULL_URI, "http://[fd00:ec2::23]/v1")], "http://[fd00:ec2::23]/v1"),
        (Auto, vec![(FULL_URI, "https://a.example/")], "https://a.example/"),
        (Auto, vec![task, WEB_TOKEN, ARN, s3], "https://sts.eu-west-1.amazonaws.com/"),
        (Auto, vec![WEB_TOKEN, ARN, china], "https://sts.cn-north-1.amazonaws.com.cn/"),
    ] {
        assert_eq!(address(source, &variables).unwrap(), expected);
        assert!(!http::is_loopback(&endpoint(expected).unwrap()), "{expected}");
    }
}

#[test]
fn an_invalid_environment_is_refused_instead_of_selecting_another_identity() {
    for (source, variable, advice) in [
        (Auto, WEB_TOKEN, "AWS_ROLE_ARN"),
        (WebIdentity, ARN, "annotate the service account"),
        (Container, ARN, "ECS task role"),
        (Auto, (RELATIVE_URI, "secret"), "start with a slash"),
        (Auto, (FULL_URI, "http://a.example/secret"), "loopback"),
        (Auto, (FULL_URI, "http://me:secret@localhost"), "without credentials"),
        (Auto, ("AWS_EC2_METADATA_DISABLED", "True"), "unset AWS_EC2_METADATA_DISABLED"),
        (Auto, (MODE, "6"), "IPv4 or IPv6"),
    ] {
        let text = address(source, &[variable]).unwrap_err();
        assert!(text.contains(advice) && !text.contains("secret"), "{text}");
    }
    for timeout in ["0", "61", "soon"] {
        assert!(HttpClient::new(&|_| Some(timeout.to_owned())).is_err(), "{timeout}");
    }
}

#[test]
fn loading_settings_or_using_a_credentials_file_never_contacts_the_role_provider() {
    let mock = Mock::new(&[(200, &xml("A", HOUR))]);
    let complete = |options: Options| options.complete(&|name| mock.variable(name));
    assert!(complete(Options::default()).unwrap_err().contains("set s3-role-source"));
    let options = Options { role_source: Some(Auto), ..Options::default() };
    assert!(complete(options.clone()).unwrap().credentials.is_renewable());
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, "aws_access_key_id=F\naws_secret_access_key=f").unwrap();
    let settings = complete(Options { credentials_file: Some(file.path().into()), ..options });
    assert_eq!(settings.unwrap().credentials.keys().unwrap().key(), "F");
    assert!(mock.requests().is_empty());
}

#[test]
fn pod_identity_and_irsa_renew_before_expiry_with_the_rotated_token() {
    let form = "\r\n\r\nAction=AssumeRoleWithWebIdentity&Version=2011-06-15\
                &RoleArn=arn%3Aaws%3Aiam%3A%3A1%3Arole%2Fa%2Bb&RoleSessionName=quorate\
                &WebIdentityToken=";
    for (source, first, second, start, before_token) in [
        (Container, json("A", HOUR), json("B", 2 * HOUR), "GET /v1/cred", "authorization: "),
        (WebIdentity, xml("A", HOUR), xml("B", 2 * HOUR), "POST / ", form),
    ] {
        let mock = Mock::new(&[(200, &first), (200, &second)]);
        let role = mock.role(source);
        assert_eq!(key_at(&role, 0), "A");
        fs::write(&mock.token, "secret-2").unwrap();
        assert_eq!([HOUR - 301, HOUR - 300].map(|at| key_at(&role, at)), ["A", "B"]);
        for (request, token) in mock.requests().iter().zip(["secret-1", "secret-2"]) {
            assert!(request.starts_with(start), "{request}");
            assert!(request.contains(&format!("{before_token}{token}")), "{request}");
        }
    }
}

#[test]
fn a_container_token_is_optional_and_can_come_from_a_variable() {
    for (unset, expected) in [("TOKEN_FILE", Some("Basic secret")), ("TOKEN", None)] {
        let mock = Mock::new(&[(200, &json("A", HOUR))]);
        let variable = |name: &str| if name.contains(unset) { None } else { mock.variable(name) };
        assert_eq!(key_at(&RoleCredentials::new(Container, "r", &variable).unwrap(), 0), "A");
        let request = mock.requests().remove(0);
        assert_eq!(request.lines().find_map(|it| it.strip_prefix("authorization: ")), expected);
    }
}

#[test]
fn each_renewal_on_ec2_starts_a_session_and_looks_up_the_role() {
    let (first, second) = (json("A", HOUR), json("B", 2 * HOUR));
    let bodies = ["t1", "r1\n", first.as_str(), "t2", "r2", second.as_str()];
    let mock = Mock::new(&bodies.map(|body| (200, body)));
    let role = mock.role(Instance);
    assert_eq!([0, 1, HOUR].map(|at| key_at(&role, at)), ["A", "A", "B"]);
    let roles = "GET /latest/meta-data/iam/security-credentials/";
    for (session, number) in mock.requests().chunks(3).zip([1, 2]) {
        assert!(session[0].starts_with("PUT /latest/api/token "), "{session:?}");
        assert!(session[0].contains("x-aws-ec2-metadata-token-ttl-seconds: 300\r\n"));
        assert!(session[1].starts_with(&format!("{roles} ")), "{session:?}");
        assert!(session[2].starts_with(&format!("{roles}r{number} ")), "{session:?}");
        let token = format!("x-aws-ec2-metadata-token: t{number}\r\n");
        assert!(session[1].contains(&token) && session[2].contains(&token), "{session:?}");
    }
}

#[test]
fn credentials_outlast_an_outage_of_the_provider_until_s3_rejects_them() {
    let (expired, brief, last) = (json("A", -HOUR), json("B", 80), json("C", HOUR));
    let mock = Mock::new(&[(200, &expired), (500, ""), (200, &brief), (200, &last), (503, "")]);
    let role = mock.role(Container);
    for (at, key, requests) in
        [(0, "A", 1), (29, "A", 0), (30, "A", 1), (59, "A", 0), (60, "B", 1), (70, "C", 1)]
    {
        assert_eq!((key_at(&role, at).as_str(), mock.requests().len()), (key, requests), "{at}");
    }
    role.forget();
    assert_fails(&role, "status 503; try again later");
}

#[test]
fn failures_name_the_cause_and_the_remedy_without_secrets() {
    let denied = "<ErrorResponse><Error><Code>AccessDenied</Code>\
                  <Message>secret-1 is wrong</Message></Error></ErrorResponse>";
    let untrusted = r#"{"Code": "AssumeRoleUnauthorizedAccess"}"#;
    let session = (200, "secret");
    for (source, replies, expected) in [
        (WebIdentity, vec![(403, denied)], "403 AccessDenied: ... is wrong; check the role's"),
        (WebIdentity, vec![(200, "<R><SecretAccessKey>secret")], "unexpected response"),
        (Container, vec![(400, "secret-1 has\x1b expired\n")], "400 ... has expired; check"),
        (Container, vec![(200, r#"{"SecretAccessKey": "secret"#)], "unexpected response"),
        (Container, vec![(200, r#"{"AccessKeyId": "A B"}"#)], "contains whitespace"),
        (Container, vec![(307, "")], "status 307"),
        (Container, vec![(CLOSED, "")], "check that the agent runs"),
        (Instance, vec![(403, "")], "enable IMDSv2"),
        (Instance, vec![session, (404, "<html>")], "404; attach an IAM role"),
        (Instance, vec![session, (429, "")], "429; try again later"),
        (Instance, vec![session, (200, "r"), (200, untrusted)], "UnauthorizedAccess; check"),
    ] {
        let mock = Mock::new(&replies);
        assert_fails(&mock.role(source), expected);
    }
    let mock = Mock::new(&[(500, "")]);
    for token in [String::new(), "secret\nsecret".to_owned(), "x".repeat(65 << 10)] {
        fs::write(&mock.token, token).unwrap();
        assert_fails(&mock.role(Container), "one token on one line");
    }
    fs::remove_file(&mock.token).unwrap();
    assert_fails(&mock.role(WebIdentity), "can't read the token file");
}

#[test]
fn a_silent_or_trickling_provider_times_out() {
    for (source, status, expected) in
        [(Instance, SILENT, "HttpPutResponseHopLimit"), (Container, SLOW, "timed out after 1 s")]
    {
        let mock = Mock::new(&[(status, &" ".repeat(10_000))]);
        let http =
            HttpClient::new(&|name| name.ends_with("TIMEOUT").then(|| "1".to_owned())).unwrap();
        assert_fails(&RoleCredentials { http, ..mock.role(source) }, expected);
    }
}

#[test]
fn concurrent_requests_share_one_slow_renewal() {
    let mock = Mock::new(&[(SLOW, &json("A", HOUR)), (200, &json("B", HOUR))]);
    let role = mock.role(Container);
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| assert_eq!(key_at(&role, 0), "A"));
        }
    });
    assert_eq!(mock.requests().len(), 1);
}

#[test]
fn an_s3_request_retries_the_provider_and_replaces_rejected_credentials() {
    let flaky = "<ErrorResponse><Error><Code>InvalidIdentityToken</Code></Error></ErrorResponse>";
    let sts = Mock::new(&[(400, flaky), (200, &xml("A", HOUR)), (200, &xml("B", HOUR))]);
    let s3 = Mock::new(&[(400, "<Error><Code>ExpiredToken</Code></Error>"), (200, "<L/>")]);
    let endpoint = Some(endpoint(&s3.url).unwrap());
    let options = Options { endpoint, role_source: Some(Auto), ..Options::default() };
    let settings = options.complete(&|name| sts.variable(name)).unwrap();
    Bucket::new(Location::parse("s3://abc").unwrap(), settings).unwrap().list("").unwrap();
    let request = s3.requests().remove(1);
    assert!(request.contains("Credential=B%2F") && request.contains("Token=t%3D"), "{request}");
}
