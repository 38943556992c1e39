//! Tests what `quorate import` and `quorate export` refuse and report.

use crate::connection::Operator;

#[test]
fn an_import_is_refused_only_if_its_own_keys_could_be_evicted() {
    let operator = Operator::new();
    operator.succeeds("export dump.rdb");
    operator.succeeds("config set max-memory-policy allkeys-lru");
    operator.fails("import dump.rdb --db 0:5", "eviction is enabled, so");

    operator.succeeds("cache add --prefix cache:");
    operator.fails("import dump.rdb --merge", "eviction is enabled for the prefix \"cache:\"");
    operator.succeeds("import dump.rdb --db 0:5");
    operator.succeeds("import dump.rdb --add-prefix shop:");
    assert!(operator.succeeds("get shop:greeting").out.contains("hello"));
}

#[test]
fn an_import_of_a_backup_reports_what_it_omits_and_how_to_create_the_indexes() {
    let operator = Operator::new();
    let create = "FT.CREATE books ON HASH PREFIX 1 book: SCHEMA title TEXT";
    operator.succeeds(&format!("shell {create}"));
    operator.succeeds("user add shop --preset application");
    operator.succeeds("cache add --prefix cache:");
    operator.succeeds("backup create saved");
    operator.succeeds("shell FLUSHALL");

    let report = operator.succeeds("import saved --missing").out;
    for note in
        ["1 users were", "1 entries of the cache list were", "1 search indexes were", create]
    {
        assert!(report.contains(note), "{note}: {report}");
    }
}

#[test]
fn an_export_with_a_json_document_says_that_the_server_needs_a_module() {
    let operator = Operator::new();
    let plain = operator.succeeds("export plain.rdb");
    assert!(!plain.out.contains("JSON") && !plain.err.contains("JSON"), "{plain:?}");

    operator.succeeds("shell JSON.SET order $ {}");
    let json = operator.succeeds("export json.rdb");
    assert!(json.out.contains("only with a JSON module: Redis since 7.0"), "{json:?}");
    assert!(json.err.contains("key \"order\" of database 0 is a JSON document"), "{json:?}");
}

#[test]
fn an_import_reports_that_the_source_publishes_keyspace_notifications() {
    let (source, operator) = (Operator::new(), Operator::new());
    let check = format!(
        "import redis://{} --source-password-file password --scan --db 0:5 --check",
        source.addr()
    );
    let setting = "CONFIG SET notify-keyspace-events xE";
    let before = operator.succeeds(&check).out;
    assert!(!before.contains("notify-keyspace-events"), "{before}");
    source.succeeds(&format!("shell {setting}"));
    let after = operator.succeeds(&check).out;
    assert!(after.contains(setting), "{after}");
}
