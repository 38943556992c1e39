//! Reads the users from ACL LIST, and prints them without their password hashes.

use std::io::Write;

use quorate_client::progress::say;
use quorate_client::redis::connection::text;
use quorate_client::redis::{Cluster, unexpected};
use quorate_client::shown;
use quorate_resp::Value;
use serde_json::json;

use super::preset::Preset;
use crate::failure::Failure;
use crate::output::{Output, table};

/// One line of ACL LIST.
#[derive(Debug, Default)]
pub(super) struct User {
    pub(super) name: String,
    pub(super) is_enabled: bool,
    pub(super) accepts_any_password: bool,
    passwords: usize,
    pub(super) rules: Vec<String>,
}

impl User {
    fn parse(line: &str) -> Option<Self> {
        let mut words = line.strip_prefix("user ")?.split(' ');
        let mut user = Self { name: words.next()?.to_owned(), ..Self::default() };
        for word in words {
            match word {
                "on" => user.is_enabled = true,
                "nopass" => user.accepts_any_password = true,
                "off" | "sanitize-payload" | "skip-sanitize-payload" => {}
                _ if word.starts_with('#') => user.passwords += 1,
                _ => user.rules.push(word.to_owned()),
            }
        }
        Some(user)
    }

    /// Returns the key patterns outside of selectors, which ACL LIST puts first.
    pub(super) fn patterns(&self) -> Vec<String> {
        let rules = self.rules.iter().take_while(|rule| rule.starts_with(['~', '%']));
        rules.filter_map(|rule| Some(rule.split_once('~')?.1.to_owned())).collect()
    }

    /// Returns the preset from which this or an earlier release has created this user's rules.
    fn find_preset(&self) -> Option<(&'static str, Preset)> {
        let (patterns, rules) = (self.patterns(), self.rules.join(" "));
        Preset::NAMES.into_iter().find(|(_, preset)| preset.has_created(&patterns, &rules))
    }

    fn preset(&self) -> Option<&'static str> {
        self.find_preset().map(|(name, _)| name)
    }

    /// Returns true if the user's preset has changed since it was applied.
    fn has_outdated_preset(&self) -> bool {
        let is_outdated = |preset: Preset| preset.rules(&self.patterns()) != self.rules.join(" ");
        self.find_preset().is_some_and(|(_, preset)| is_outdated(preset))
    }

    fn row(&self) -> Vec<String> {
        let login = match self.passwords {
            _ if !self.is_enabled => "disabled".to_owned(),
            _ if self.accepts_any_password => "any password".to_owned(),
            1 => "1 password".to_owned(),
            count => format!("{count} passwords"),
        };
        let permissions = match self.preset() {
            Some(preset) => format!("{preset}, keys {}", self.patterns().join(" ")),
            None => self.rules.join(" "),
        };
        vec![shown::plain(self.name.as_bytes()), login, shown::text(permissions.as_bytes())]
    }

    fn as_json(&self) -> serde_json::Value {
        json!({
            "name": self.name, "enabled": self.is_enabled, "passwords": self.passwords,
            "any_password": self.accepts_any_password, "preset": self.preset(), "rules": self.rules,
        })
    }
}

pub(super) fn fetch(nodes: &mut Cluster) -> Result<Vec<User>, Failure> {
    let reply = nodes.read(&[b"ACL", b"LIST"])?;
    let Value::Array(lines) = &reply else { return Err(unexpected(&reply).into()) };
    let users: Option<Vec<User>> = lines.iter().map(|line| User::parse(&text(line)?)).collect();
    users.ok_or_else(|| {
        Failure::other("the list of users is malformed: check that --addr is a Quorate node")
    })
}

pub(super) fn show(users: &[User], output: Output, out: &mut dyn Write) -> Result<(), Failure> {
    if output == Output::Json {
        let users = Vec::from_iter(users.iter().map(User::as_json));
        return Ok(writeln!(out, "{:#}", json!({ "users": users }))?);
    }
    let rows = Vec::from_iter(users.iter().map(User::row));
    writeln!(out, "{}", table::lines(&["NAME", "LOGIN", "PERMISSIONS"], &rows).join("\n"))?;
    let outdated = users.iter().filter(|user| user.has_outdated_preset());
    let outdated = Vec::from_iter(outdated.map(|user| shown::plain(user.name.as_bytes())));
    if !outdated.is_empty() {
        say(&format!(
            "note: these users have the preset of an earlier version: {}. To update a user, apply \
             its preset again with `quorate user change`",
            outdated.join(", ")
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_users_that_earlier_releases_created_from_presets_are_still_recognized() {
        let application = "&* +@all -@admin -flushall -swapdb +role +cluster|replicas \
            +cluster|slaves +client|list +@versioned -vkv.import";
        let within_prefix =
            "-flushdb -function|load -function|delete -function|flush -function|restore";
        let reader = "&* -@all +@read +@connection +@transaction +cluster -@admin +info +time \
            +role +cluster|replicas +cluster|slaves +eval_ro +evalsha_ro +fcall_ro +subscribe \
            +psubscribe +ssubscribe +unsubscribe +punsubscribe +sunsubscribe +vkv.range \
            +vkv.changes";
        let current = Preset::Application.rules(&["shop:*".to_owned()]);
        let commands = &current[current.find("+@all").unwrap()..current.find(" (").unwrap()];
        let with_all_channels = format!("~shop:* &* {commands}");
        for (rules, preset, is_outdated) in [
            (format!("~* {application}"), Some("application"), true),
            (format!("~shop:* {application} {within_prefix}"), Some("application"), true),
            (format!("%R~* {reader}"), Some("reader"), true),
            ("~* &* +@all".to_owned(), Some("admin"), false),
            (current, Some("application"), false),
            (with_all_channels, Some("application"), true),
            (format!("~shop:* {application}"), None, false),
        ] {
            let user = User::parse(&format!("user ann on sanitize-payload {rules}")).unwrap();
            let found = (user.preset(), user.has_outdated_preset());
            assert_eq!(found, (preset, is_outdated), "{rules}");
        }
    }
}
