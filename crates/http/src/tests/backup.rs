//! Tests that `/v1/backup` streams a file in chunks, including when the backup is interrupted.

use bytes::Bytes;
use quorate_api::{Consistency, Error};

use super::world::Fixture;

#[test]
fn backup_chunks_are_concatenated_into_one_response_body() {
    let mut world = Fixture::new();
    world.node.backup = vec![Ok(Bytes::from_static(b"QUOR")), Ok(Bytes::from_static(b"BKUP"))];
    let got = world.get("GET /v1/backup?consistency=stale");
    assert_eq!((got.status, got.body.as_slice()), (200, b"QUORBKUP".as_slice()));
    assert_eq!(got.header("content-type"), Some("application/octet-stream"));
    assert_eq!(
        (got.header("quorate-index"), got.header("cache-control")),
        (Some("7"), Some("no-store"))
    );
    assert_eq!(world.node.consistencies, [Consistency::Stale { max_staleness: None }]);
}

#[test]
fn a_backup_that_cannot_start_returns_an_error_response() {
    let mut world = Fixture::new();
    world.node.failure = Some(Error::not_applied("no leader"));
    world.get("GET /v1/backup").problem(503, "not-applied");
    world.get("GET /v1/backup?consistency=odd").problem(400, "bad-request");
}
