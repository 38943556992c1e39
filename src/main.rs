//! Defines the entry point of the `quorate` binary, which selects the allocator and runs
//! `quorate_app`.

use std::process::ExitCode;

/// Uses jemalloc because, unlike glibc's allocator, it returns free pages to the operating system
/// (`docs/design/memory.md`).
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    quorate_app::run(env!("BUILD_VERSION"))
}
