//! Corrections that a machine can make: clippy's suggestions, formatting, and the generated parts
//! of the docs.

use crate::command::CommandLine;
use crate::generated;
use crate::outcome::{Outcome, Verdict};

pub(crate) fn run() -> Outcome {
    let mut verdict = Verdict::Passed;
    // Order matters: clippy's edits may need formatting.
    for line in [
        "cargo clippy --fix --allow-dirty --allow-staged --workspace --all-targets --all-features",
        "cargo fmt --all",
    ] {
        let line = CommandLine::new(line);
        println!("$ {line}");
        if line.run()? == Verdict::Failed {
            verdict = Verdict::Failed;
        }
    }
    for path in generated::write_all()? {
        println!("wrote {path}");
    }
    Ok(verdict)
}
