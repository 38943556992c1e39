//! The programs and permissions that suites require, each with advice for a machine that lacks it.
//!
//! A script may also check its own requirements, and report a skip with exit code 77.

use std::error::Error;
use std::path::Path;

use crate::command::CommandLine;
use crate::{instructions, release, variables};

#[derive(Clone, Copy)]
pub(super) struct Requirement {
    probe: Probe,
    pub(super) advice: &'static str,
}

#[derive(Clone, Copy)]
enum Probe {
    /// A command line that must succeed.
    Command(&'static str),
    Function(fn() -> Result<bool, Box<dyn Error>>),
}

impl Requirement {
    pub(super) const fn command(line: &'static str, advice: &'static str) -> Self {
        Self { probe: Probe::Command(line), advice }
    }

    pub(super) fn is_met(&self) -> Result<bool, Box<dyn Error>> {
        match self.probe {
            Probe::Command(line) => Ok(CommandLine::new(line).succeeds_quietly()),
            Probe::Function(is_met) => is_met(),
        }
    }
}

/// Whether a program that `.ci/run` installs below `target/references` succeeds with `arguments`.
fn reference_succeeds(name: &str, arguments: &[&str]) -> Result<bool, Box<dyn Error>> {
    let program = variables::program(name)?;
    let mut words = vec![program.as_str()];
    words.extend(arguments);
    Ok(CommandLine::of(&words).succeeds_quietly())
}

/// Whether a file of a Debian package is installed, or unpacked where `tests/products` looks.
fn has_debian_file(path: &str) -> Result<bool, Box<dyn Error>> {
    let root = variables::get("QUORATE_TEST_DEBIAN_ROOT")?.unwrap_or("/".to_owned());
    Ok(Path::new(&root).join(path).is_file())
}

pub(super) const ACTIONLINT: Requirement = Requirement {
    probe: Probe::Function(|| reference_succeeds("actionlint", &["-version"])),
    advice: "no actionlint: .ci/run install --full",
};
pub(super) const ACTIVE_SUPPORT: Requirement = Requirement::command(
    "ruby -ractive_support -e exit",
    "no Active Support: .ci/run install --full",
);
pub(super) const CARGO_DENY: Requirement = Requirement::command(
    "cargo deny --version",
    "no cargo-deny: cargo install cargo-deny --locked",
);
pub(super) const COREDNS: Requirement = Requirement {
    probe: Probe::Function(|| reference_succeeds("coredns", &["-version"])),
    advice: "no CoreDNS: .ci/run install --full, with micromamba",
};
pub(super) const CPP_COMPILER: Requirement =
    Requirement::command("c++ --version", "no C++ compiler: apt install g++");
pub(super) const CURL: Requirement =
    Requirement::command("curl --version", "no curl: apt install curl");
pub(super) const DOCKER_REGISTRY: Requirement = Requirement {
    probe: Probe::Function(|| has_debian_file("usr/bin/docker-registry")),
    advice: "no docker-registry: .ci/run install --full",
};
pub(super) const ETCD_SUITES: Requirement = Requirement::command(
    "test -d target/etcd-suites",
    "target/etcd-suites is missing: see docs/internals/testing.md",
);
pub(super) const FAILOVER_CLIENTS: Requirement = Requirement::command(
    "which go haproxy java node perl php ruby",
    "some clients are missing: see tests/processes/failover/README.md",
);
pub(super) const FIREWALL: Requirement = Requirement::command(
    "unshare --net iptables --list-rules",
    "partitions need root and iptables",
);
pub(super) const ICINGA: Requirement = Requirement {
    probe: Probe::Function(|| has_debian_file("usr/sbin/icinga2")),
    advice: "no Icinga 2: .ci/run install --full",
};
pub(super) const INSTRUCTION_BASELINE: Requirement = Requirement {
    probe: Probe::Function(instructions::are_comparable),
    advice: "the baseline is for another compiler or architecture: \
             cargo xtask instructions --record",
};
pub(super) const LARAVEL: Requirement = Requirement {
    probe: Probe::Function(|| has_debian_file("usr/share/php/Illuminate/autoload.php")),
    advice: "no Laravel: .ci/run install --full",
};
pub(super) const LAST_RELEASE: Requirement = Requirement {
    probe: Probe::Function(|| Ok(release::is_available())),
    advice: "the last release is not in this clone: run `git fetch --unshallow`",
};
pub(super) const NETWORK_NAMESPACE: Requirement =
    Requirement::command("unshare --net true", "a network namespace needs root");
pub(super) const NODE_JS: Requirement =
    Requirement::command("npm --version", "no Node.js: install Node.js 26");
pub(super) const PERF: Requirement = Requirement::command(
    "perf stat -e raw_syscalls:sys_enter true",
    "perf cannot count system calls: apt install linux-perf, and run as root",
);
pub(super) const POSTGRESQL: Requirement = Requirement {
    probe: Probe::Function(|| has_debian_file("usr/bin/pg_ctlcluster")),
    advice: "no PostgreSQL: .ci/run install --full",
};
pub(super) const PYTHON: Requirement =
    Requirement::command("python3 --version", "no Python: apt install python3");
pub(super) const PYTHON_ETCD3: Requirement = Requirement::command(
    "/usr/bin/python3 -c __import__('etcd3')",
    "no python3-etcd3: .ci/run install --full",
);
pub(super) const PYTHON_LINTERS: Requirement = Requirement::command(
    "python3 -c __import__('ruff'),__import__('mypy')",
    "no ruff or no mypy: pip install ruff mypy",
);
pub(super) const REDIS_PY: Requirement =
    Requirement::command("python3 -c __import__('redis')", "no redis-py: pip install redis");
pub(super) const RSPAMD: Requirement = Requirement {
    probe: Probe::Function(|| has_debian_file("usr/bin/rspamd")),
    advice: "no Rspamd: .ci/run install --full",
};
pub(super) const SHELLCHECK: Requirement =
    Requirement::command("shellcheck --version", "no shellcheck: apt install shellcheck");
pub(super) const SIDEKIQ: Requirement =
    Requirement::command("ruby -rsidekiq -e exit", "no Sidekiq: .ci/run install --full");
pub(super) const SYNAPSE: Requirement = Requirement {
    probe: Probe::Function(|| reference_succeeds("synapse-python", &["-c", "import synapse"])),
    advice: "no Synapse: .ci/run install --full",
};
pub(super) const VALGRIND: Requirement =
    Requirement::command("valgrind --version", "no valgrind: apt install valgrind");
pub(super) const VINEYARD: Requirement = Requirement {
    probe: Probe::Function(|| reference_succeeds("vineyard-python", &["-c", "import vineyard"])),
    advice: "no Vineyard: .ci/run install --full",
};
pub(super) const ZSTD: Requirement =
    Requirement::command("zstd --version", "no zstd: apt install zstd");
