//! Reads key prefixes from the flags `--prefix` and `--database`, for all commands that have them.

pub(crate) mod preview;

use quorate_api::limits::{DATABASES, PREFIXES_MAX};
use quorate_api::prefix::Prefix;

use crate::failure::Failure;
use crate::flags::table::REST_SEPARATOR;
use crate::settings::layers::Layers;

/// Checks the value of `--prefix`. An unset shell variable must not select an entire database.
pub(crate) fn check_not_empty(prefix: &[u8]) -> Result<(), String> {
    if prefix.is_empty() {
        return Err("a prefix must not be empty; to select all keys, omit --prefix".to_owned());
    }
    Ok(())
}

/// Rejects a prefix that was probably meant as a glob pattern, such as `cache:*`.
pub(crate) fn check_not_pattern(prefix: &[u8]) -> Result<(), String> {
    if prefix.ends_with(b"*") {
        return Err("a prefix is not a pattern; remove the * at the end".to_owned());
    }
    Ok(())
}

/// The values of the repeatable flags `--prefix` and `--database`.
#[derive(Debug)]
pub(crate) struct PrefixArgs<'a> {
    prefixes: Vec<&'a str>,
    databases: Vec<&'a str>,
}

impl<'a> PrefixArgs<'a> {
    /// Reads both flags.
    pub(crate) fn of(layers: &'a Layers) -> Self {
        let values = |name: &str| {
            layers.get(name).into_iter().flat_map(|it| it.text.split(REST_SEPARATOR)).collect()
        };
        Self { prefixes: values("prefix"), databases: values("database") }
    }

    /// Returns the sorted, distinct prefixes, or an empty list if neither flag is given. Without
    /// `--prefix`, `--database` selects entire databases. With `--prefix`, it specifies the
    /// database of the prefixes.
    ///
    /// # Errors
    /// A value is invalid or exceeds a limit, or prefixes are combined with several databases.
    pub(crate) fn prefixes(&self) -> Result<Vec<Prefix>, Failure> {
        self.parse().map_err(Failure::usage)
    }

    fn parse(&self) -> Result<Vec<Prefix>, String> {
        for prefix in &self.prefixes {
            check_not_empty(prefix.as_bytes())
                .map_err(|why| format!("--prefix is invalid: {why}"))?;
        }
        if !self.prefixes.is_empty() && self.databases.len() > 1 {
            return Err("--prefix applies to one database: give --database only once".to_owned());
        }
        if self.prefixes.is_empty() && self.databases.is_empty() {
            return Ok(Vec::new());
        }
        let databases: &[&str] = if self.databases.is_empty() { &["0"] } else { &self.databases };
        let texts: &[&str] = if self.prefixes.is_empty() { &[""] } else { &self.prefixes };
        let mut all = Vec::new();
        for database in databases {
            let db = database.parse().map_err(|_| {
                format!("--database is {database:?}: use a number from 0 to {}", DATABASES - 1)
            })?;
            for text in texts {
                all.push(Prefix::new(db, *text)?);
            }
        }
        all.sort_unstable();
        all.dedup();
        if all.len() > PREFIXES_MAX {
            return Err(format!(
                "at most {PREFIXES_MAX} prefixes are possible: use a shorter prefix that several \
                 of them have in common"
            ));
        }
        Ok(all)
    }
}

/// Returns the prefixes of a command that requires `--prefix` or `--database`.
///
/// # Errors
/// Both flags are missing, or a value is invalid.
pub(crate) fn selected(layers: &Layers) -> Result<Vec<Prefix>, Failure> {
    let prefixes = PrefixArgs::of(layers).prefixes()?;
    if prefixes.is_empty() {
        return Err(Failure::usage("no keys are selected: pass --prefix or --database"));
    }
    Ok(prefixes)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli;

    fn described(flags: &str) -> Option<String> {
        let args = format!("quorate shard split {flags}");
        let parsed = cli::parse(args.split(' ').map(std::ffi::OsString::from)).unwrap();
        let layers = Layers::new(parsed.table, vec![parsed.flags]);
        PrefixArgs::of(&layers).prefixes().ok().map(|all| Prefix::describe_all(&all))
    }

    #[test]
    fn database_and_prefix_flags_select_whole_databases_or_prefixes_in_one_database() {
        for (flags, expected) in [
            ("--yes", ""),
            ("--database 3 --database 1 --database 3", "database 1, database 3"),
            ("--prefix b --prefix a,c", r#"prefix "a,c", prefix "b""#),
            ("--prefix a --database 2", r#"prefix "a" in database 2"#),
        ] {
            assert_eq!(described(flags).as_deref(), Some(expected));
        }
        for wrong in
            ["--prefix=", "--database 16", "--database x", "--prefix a --database 1 --database 2"]
        {
            assert_eq!(described(wrong), None, "{wrong}");
        }
    }
}
