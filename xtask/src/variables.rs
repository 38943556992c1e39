//! Determines the environment variables that configure the tests of a CI run.

use std::error::Error;
use std::{env, fs, thread};

/// `.ci/run` lists the programs that it has installed here, as lines of `VARIABLE=PATH`.
const REFERENCES: &str = "target/references/variables";

/// Returns the environment variables for a CI run. `seed` is the seed of a full run. The caller's
/// environment overrides the paths of programs and the number of test threads.
pub(crate) fn of_run(seed: Option<u32>) -> Result<Vec<(String, String)>, Box<dyn Error>> {
    let mut variables = Vec::new();
    if fs::exists(REFERENCES)? {
        for line in fs::read_to_string(REFERENCES)?.lines() {
            let (name, path) = line.split_once('=').ok_or_else(|| {
                format!("{REFERENCES}: `{line}` is not VARIABLE=PATH; run `.ci/run install --full`")
            })?;
            variables.push((name.to_owned(), path.to_owned()));
        }
    }
    // Real nodes mostly wait for elections and disks, so run more tests than there are cores.
    let cores = thread::available_parallelism()?.get();
    variables.push(("RUST_TEST_THREADS".to_owned(), (cores + cores.div_ceil(2)).to_string()));
    variables.retain(|(name, _)| env::var_os(name).is_none());

    if let Some(seed) = seed {
        variables.push(("QUORATE_TEST_SEED".to_owned(), seed.to_string()));
        variables.push(("PROPTEST_RNG_SEED".to_owned(), seed.to_string()));
        variables.push(("QUORATE_TEST_TIMING".to_owned(), "1".to_owned()));
    }
    Ok(variables)
}

/// Returns the path in the program's variable, such as `QUORATE_TEST_COREDNS` for `coredns`.
/// Without that variable, returns `name` for a lookup on the `PATH`, as `tests/kit` does.
pub(crate) fn program(name: &str) -> Result<String, Box<dyn Error>> {
    let variable = format!("QUORATE_TEST_{}", name.to_uppercase().replace('-', "_"));
    Ok(get(&variable)?.unwrap_or(name.to_owned()))
}

/// Returns a variable from the environment, or else the path that `.ci/run` has recorded for it.
pub(crate) fn get(name: &str) -> Result<Option<String>, Box<dyn Error>> {
    let recorded = of_run(None)?.into_iter().find(|(other, _)| other == name);
    Ok(env::var(name).ok().or(recorded.map(|(_, path)| path)))
}
