//! Benchmarks Quorate against Redis, Valkey and etcd in a single run. `bench/README.md` describes
//! the method.

mod archive;
mod case;
mod child;
mod counters;
mod engines;
mod fault;
mod flags;
mod fleet;
mod get_load;
mod http;
mod http_load;
mod import;
mod jobs;
mod json;
mod large;
mod life;
mod memory;
mod meter;
mod pairs;
mod place;
mod random;
mod redis_benchmark;
mod remote;
mod resp;
mod resp_load;
mod round;
mod sample;
mod shards;
mod stalls;
mod table;
mod target;
mod threads;
mod tools;
mod versioned;

use std::process::ExitCode;

use fault::BenchError;
use flags::{Action, Flags};

fn main() -> ExitCode {
    let measured = match std::env::args().nth(1).as_deref() {
        Some("archive") => Some(archive::run(std::env::args().skip(2))),
        Some("engines") => Some(engines::run(std::env::args().skip(2))),
        Some("import") => Some(import::run(std::env::args().skip(2))),
        Some("life") => Some(life::run(std::env::args().skip(2))),
        Some("remote") => Some(remote::run(std::env::args().skip(2))),
        Some("shards") => Some(shards::run(std::env::args().skip(2))),
        Some("threads") => Some(threads::run(std::env::args().skip(2))),
        Some("stalls") => Some(stalls::run(std::env::args().skip(2))),
        Some("versioned") => Some(versioned::run(std::env::args().skip(2))),
        _ => None,
    };
    if let Some(measured) = measured {
        return match measured {
            Ok(()) => ExitCode::SUCCESS,
            Err(fault) => {
                eprintln!("quorate-bench: {fault}");
                ExitCode::FAILURE
            }
        };
    }
    let outcome = match flags::parse(std::env::args().skip(1)) {
        Ok(Action::Help) => {
            println!("{}", flags::HELP);
            return ExitCode::SUCCESS;
        }
        Ok(Action::Run(flags)) => run(&flags),
        Err(fault) => Err(fault),
    };
    match outcome {
        Ok(code) => code,
        Err(fault) => {
            eprintln!("quorate-bench: {fault}");
            ExitCode::FAILURE
        }
    }
}

/// When this returns, all processes that it has started have ended, because `cluster_set` is
/// dropped.
fn run(flags: &Flags) -> Result<ExitCode, BenchError> {
    let cases = case::plan(flags);
    let tools = tools::find(flags, &cases)?;
    let place = place::TempDir::new(flags.dir.as_deref())?;
    eprintln!("data in {} ({})", place.path().display(), place.filesystem());
    if flags.memory {
        memory::run(&tools, &place, flags.requests.unwrap_or(large::ELEMENTS))?;
        if cases.is_empty() {
            return Ok(ExitCode::SUCCESS);
        }
    }
    let mut cluster_set = fleet::ClusterSet::start(&cases, &tools, &place, flags)?;
    let results = round::run(&cases, &mut cluster_set, &tools, flags)?;
    drop(cluster_set);
    println!("{}", table::render(&results));
    eprint!("{}", table::faults(&results));
    let verdicts = target::judge(&results);
    println!("{}", target::render(&verdicts));
    let met = verdicts.iter().all(target::TargetResult::is_met);
    Ok(if flags.check && !met { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}
