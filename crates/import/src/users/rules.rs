//! Translates a source user's ACL rules into rules for the cluster. Error messages never quote a
//! word that could be a password.

use quorate_api::acl::{self, RuleError, User};
use quorate_api::limits::{USER_BYTES_MAX, USER_NAME_BYTES_MAX};
use quorate_client::shown;

use crate::commands::{is, number};
use crate::mapping::Mapping;

/// The ACL categories of modules and types that Quorate does not support. Any other unknown
/// category may contain Quorate commands, so dropping its `-@` rule could grant extra permissions.
const FOREIGN_CATEGORIES: [&str; 8] =
    ["array", "bloom", "cms", "cuckoo", "graph", "tdigest", "timeseries", "topk"];

pub(super) struct TranslatedUser {
    pub(super) user: User,
    /// The arguments for ACL SETUSER, with hashes instead of passwords.
    pub(super) rules: Vec<Vec<u8>>,
    /// The rules that were left out, because they name no command of Quorate.
    pub(super) unknown: Vec<String>,
}

pub(super) fn translate(
    name: &[u8],
    words: &[Vec<u8>],
    mapping: &Mapping,
) -> Result<TranslatedUser, String> {
    if name.len() > USER_NAME_BYTES_MAX || !acl::is_name(name) {
        return Err(format!(
            "a user name must not contain spaces or exceed {USER_NAME_BYTES_MAX} bytes"
        ));
    }
    let merged = acl::merge(words.iter().map(Vec::as_slice));
    let merged = merged.map_err(|_| "a parenthesis is not closed".to_owned())?;
    let (mut user, mut rules, mut unknown) = (User::default(), Vec::new(), Vec::new());
    for (rule, nth) in merged.iter().zip(1..) {
        let wrong = |why| format!("ACL rule number {nth} can't be imported: {why}");
        let rule = match rule.as_slice() {
            [b'>', password @ ..] => format!("#{}", acl::digest(password)).into_bytes(),
            [b'<', password @ ..] => format!("!{}", acl::digest(password)).into_bytes(),
            [b'(', inner @ .., b')'] => {
                let inner = inner.split(u8::is_ascii_whitespace);
                let inner = inner.map(|rule| mapped(rule, mapping, &mut unknown).map_err(wrong));
                [b"(", &*inner.collect::<Result<Vec<_>, _>>()?.join(&b' '), b")"].concat()
            }
            rule => mapped(rule, mapping, &mut unknown).map_err(wrong)?,
        };
        user.set(&rule).map_err(|why| wrong(why.to_string()))?;
        rules.extend((!rule.is_empty()).then_some(rule));
    }
    if user.encode().len() > USER_BYTES_MAX {
        return Err(format!("the ACL rules exceed the limit of {USER_BYTES_MAX} bytes"));
    }
    Ok(TranslatedUser { user, rules, unknown })
}

/// Translates one rule for keys, channels or commands. Returns an empty rule if it is omitted.
fn mapped(rule: &[u8], mapping: &Mapping, unknown: &mut Vec<String>) -> Result<Vec<u8>, String> {
    let lower = rule.to_ascii_lowercase();
    let rule = if lower == b"allkeys" { b"~*" } else { rule };
    let pattern_at = rule.iter().position(|byte| *byte == b'~').map(|at| at + 1);
    if let (Some(b'~' | b'%'), Some(at)) = (rule.first(), pattern_at) {
        if !acl::is_name(mapping.prefix.as_bytes()) {
            return Err(
                "--add-prefix contains a space, which is not allowed in an ACL key pattern"
                    .to_owned(),
            );
        }
        let (access, pattern) = rule.split_at(at);
        return Ok([access, mapping.prefix_pattern().as_bytes(), pattern].concat());
    } else if let Some(db) = lower.strip_prefix(b"+select|").and_then(number) {
        return Ok(mapping
            .database(db)
            .map(|db| format!("+select|{db}"))
            .unwrap_or_default()
            .into());
    } else if lower == b"alldbs" {
        return Ok(Vec::new());
    } else if lower == b"resetdbs" || lower.starts_with(b"db=") {
        return Err("Quorate can't restrict a user to specific databases".to_owned());
    } else if User::default().set(rule) != Err(RuleError::Unknown) {
        return Ok(rule.to_vec());
    }
    let shown = shown::plain(rule);
    let is_foreign = |name| FOREIGN_CATEGORIES.iter().any(|known| is(name, known));
    if rule.strip_prefix(b"-@").is_some_and(|name| !is_foreign(name)) {
        return Err(format!("{shown} denies a command category that Quorate does not know"));
    }
    unknown.push(shown);
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> Result<(String, Vec<String>), String> {
        let (databases, prefix) = ([(0, 3)].into(), "a[1]:".to_owned());
        let mapping = Mapping { databases, prefix, matches: Vec::new() };
        let found = translate(b"ann", &Vec::from_iter(line.split(' ').map(Vec::from)), &mapping)?;
        Ok((String::from_utf8(found.rules.join(&b' ')).unwrap(), found.unknown))
    }

    #[test]
    fn acl_rules_and_selectors_get_the_import_prefix_and_mapped_database_numbers() {
        let line = "on allkeys &c +select|0 +select|1 alldbs +bf.add (%R~k~* -@bloom +get)";
        let rules = r"on ~a\[1\]:* &c +select|3 (%R~a\[1\]:k~*  +get)".to_owned();
        assert_eq!(translated(line), Ok((rules, vec!["+bf.add".into(), "-@bloom".into()])));
    }

    #[test]
    fn an_unsupported_rule_is_rejected_without_revealing_a_password() {
        for (line, why) in [
            ("on +@all -@dangerus", "-@dangerus denies a command category"),
            ("on db=0,1 +@all", "can't restrict a user to specific databases"),
            ("on >my secret", "rule number 3"),
            ("on #secret", "64 characters"),
            ("on (>secret)", "rule number 2"),
            ("on (secret +get", "not closed"),
        ] {
            let said = translated(line).unwrap_err();
            assert!(said.contains(why) && !said.contains("secret"), "{line}: {said}");
        }
    }
}
