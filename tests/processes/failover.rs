//! Stock clients go on when their node fails, and miss no write; the programs are in `failover/`.

use std::time::Duration;

use crate::patience::say;
use crate::tool;
use crate::wire::Wire;

const TRIAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/processes/failover/trial.py");
const CLIENTS: [&str; 3] = ["redis-py/sentinel", "django-redis/sentinel", "redis-py/cluster"];
const LIMIT: Duration = Duration::from_secs(400);

fn clients_go_on(fault: &str, security: &str) {
    let has_clients = tool::is_permitted(&["python3", "-c", "import redis, django_redis"]);
    if !has_clients || !tool::is_there(&["redis-cli", "-v"]) || Wire::between(1, 0).is_none() {
        return;
    }
    let trial = ["python3", TRIAL, env!("CARGO_BIN_EXE_quorate")];
    let options = ["--faults", fault, "--security", security, "--only"];
    say(&tool::output_of(&[&trial[..], &options, &CLIENTS].concat(), "", LIMIT));
}

#[test]
fn clients_with_tls_go_on_when_their_node_is_killed() {
    clients_go_on("kill", "tls");
}

#[test]
fn clients_with_a_password_go_on_when_their_node_is_cut_off() {
    clients_go_on("cut", "password");
}

#[test]
fn clients_go_on_when_their_node_is_shut_down() {
    clients_go_on("shutdown", "plain");
}
