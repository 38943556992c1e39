//! Parses the command-line options of the `stalls` benchmark.

use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use super::TYPES;
use crate::fault::{BenchError, Context};

pub(super) const HELP: &str = "\
Measures how long a GET and a SET wait on three nodes, beside commands on very large collections.

  --engine NAME    memory or disk (default: memory)
  --elements N     of each collection (default 1000000)
  --runs K         each time is the median of so many runs (default 1)
  --types LIST     of zset,hash,set,list,stream (default: all)
  --through ROLE   leader or follower: the node of all clients (default: leader)
  --quorate PATH   the binary (default: target/dist/quorate of this checkout)
  --dir PATH       where data goes: on a disk (default: the system's temporary directory)";

pub(super) struct Options {
    pub(super) engine: String,
    pub(super) elements: u32,
    pub(super) runs: u32,
    pub(super) types: Vec<String>,
    pub(super) is_through_leader: bool,
    pub(super) quorate: PathBuf,
    pub(super) dir: Option<PathBuf>,
}

impl Options {
    /// Returns `None` if only the help was requested.
    pub(super) fn parse(
        mut args: impl Iterator<Item = String>,
    ) -> Result<Option<Self>, BenchError> {
        let mut options = Self {
            engine: "memory".to_owned(),
            elements: 1_000_000,
            runs: 1,
            types: TYPES.iter().map(|kind| kind.name.to_owned()).collect(),
            is_through_leader: true,
            quorate: Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/dist/quorate"),
            dir: None,
        };
        let is_type = |name: &str| TYPES.iter().any(|kind| kind.name == name);
        while let Some(flag) = args.next() {
            if flag == "--help" {
                return Ok(None);
            }
            let missing = || BenchError::new(format!("{flag} needs a value\n{HELP}"));
            let value = args.next().ok_or_else(missing)?;
            let both = format!("{flag} {value}");
            match (flag.as_str(), value.as_str()) {
                ("--engine", "memory" | "disk") => options.engine = value,
                ("--elements", number) => options.elements = number.parse().context(both)?,
                ("--runs", number) => {
                    options.runs = number.parse::<NonZeroU32>().context(both)?.get();
                }
                ("--types", list) if list.split(',').all(is_type) => {
                    options.types = list.split(',').map(str::to_owned).collect();
                }
                ("--through", "leader" | "follower") => {
                    options.is_through_leader = value == "leader";
                }
                // The nodes start in another directory, so the path must be absolute.
                ("--quorate", path) => {
                    options.quorate = std::fs::canonicalize(path).context(both)?;
                }
                ("--dir", path) => options.dir = Some(path.into()),
                _ => return Err(BenchError::new(format!("unknown argument {both}\n{HELP}"))),
            }
        }
        Ok(Some(options))
    }
}
