//! Detects `QUORATE_` environment variables that match no setting, so that the node can warn about
//! misspelled names, and refuse to ignore a secret.

use crate::commands::versioned::lock::VARIABLES;
use crate::failure::Failure;
use crate::flags::{COMMANDS, SERVE, foreign};
use crate::settings::layers::Layers;
use crate::settings::tool::saved;

/// Returns the unknown `QUORATE_` variables of this process, each with the variable that was
/// probably meant, if any.
pub(crate) fn strange() -> Vec<String> {
    let names = std::env::vars_os().filter_map(|(name, _)| name.into_string().ok());
    strange_among(names)
}

/// Fails if a variable such as `QUORATE_PASSWORD` shows that the operator expects a protection that
/// the node would not have.
pub(crate) fn refuse_ignored_secrets(layers: &Layers) -> Result<(), Failure> {
    for (variable, setting) in
        [("QUORATE_PASSWORD", "password-file"), ("QUORATE_CLUSTER_SECRET", "cluster-secret-file")]
    {
        let is_set = std::env::var_os(variable).is_some_and(|value| !value.is_empty());
        if is_set && layers.get(setting).is_none() {
            return Err(Failure::usage(format!(
                "{variable} is not a setting, so it would protect nothing. Write its value to a \
                 file, and set {variable}_FILE to that file"
            )));
        }
    }
    Ok(())
}

fn strange_among(names: impl Iterator<Item = String>) -> Vec<String> {
    let known: Vec<String> = COMMANDS
        .iter()
        .flat_map(|table| {
            let flags = table.flags().filter(|flag| !flag.on_command_line_only);
            flags.map(|flag| table.env(flag))
        })
        .collect();
    let is_strange = |name: &String| {
        name.starts_with(SERVE.env_prefix)
            // Kubernetes sets some variables for a service with our name.
            && !name.starts_with("QUORATE_SERVICE_")
            && !name.starts_with("QUORATE_PORT")
            && !name.starts_with("QUORATE_TEST_")
            && !VARIABLES.contains(&name.as_str())
            && name != saved::VARIABLE
            && name != foreign::PROTECTED_MODE_VARIABLE
            && name != quorate_env::real::PRIORITY_VARIABLE
            && !known.contains(name)
    };
    let mut strange: Vec<String> = names.filter(is_strange).collect();
    strange.sort_unstable();
    for name in &mut strange {
        if let Some(meant) = known.iter().find(|known| is_meant(name, known)) {
            name.push_str(&format!(" (is {meant} meant?)"));
        }
    }
    strange
}

/// Returns true if `name` is a likely mistake for `known`, such as `QUORATE_MAXMEMORY` for
/// `QUORATE_MAX_MEMORY`, or `QUORATE_PASSWORD` for `QUORATE_PASSWORD_FILE`.
fn is_meant(name: &str, known: &str) -> bool {
    let letters = |text: &str| text.replace('_', "").to_ascii_uppercase();
    letters(name) == letters(known) || known.strip_suffix("_FILE") == Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_misspelt_variable_is_reported_with_a_suggestion() {
        let names = [
            "QUORATE_PASSWORD",
            "QUORATE_MAXMEMORY",
            "QUORATE_JION",
            "QUORATE_JOIN",
            "QUORATE_DEMO_NODES",
            "QUORATE_PORT_7400_TCP",
            "QUORATE_SERVICE_HOST",
            "HOME",
        ];
        let expected = [
            "QUORATE_JION",
            "QUORATE_MAXMEMORY (is QUORATE_MAX_MEMORY meant?)",
            "QUORATE_PASSWORD (is QUORATE_PASSWORD_FILE meant?)",
        ];
        assert_eq!(strange_among(names.into_iter().map(str::to_owned)), expected);
    }
}
