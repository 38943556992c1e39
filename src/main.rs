//! The binary `quorate`.

use std::process::ExitCode;

/// It gives free pages back to the system, which glibc's does not (`docs/decisions/0056`).
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorate_app::run(env!("BUILD_VERSION"))
}
