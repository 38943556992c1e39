//! The binary `quorate`.

use std::process::ExitCode;

fn main() -> ExitCode {
    quorate_app::run(env!("BUILD_VERSION"))
}
