//! Tests the audit log's queue, file rotation and handling of I/O errors. The tests use real files
//! but do not start a node.

#![expect(clippy::disallowed_methods, reason = "the tests act as the operator")]

use std::fs;
use std::path::Path;

use quorate_api::audit::Category;
use quorate_env::Mono;
use serde_json::Value;

use super::queue::REFUSALS_BURST;
use super::*;

fn open(settings: AuditLog) -> Arc<AuditLogWriter> {
    Arc::new(AuditLogWriter::open(settings, quorate_env::real::env().clock, "n1").unwrap())
}

fn write(log: &AuditLogWriter, action: &str) -> bool {
    log.put(&Record::new(Category::Users, action), Outcome::Ok);
    log.flush()
}

/// Returns the value of `field` from each JSON line of the file at `path`.
fn column(path: &Path, field: &str) -> Vec<Value> {
    let parse = |line| serde_json::from_str::<Value>(line).unwrap_or_default()[field].clone();
    fs::read_to_string(path).unwrap().lines().map(parse).collect()
}

#[test]
fn rotation_renames_full_audit_files_and_deletes_the_oldest() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(AuditLog { file_bytes: 1, old_files: 2, ..AuditLog::new(dir.path().join("a")) });
    for action in ["one", "two", "three", "four"] {
        assert!(write(&log, action));
    }
    let found = ["a", "a.1", "a.2"].map(|name| column(&dir.path().join(name), "action"));
    assert_eq!(found, [["four"], ["three"], ["two"]]);
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 3);
}

#[test]
fn audit_records_are_buffered_until_a_deleted_log_directory_is_recreated() {
    let dir = tempfile::tempdir().unwrap();
    let logs = dir.path().join("logs");
    fs::create_dir_all(&logs).unwrap();
    let log = open(AuditLog::new(logs.join("a")));
    fs::remove_dir_all(&logs).unwrap();
    assert!(!write(&log, "one") && !write(&log, "two"));
    fs::create_dir_all(&logs).unwrap();
    assert!(write(&log, "three"));
    assert_eq!(column(&logs.join("a"), "action"), ["one", "two", "three"]);
    assert_eq!(log.stats(), AuditStats { written: 3, dropped: 0, errors: 2 });
}

#[test]
fn an_abandoned_request_is_logged_as_unknown_even_after_a_truncated_line() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    fs::write(&path, "{\"time\":\"20").unwrap();
    let audit = Audit::new(open(AuditLog::new(&path)));
    drop(audit.begin(|| Record::new(Category::Users, "one")).unwrap());
    drop(audit);
    assert_eq!(column(&path, "outcome"), [Value::Null, "unknown".into()]);
}

#[test]
fn a_filling_audit_queue_drops_write_records_before_it_refuses_admin_requests() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a");
    let log = open(AuditLog::new(&path));
    let audit = Audit::new(Arc::clone(&log) as _);
    let offer_mebibytes = |subject, count| {
        for _ in 0..count {
            let line =
                |lines: &mut Vec<u8>| lines.extend([&vec![b'x'; 1 << 20][1..], b"\n"].concat());
            locked(&log.queue).push(subject, Mono::default(), line);
        }
        log.stats().dropped
    };
    let may_begin = || audit.begin(|| Record::new(Category::Users, "one")).is_ok();
    assert_eq!(offer_mebibytes(Category::Write, 20), 12);
    assert_eq!(offer_mebibytes(Category::Login, 20), 12 + 18);
    assert!(may_begin());
    assert_eq!(offer_mebibytes(Category::Users, 2), 30);
    assert!(!may_begin());
    assert!(log.flush());
    assert_eq!(column(&path, "lines").pop().unwrap(), 30);
    assert!(may_begin());
}

#[test]
fn failed_login_records_are_rate_limited_separately_from_permission_denials() {
    let mut queue = Queue::default();
    let mut taken = |subject, seconds| {
        let mut count = 0;
        for _ in 0..2 * REFUSALS_BURST {
            queue.push(subject, Mono(Duration::from_secs(seconds)), |_| count += 1);
        }
        count
    };
    assert_eq!(taken(Category::Login, 5), REFUSALS_BURST);
    assert_eq!(taken(Category::Login, 6), 100);
    assert_eq!(taken(Category::Denial, 6), REFUSALS_BURST);
    assert_eq!(taken(Category::Flush, 6), REFUSALS_BURST);
}
