//! Implements `cargo xtask fix`, which applies clippy's suggestions, formats the code and updates
//! the generated parts of the documentation.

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
