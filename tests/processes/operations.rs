//! Runs `operations.sh`, which takes one cluster through the main operating procedures. Unlike
//! `tests/guides`, this test does not require root.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::patience::until;
use crate::quorate::binary;
use crate::tool;

const LIMIT: Duration = Duration::from_secs(150);

/// Returns the lines of all code blocks in `page` that open with `fence`, in order.
pub(crate) fn commands(page: &str, fence: &str) -> String {
    let mut lines = Vec::new();
    let mut inside = false;
    for line in page.lines() {
        match line {
            "```" => inside = false,
            line if line == fence => inside = true,
            line if inside => lines.push(line),
            _ => {}
        }
    }
    lines.join("\n")
}

/// Finds a block of free ports below the ephemeral range, and returns their common prefix without
/// the last digit. Concurrent tests start their search at different ports.
pub(crate) fn ports(from: u32) -> String {
    let from = from + std::process::id() % 700;
    let is_free = |tens: &u32| {
        (0..6).all(|unit| TcpListener::bind(format!("127.0.0.1:{tens}{unit}")).is_ok())
    };
    (from..3_200).find(is_free).expect("free ports").to_string()
}

/// Kills the nodes that the script has started when it is dropped.
struct NodeGuard<'a>(&'a Path);

impl Drop for NodeGuard<'_> {
    fn drop(&mut self) {
        for entry in fs::read_dir(self.0).unwrap().flatten() {
            if entry.path().extension().is_some_and(|it| it == "pid") {
                let pid = fs::read_to_string(entry.path()).unwrap_or_default();
                let Some(pid) = pid.trim().parse().ok().and_then(Pid::from_raw) else { continue };
                // The process may have exited already.
                kill_process(pid, Signal::KILL).unwrap_or_default();
            }
        }
    }
}

#[test]
fn a_script_of_the_main_operating_procedures_succeeds() {
    if !tool::is_there(&["curl", "--version"]) {
        return;
    }
    let script = include_str!("operations.sh").replace("740", &ports(1_000));
    let dir = TempDir::with_prefix("quorate-operations-").unwrap();
    let nodes = NodeGuard(dir.path());
    let binary = Path::new(binary()).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let output = fs::File::create(dir.path().join("said")).unwrap();
    let mut child = Command::new("sh")
        .args(["-eu", "-c", &script])
        .current_dir(dir.path())
        .env("PATH", path)
        .env("QUORATE_CONNECTION", "off")
        .stdin(Stdio::null())
        .stdout(output.try_clone().unwrap())
        .stderr(output)
        .spawn()
        .unwrap();
    let said = || fs::read_to_string(dir.path().join("said")).unwrap();
    let status = until("the tour ends", LIMIT, || child.try_wait().unwrap().ok_or_else(said));
    let said = said();
    assert!(status.success(), "{said}");
    for words in [
        "n3",
        "takes the place of n3",
        "new cluster",
        "Lost: any writes that other members",
        "Recovered: cluster",
    ] {
        assert!(said.contains(words), "{words}: {said}");
    }
    drop(nodes);
}
