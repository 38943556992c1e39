//! Tests that an operator can find and stop the user who causes load.

use std::io::Write as _;
use std::net::TcpStream;

use super::{log_in, refusal, say};
use crate::client::connect;
use crate::cluster::Cluster;
use crate::patience::{LONG, until};
use crate::{quorate, tool};

/// A user name that needs escaping for the flag parser, the shell and the syntax of INFO.
const NAME: &str = "-a,b='`$c";

#[test]
fn the_command_that_doctor_suggests_disables_the_user_of_a_stalled_client() {
    let cluster = Cluster::with_flags(3, &["--max-memory", "256mb"]);
    cluster.tell(0, &["ACL", "SETUSER", NAME, "on", ">p", "+@all", "~*"]);
    cluster.tell(0, &["SET", "k", &"v".repeat(100_000)]);
    let mut connections = [0, 1, 2].map(|node| log_in(&cluster, node, NAME, "p"));
    let mut reader = TcpStream::connect(cluster.addr(1)).unwrap();
    let pipeline = format!("AUTH \"{NAME}\" p\r\n{}", "GET k\r\n".repeat(3000));
    reader.write_all(pipeline.as_bytes()).unwrap();

    let arguments = until("the doctor suggests a command", LONG, || {
        let text = quorate::run(&["doctor", "--addr", cluster.addr(0)]).out;
        let found = text.split('`').find_map(|part| part.strip_prefix("quorate user change "));
        found.map(str::to_owned).ok_or(text)
    });
    let totals = quorate::json(&["clients", "--by", "user", "--addr", cluster.addr(0)]);
    assert_eq!(totals["rows"][0]["user"], NAME, "{totals}");
    assert!(totals["rows"][0]["buffer_bytes"].as_u64() > Some(1 << 20), "{totals}");

    let script = format!("printf '%s ' user change {arguments}");
    let words = tool::output_of(&["bash", "-c", &script], "", LONG);
    quorate::done(&Vec::from_iter(words.split_whitespace()));
    for (node, connection) in connections.iter_mut().enumerate() {
        assert!(say(connection, "PING").unwrap_err().is_io_error(), "node {node}");
        let mut fresh = connect(cluster.addr(node)).unwrap();
        assert!(refusal(&mut fresh, &format!("AUTH {NAME} p")).starts_with("WRONGPASS"));
    }
}
