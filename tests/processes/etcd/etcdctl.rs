//! Runs Debian's `etcdctl` against a test cluster in the way that operators' scripts do.

use crate::patience::LONG;
use crate::tool::{self, ToolOutput};

pub(super) struct Etcdctl(String);

impl Etcdctl {
    /// Returns `None` if `etcdctl` is not installed.
    pub(super) fn at(addr: &str) -> Option<Self> {
        tool::is_there(&["etcdctl", "version"]).then(|| Self(format!("--endpoints={addr}")))
    }

    fn run(&self, line: &str) -> ToolOutput {
        let own = ["etcdctl", &self.0, "--command-timeout=30s", "--dial-timeout=30s"];
        tool::run(&Vec::from_iter(own.into_iter().chain(line.split(' '))), "", 2 * LONG)
    }

    #[track_caller]
    pub(super) fn done(&self, line: &str) -> String {
        let said = self.run(line);
        assert!(said.success, "{line}: {}", said.text);
        said.text
    }

    #[track_caller]
    pub(super) fn refused(&self, line: &str, why: &str) {
        let said = self.run(line);
        assert!(!said.success && said.text.contains(why), "{line}: {}", said.text);
    }
}
