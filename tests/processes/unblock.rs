//! Tests `CLIENT UNBLOCK` against a blocking pop whose first attempt is still being committed.

use redis::Value;

use crate::client::{command, connect};
use crate::cluster::Cluster;
use crate::patience::LONG;

#[test]
fn client_unblock_ends_a_just_received_blpop_on_the_first_attempt() {
    let cluster = Cluster::of(3);
    for node in 0..3 {
        let mut worker = connect(cluster.addr(node)).unwrap();
        let mut admin = connect(cluster.addr(node)).unwrap();
        for _ in 0..20 {
            let id = command(&["CLIENT", "ID"]).query::<u64>(&mut worker).unwrap().to_string();
            let pop = command(&["BLPOP", "jobs", "0"]).get_packed_command();
            worker.send_packed_command(&pop).unwrap();
            // A pause between these polls would let the first attempt finish.
            let list = command(&["CLIENT", "LIST", "ID", &id]);
            let began = std::time::Instant::now();
            while !list.query::<String>(&mut admin).unwrap().contains(" cmd=blpop ") {
                assert!(began.elapsed() < LONG, "node {node} has not received the pop");
            }
            assert_eq!(command(&["CLIENT", "UNBLOCK", &id]).query::<u64>(&mut admin).unwrap(), 1);
            assert_eq!(worker.recv_response().unwrap(), Value::Nil);
        }
    }
}
