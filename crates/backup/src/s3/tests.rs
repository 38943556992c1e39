//! Tests how the S3 client handles errors and malformed responses. The tests in `tests/processes`
//! use a real S3 server.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread::JoinHandle;
use std::time::Duration;

use super::exchange::{HttpExchange, Response};
use super::refusal::FailureKind;
use super::*;

const BEGUN: (u16, &str) = (200, "<R><UploadId>u</UploadId></R>");
const PART: (u16, &str) = (200, "<R><ETag>e</ETag></R>");
/// Makes the mock server close the connection instead of responding.
const LOST: (u16, &str) = (0, "");

fn bucket_with(options: Options) -> Bucket {
    let is_key = |name: &str| name.contains("_KEY") || name == "AWS_SESSION_TOKEN";
    let settings = options.complete(&|it| is_key(it).then(|| format!("{}/1", it.to_lowercase())));
    Bucket::new(Location::parse("s3://abc/p q").unwrap(), settings.unwrap()).unwrap()
}

/// Returns a bucket whose mock server sends these responses in order, and a thread that returns the
/// request heads. An empty line in a response separates its headers from its body.
fn answering_with(options: Options, answers: &[(u16, &str)]) -> (Bucket, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = endpoint(&format!("http://{}", listener.local_addr().unwrap())).ok();
    let answers =
        Vec::from_iter(answers.iter().map(|(status, body)| (*status, (*body).to_owned())));
    let answer = move |(status, mut text): (u16, String)| {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        stream.read_exact(&mut vec![0; length.map_or(0, |it| it.parse().unwrap())]).unwrap();
        if !text.contains("\r\n\r\n") {
            text = format!("content-length: {}\r\n\r\n{text}", text.len());
        }
        if status != LOST.0 {
            let answer = format!("HTTP/1.1 {status} X\r\n{text}");
            stream.get_mut().write_all(answer.as_bytes()).unwrap();
        }
        head
    };
    let server = std::thread::spawn(move || answers.into_iter().map(answer).collect());
    (bucket_with(Options { endpoint, ..options }), server)
}

fn answering(answers: &[(u16, &str)]) -> (Bucket, JoinHandle<Vec<String>>) {
    answering_with(Options::default(), answers)
}

fn error(code: &str) -> String {
    format!(" <Error><Code>{code}</Code></Error>")
}

fn answer(status: u16, body: String) -> Response {
    let (status, headers) = (status.try_into().unwrap(), hyper::HeaderMap::new());
    Response { status, headers, body: body.into() }
}

fn write(bucket: &Bucket, bytes: &[u8]) -> io::Result<()> {
    let mut upload = bucket.create("a", 0)?;
    upload.write_all(bytes)?;
    upload.finish().map(drop)
}

#[test]
fn a_listing_reads_all_pages_and_retries_a_busy_server() {
    let item = |key: &str| format!("<Contents><Key>{key}</Key><Size>3</Size></Contents>");
    let more = "<IsTruncated>true</IsTruncated><NextContinuationToken>t=</NextContinuationToken>";
    let first = format!("<L xmlns='x'>{}{}{more}</L>", item("p q/a"), item("p q/a/deeper"));
    let last = format!("<L>{}</L>", item("p q/a&amp;b"));
    let (bucket, server) = answering(&[(200, &first), (503, ""), (200, &last)]);
    let names = Vec::from_iter(bucket.list("a").unwrap().into_iter().map(|file| file.name));
    assert_eq!(names, ["a", "a&b"]);
    let request = server.join().unwrap().remove(2);
    assert!(request.contains("continuation-token=t%3D&list-type=2&prefix=p%20q%2Fa&"), "{request}");
    assert!(request.contains("X-Amz-Security-Token=aws_session_token%2F1&"), "{request}");
}

#[test]
fn an_s3_copy_is_retried_if_its_200_response_has_an_error_or_a_blank_body() {
    let answers = [(200, &*error("InternalError")), (200, "  "), (403, &error("AccessDenied"))];
    let (bucket, server) = answering(&answers);
    let error = bucket.rename(&File { name: "a".to_owned(), bytes: 1 }, "b").unwrap_err();
    assert!(error.to_string().contains("AccessDenied") && error.to_string().contains("s3-sse"));
    assert!(server.join().unwrap().iter().all(|request| request.starts_with("PUT")));
}

#[test]
fn the_retry_duration_depends_on_the_error_and_the_request() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, "aws_access_key_id=a\naws_secret_access_key=b").unwrap();
    let (endpoint, credentials_file) =
        (endpoint("http://localhost").ok(), Some(file.path().into()));
    let fixed = bucket_with(Options { endpoint: endpoint.clone(), ..Options::default() });
    let renewed = bucket_with(Options { endpoint, credentials_file, ..Options::default() });
    let part = Request::of_transfer("write", Method::Put, String::new());
    let list = Request::new("list", Method::Get, String::new());
    // `expected` is the retry time in seconds for a listing, for the upload of a part, and for the
    // upload of a part with credentials that can't be renewed.
    for (status, code, expected) in [
        (503, "SlowDown", Some([10, 300, 300])),
        (500, "InternalError", Some([10, 300, 300])),
        (200, "InternalError", Some([10, 300, 300])),
        (429, "", Some([10, 300, 300])),
        (524, "", Some([10, 300, 300])),
        (400, "RequestTimeout", Some([10, 300, 300])),
        (400, "IncompleteBody", Some([10, 300, 300])),
        (409, "OperationAborted", Some([10, 300, 300])),
        (400, "BadDigest", Some([10, 10, 10])),
        (400, "ExpiredToken", Some([0, 300, 0])),
        (403, "SignatureDoesNotMatch", Some([0, 10, 0])),
        (403, "AccessDenied", None),
        (404, "NoSuchUpload", None),
        (501, "NotImplemented", None),
        (507, "", None),
    ] {
        let seconds = |(bucket, request): (&Bucket, &Request)| {
            let cause = refusal::cause(request, &answer(status, error(code))).unwrap();
            bucket.client.patience(request, cause).map(|it| it.as_secs())
        };
        let found = [(&renewed, &list), (&renewed, &part), (&fixed, &part)].map(seconds);
        assert_eq!(found, expected.map_or([None; 3], |it| it.map(Some)), "{status} {code}");
    }
    assert_eq!(fixed.client.patience(&list, FailureKind::Unreachable), Some(Duration::ZERO));
}

#[test]
fn uploads_send_content_md5_and_only_requests_that_create_objects_send_sse_headers() {
    let encryption = Encryption::new(None, Some("alias/k")).unwrap();
    let (damaged, done, one) = (error("BadDigest"), (200, "<R/>"), (200, "x"));
    let answers = [(400, &*damaged), done, BEGUN, PART, PART, done, done, one, done];
    let (bucket, server) = answering_with(Options { encryption, ..Options::default() }, &answers);
    write(&bucket, b"abc").unwrap();
    write(&bucket, &vec![0; (8 << 20) + 1]).unwrap();
    bucket.rename(&File { name: "a".to_owned(), bytes: 1 }, "b").unwrap();
    let requests = server.join().unwrap();
    let with = |words| Vec::from_iter((0..9).filter(|at| requests[*at].contains(words)));
    assert_eq!(with("content-md5: kAFQmDzST7DWlj99KOF/cg==\r\n"), [0, 1]);
    assert_eq!(with("SignedHeaders=content-md5%3B"), [0, 1, 3, 4]);
    assert_eq!(with("encryption: aws:kms\r\n"), [0, 1, 2, 6]);
    assert_eq!(with("encryption-aws-kms-key-id: alias/k\r\n"), [0, 1, 2, 6]);
    assert!(Encryption::new(Some("AES256"), Some("k")).is_err());
}

#[test]
fn a_multipart_upload_with_a_lost_final_response_succeeds_if_the_object_exists() {
    let bytes = (8 << 20) + 1;
    let (gone, whole) = (error("NoSuchUpload"), format!("content-length: {bytes}\r\n\r\n"));
    let ending = [LOST, (404, ""), (404, &gone), (200, "other"), (404, &gone), (200, &whole)];
    let (bucket, server) = answering(&[&[BEGUN, PART, PART], &ending[..]].concat());
    write(&bucket, &vec![0; bytes]).unwrap();
    assert!(server.join().unwrap()[8].starts_with("HEAD /abc/p%20q/a?"));
}

#[test]
fn an_interrupted_download_resumes_and_rejects_a_wrong_range() {
    let range = |first, text| {
        let bytes = 6 - first;
        format!("content-length: {bytes}\r\ncontent-range: bytes {first}-5/6\r\n\r\n{text}")
    };
    let answers = [range(0, "ab"), range(2, ""), range(2, "cdef"), range(1, "bcdef")];
    let (bucket, server) = answering(&answers.each_ref().map(|text| (206, text.as_str())));
    let read = || io::read_to_string(bucket.open(&File { name: "a".to_owned(), bytes: 6 })?);
    assert_eq!(read().unwrap(), "abcdef");
    assert!(read().unwrap_err().to_string().contains("not send a valid S3 response"));
    assert!(server.join().unwrap()[2].contains("range: bytes=2-5\r\n"));
}

#[test]
fn later_requests_are_signed_with_the_date_and_region_from_an_s3_error_response() {
    let late = format!("date: Sat, 01 Jan 2000 00:00:00 GMT\r\n\r\n{}", error("AccessDenied"));
    let elsewhere = "<Error><Region>eu-west-1</Region></Error>";
    let moved = "x-amz-bucket-region: eu-west-2\r\nlocation: http://localhost:1\r\n\r\n";
    let answers = [(403, &*late), (400, elsewhere), (200, "<L/>"), (403, &late), (301, moved)];
    let (bucket, server) = answering(&answers);
    bucket.list("").unwrap();
    assert_eq!(bucket.list("").unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    assert!(bucket.list("").unwrap_err().to_string().contains("region is eu-west-2: check"));
    assert!(server.join().unwrap()[2].contains("%2F20000101%2Feu-west-1%2F"));
}

#[test]
fn the_aws_endpoint_follows_the_region_and_stays_in_its_partition() {
    let ca = concat!(env!("CARGO_MANIFEST_DIR"), "/../tls/tests/data/authority.pem");
    for (region, named, host) in [
        ("us-east-1", "eu-west-1", "abc.s3.eu-west-1.amazonaws.com"),
        ("cn-north-1", "cn-northwest-1", "abc.s3.cn-northwest-1.amazonaws.com.cn"),
        ("eusc-de-east-1", "us-east-1", "abc.s3.eusc-de-east-1.amazonaws.eu"),
        ("us-gov-west-1", "other.example/", "abc.s3.us-gov-west-1.amazonaws.com"),
    ] {
        // Nothing is sent: the URL is only made.
        let (region, ca) = (Some(region.to_owned()), Some(ca.into()));
        let client = bucket_with(Options { region, ca, ..Options::default() }).client;
        client.correct_region(&answer(301, format!("<Error><Region>{named}</Region></Error>")));
        let list = Request::new("list", Method::Get, String::new());
        let url = client.signed(&list, &rusty_s3::Credentials::new("a", "b"));
        assert_eq!(url.host_str(), Some(host));
    }
}

#[test]
fn a_request_to_an_unresponsive_server_times_out() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = endpoint(&format!("http://{}", listener.local_addr().unwrap())).unwrap();
    let (request, silence) = (&Request::new("list", Method::Get, String::new()), Duration::ZERO);
    let outcome =
        HttpExchange { request, url, connector: None, silence, is_stopped: &|| false }.run();
    assert!(outcome.is_err_and(|error| error.to_string().contains("no answer within")));
}

#[test]
fn an_upload_that_is_stopped_is_still_aborted() {
    static IS_STOPPED: AtomicBool = AtomicBool::new(false);
    let (mut bucket, server) = answering(&[BEGUN, PART, (204, "")]);
    bucket.stop_when(|| IS_STOPPED.load(Relaxed));
    let mut upload = bucket.create("a", 0).unwrap();
    upload.write_all(&vec![0; (8 << 20) + 1]).unwrap();
    IS_STOPPED.store(true, Relaxed);
    assert!(upload.finish().unwrap_err().to_string().contains("stopped"));
    assert!(server.join().unwrap()[2].starts_with("DELETE"));
}

#[test]
fn a_large_object_is_copied_in_ranges_and_a_broken_copy_is_aborted() {
    let (bucket, server) = answering(&[BEGUN, PART, (403, ""), (204, "")]);
    let file = File { name: "a".to_owned(), bytes: COPIED_BYTES_MAX + 5 };
    bucket.rename(&file, "b").unwrap_err();
    let requests = server.join().unwrap();
    assert!(requests[1].contains("x-amz-copy-source: /abc/p%20q/a\r\n"), "{requests:?}");
    assert!(requests[1].contains("range: bytes=0-1073741823\r\n"), "{requests:?}");
    assert!(requests[2].contains("range: bytes=1073741824-1073741828\r\n"), "{requests:?}");
    assert!(requests[3].starts_with("DELETE /abc/p%20q/b?") && requests[3].contains("uploadId=u"));
}

#[test]
fn secrets_that_a_server_repeats_stay_out_of_the_error() {
    let said = "aws_secret_access_key/1 aws_session_token/1 ?X-Amz-Token=aws_session_token%2F1";
    let (bucket, _) = answering(&[(403, &format!("<Error><Message>no {said}</Message></Error>"))]);
    let error = bucket.list("").unwrap_err().to_string();
    assert!(error.contains("403 no") && !error.contains("aws_"), "{error}");
}

#[test]
fn list_after_stops_paging_early_only_if_the_server_returns_sorted_names() {
    let page = |names: &[&str], is_truncated| {
        let item = |name| format!("<Contents><Key>p q/{name}</Key><Size>1</Size></Contents>");
        let items = String::from_iter(names.iter().map(item));
        let next = "<NextContinuationToken>t</NextContinuationToken>";
        format!("<R>{items}<IsTruncated>{is_truncated}</IsTruncated>{next}</R>")
    };
    for pages in [
        vec![page(&["a", "b"], true), page(&["c", "d", "e"], true)],
        vec![page(&["e", "d", "a"], true), page(&["c"], false)],
    ] {
        let (bucket, server) = answering(&Vec::from_iter(pages.iter().map(|it| (200, &**it))));
        let names = bucket.list_after("", "b", 2).unwrap().into_iter().map(|file| file.name);
        assert_eq!(Vec::from_iter(names), ["c", "d"]);
        assert!(server.join().unwrap()[0].contains("start-after=p%20q%2Fb"));
    }
}

#[test]
fn an_object_in_cold_storage_is_not_blamed_on_the_credentials() {
    let (bucket, _server) = answering(&[(403, &error("InvalidObjectState"))]);
    let file = File { name: "old".to_owned(), bytes: 9 };
    let error = bucket.open(&file).and_then(io::read_to_string).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    assert!(error.to_string().contains("cold storage class"), "{error}");
}
