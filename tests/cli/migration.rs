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
