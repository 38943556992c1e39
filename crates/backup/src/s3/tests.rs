//! The answers that a healthy server does not give. `tests/processes` has a real one.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::thread::JoinHandle;

use super::*;

/// A bucket whose server gives these answers in turn, and then returns the heads of the requests.
fn answering(answers: &[(u16, &str)]) -> (Bucket, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let endpoint = endpoint(&format!("http://{}", listener.local_addr().unwrap())).ok();
    let answers =
        Vec::from_iter(answers.iter().map(|(status, body)| (*status, (*body).to_owned())));
    let answer = move |(status, body): (u16, String)| {
        let mut stream = BufReader::new(listener.accept().unwrap().0);
        let mut head = String::new();
        while stream.read_line(&mut head).unwrap() > 2 {}
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        stream.read_exact(&mut vec![0; length.map_or(0, |it| it.parse().unwrap())]).unwrap();
        let answer = format!("HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}", body.len());
        stream.get_mut().write_all(answer.as_bytes()).unwrap();
        head
    };
    let server = std::thread::spawn(move || answers.into_iter().map(answer).collect());
    let credentials = Credentials::in_variables(|name| Some(format!("{}/1", name.to_lowercase())));
    let (region, credentials) = ("r".to_owned(), credentials.unwrap());
    let settings = Settings { endpoint, region, style: None, ca: None, credentials };
    (Bucket::new(Location::parse("s3://abc/p q").unwrap(), settings).unwrap(), server)
}

#[test]
fn a_list_goes_on_to_its_last_page_and_a_busy_server_is_asked_again() {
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
fn a_copy_that_fails_after_its_status_is_a_failure() {
    let error = (200, " <Error><Code>InternalError</Code></Error>");
    let (bucket, server) = answering(&[error; 3]);
    let error = bucket.rename(&File { name: "a".to_owned(), bytes: 1 }, "b").unwrap_err();
    assert!(error.to_string().contains("InternalError"), "{error}");
    assert_eq!(server.join().unwrap().len(), 3);
}

#[test]
fn a_large_object_is_copied_in_ranges_and_a_broken_copy_is_aborted() {
    let (begun, part) = ("<R><UploadId>u</UploadId></R>", "<R><ETag>e</ETag></R>");
    let (bucket, server) = answering(&[(200, begun), (200, part), (403, ""), (204, "")]);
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
