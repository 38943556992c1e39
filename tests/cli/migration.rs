//! Tests what `quorate import` and `quorate export` refuse and report.

use crate::connection::SavedLogin;

#[test]
fn an_import_is_refused_only_if_the_imported_keys_could_be_evicted() {
    let operator = SavedLogin::new();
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
    let operator = SavedLogin::new();
    let create = "FT.CREATE books ON HASH PREFIX 1 book: SCHEMA title TEXT";
    operator.succeeds(&format!("shell {create}"));
    operator.succeeds("user add shop --preset application");
    operator.succeeds("cache add --prefix cache:");
    operator.succeeds("set --versioned leader n1 --ttl 1h");
    operator.succeeds("backup create saved");
    operator.succeeds("shell FLUSHALL");

    let report = operator.succeeds("import saved --missing").out;
    for note in [
        "1 versioned keys were",
        "1 leases were",
        "1 users were",
        "1 cache list entries were",
        "1 search indexes were",
        create,
        "never restores cached scripts, quotas, replicated settings",
    ] {
        assert!(report.contains(note), "{note}: {report}");
    }
    assert!(!report.contains("function libraries"), "the backup has none: {report}");
}

#[test]
fn an_import_uses_the_backup_location_in_the_configuration_file() {
    let operator = SavedLogin::new();
    operator.succeeds("backup create .");
    operator.succeeds("del greeting");
    let node = format!("listen = '{}'\npassword-file = 'password'\n", operator.addr());
    operator.write("plain.toml", &node);
    operator.write("node.toml", &format!("{node}backup-to = '.'"));

    operator.fails("import --missing", "SOURCE is missing");
    operator.fails("import --missing --config plain.toml", "SOURCE is missing");
    operator.fails("import --merge --yes --config node.toml", "--before or --until");
    operator.fails("import other.rdb --check --config node.toml", "other.rdb");
    operator.fails("get greeting", "there is no key");
    operator.succeeds("import --missing --config node.toml");
    assert_eq!(operator.succeeds("get greeting").out, "hello");
}

#[test]
fn an_export_reports_omitted_data_in_table_json_and_piped_output() {
    let operator = SavedLogin::new();
    let note = "an export does not contain versioned keys, leases, search indexes";
    assert!(operator.succeeds("export table.rdb").out.contains(note));
    assert!(operator.succeeds("export -").err.contains(note));
    let json = operator.succeeds("export json.rdb --json").out;
    let json: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert!(json["notes"][0].as_str().unwrap().starts_with(note), "{json}");
}

#[test]
fn an_export_with_a_json_document_says_that_the_server_needs_a_module() {
    let operator = SavedLogin::new();
    let plain = operator.succeeds("export plain.rdb");
    assert!(!plain.out.contains("JSON") && !plain.err.contains("JSON"), "{plain:?}");

    operator.succeeds("shell JSON.SET order $ {}");
    let json = operator.succeeds("export json.rdb");
    assert!(json.out.contains("only with a JSON module: Redis since 7.0"), "{json:?}");
    assert!(json.err.contains("key \"order\" of database 0 is a JSON document"), "{json:?}");
}

#[test]
fn an_import_reports_the_omitted_content_of_a_running_source() {
    let (source, operator) = (SavedLogin::new(), SavedLogin::new());
    let check = format!(
        "import redis://{} --source-password-file password --scan --db 0:5 --check",
        source.addr()
    );
    let setting = "CONFIG SET notify-keyspace-events xE";
    let before = operator.succeeds(&check).out;
    assert!(!before.contains("notify-keyspace-events"), "{before}");
    assert!(!before.contains("cached scripts"), "{before}");
    assert!(before.contains("does not copy versioned keys, leases, etcd roles"), "{before}");
    source.succeeds(&format!("shell {setting}"));
    source.succeeds("shell SCRIPT LOAD return");
    source.succeeds("user add shop --preset application");
    let after = operator.succeeds(&check).out;
    for note in [setting, "1 cached scripts are not copied", "1 users are not copied"] {
        assert!(after.contains(note), "{note}: {after}");
    }
}
