//! Collects the members' responses to `quorate config`, and formats them as a table or as JSON.

use std::collections::{BTreeMap, BTreeSet};

use quorate_client::shown;
use quorate_http::settings::{Change, Setting, Settings};
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::table;

/// The reason why a member did not return its settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueryFailure {
    Refused(String),
    /// The member is unreachable, or does not support the request.
    Silent(String),
}

impl QueryFailure {
    fn why(&self) -> &str {
        let (Self::Refused(why) | Self::Silent(why)) = self;
        why
    }
}

/// Which nodes a change applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Scope {
    /// All present and future members.
    Cluster,
    /// Only the members that received the request.
    Members,
}

/// Each member's response, keyed by member name.
#[derive(Debug, Default)]
pub(super) struct Responses(pub(super) BTreeMap<String, Result<Settings, QueryFailure>>);

/// Returns one line for each distinct text, prefixed with the members to which the text applies.
fn once_each<'a>(texts: impl Iterator<Item = (&'a String, &'a str)>) -> Vec<String> {
    let mut members = BTreeMap::<_, Vec<&str>>::new();
    texts.for_each(|(id, text)| members.entry(text).or_default().push(id));
    let line = |(text, ids): (&str, Vec<&str>)| {
        format!("{}: {}", ids.join(", "), shown::text(text.as_bytes()))
    };
    members.into_iter().map(line).collect()
}

fn cell(value: &str) -> String {
    if value.is_empty() { "-".to_owned() } else { shown::plain(value.as_bytes()) }
}

impl Responses {
    pub(super) fn settings(&self) -> impl Iterator<Item = (&str, &Setting)> {
        let answered = self.0.iter().filter_map(|(id, answer)| Some((id, answer.as_ref().ok()?)));
        answered.flat_map(|(id, all)| all.settings.iter().map(move |it| (id.as_str(), it)))
    }

    fn misses(&self) -> impl Iterator<Item = (&String, &QueryFailure)> {
        self.0.iter().filter_map(|(id, answer)| Some((id, answer.as_ref().err()?)))
    }

    pub(super) fn retain(&mut self, keeps: impl Fn(&Setting) -> bool) {
        self.0.values_mut().flatten().for_each(|all| all.settings.retain(&keeps));
    }

    pub(super) fn has_answer_of(&self, id: &str) -> bool {
        self.0.get(id).is_some_and(Result::is_ok)
    }

    /// Assigns the highest `next_version` to every member that supports cluster-wide changes.
    pub(super) fn change_versions(&self) -> BTreeMap<String, u64> {
        let next = self.0.iter().filter_map(|(id, it)| Some((id, it.as_ref().ok()?.next_version?)));
        let highest = next.clone().map(|(_, version)| version).max().unwrap_or_default();
        next.map(|(id, _)| (id.clone(), highest)).collect()
    }

    pub(super) fn missing(&self) -> Vec<&str> {
        self.misses().map(|(id, _)| id.as_str()).collect()
    }

    /// Fails if no member has answered.
    pub(super) fn check_any(&self) -> Result<(), Failure> {
        if self.0.values().any(Result::is_ok) {
            return Ok(());
        }
        Err(Failure::other(once_each(self.misses().map(|(id, it)| (id, it.why()))).join("\n")))
    }

    pub(super) fn refusals(&self) -> Option<String> {
        let refusals = self.misses().filter(|(_, miss)| matches!(miss, QueryFailure::Refused(_)));
        let lines = once_each(refusals.map(|(id, miss)| (id, miss.why())));
        (!lines.is_empty()).then(|| lines.join("\n"))
    }

    /// The settings in which members differ, although they are not expected to.
    fn different(&self) -> Vec<&str> {
        let mut values = BTreeMap::<_, BTreeSet<_>>::new();
        for (_, setting) in self.settings().filter(|(_, setting)| !setting.per_node) {
            values.entry(setting.name.as_str()).or_default().insert(&setting.value);
        }
        values.into_iter().filter(|(_, values)| values.len() > 1).map(|(name, _)| name).collect()
    }

    pub(super) fn as_json(&self) -> Value {
        let member = |(id, answer): (&String, &Result<Settings, QueryFailure>)| match answer {
            Ok(it) => json!({ "id": id, "settings": it.settings, "warning": it.warning }),
            Err(miss) => json!({ "id": id, "error": miss.why() }),
        };
        let members = Vec::from_iter(self.0.iter().map(member));
        json!({ "members": members, "different": self.different() })
    }

    /// Returns the table rows. Members that report identical details for a setting share a row.
    fn rows(&self) -> Vec<Vec<String>> {
        let mut members = BTreeMap::<_, Vec<&str>>::new();
        for (id, Setting { name, value, source, after_restart, change, .. }) in self.settings() {
            let change = match change {
                Change::Node | Change::Cluster => "config set",
                Change::Sighup => "SIGHUP",
                Change::Restart => "restart",
            };
            members.entry((name, value, source, after_restart, change)).or_default().push(id);
        }
        let mut groups = Vec::from_iter(members);
        groups.sort_by_key(|((name, ..), ids)| (*name, ids.first().copied()));
        let (mut rows, mut last) = (Vec::new(), None);
        for ((name, value, source, after_restart, change), ids) in groups {
            let is_first = last.replace(name) != Some(name);
            let is_all = ids.len() == self.0.len() && ids.len() > 1;
            let after = after_restart.as_ref().map(|it| format!("; after a restart: {}", cell(it)));
            rows.push(vec![
                if is_first { cell(name) } else { String::new() },
                if is_first { change.to_owned() } else { String::new() },
                if is_all { "all".to_owned() } else { ids.join(",") },
                cell(value),
                shown::text(source.as_bytes()) + &after.unwrap_or_default(),
            ]);
        }
        rows
    }

    pub(super) fn lines(&self, change: Option<Scope>) -> Vec<String> {
        let mut lines =
            table::lines(&["SETTING", "TO CHANGE", "ON", "VALUE", "FROM"], &self.rows());
        let mut notes = once_each(self.misses().map(|(id, miss)| (id, miss.why())));
        let answered = self.0.iter().filter_map(|(id, answer)| Some((id, answer.as_ref().ok()?)));
        notes.extend(once_each(answered.filter_map(|(id, it)| Some((id, it.warning.as_deref()?)))));
        if !self.different().is_empty() {
            notes.push(format!("The members differ in: {}", self.different().join(", ")));
        }
        if let Some(scope) = change {
            notes.extend(self.how_long(scope).map(str::to_owned));
        }
        lines.extend((!notes.is_empty()).then(String::new).into_iter().chain(notes));
        lines
    }

    fn how_long(&self, scope: Scope) -> Option<&'static str> {
        let (_, first) = self.settings().next()?;
        Some(if self.settings().any(|(_, setting)| setting.after_restart.is_some()) {
            "On some members, the change will be lost at the next restart."
        } else if first.change == Change::Cluster || scope == Scope::Cluster {
            "The change persists across restarts, and also applies to members that join later."
        } else {
            "The change persists across restarts, and applies only to the members listed above."
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn having(
        name: &str,
        value: &str,
        after_restart: Option<&str>,
    ) -> Result<Settings, QueryFailure> {
        let setting = Setting {
            name: name.to_owned(),
            value: value.to_owned(),
            source: if after_restart.is_some() { "CONFIG SET" } else { "q.toml" }.to_owned(),
            after_restart: after_restart.map(str::to_owned),
            change: Change::Node,
            per_node: name == "id",
            description: String::new(),
        };
        Ok(Settings { settings: vec![setting], ..Settings::default() })
    }

    fn lines(answers: Vec<Result<Settings, QueryFailure>>) -> Vec<String> {
        Responses((1..).map(|n| format!("n{n}")).zip(answers).collect()).lines(None)
    }

    #[test]
    fn a_config_change_sends_the_highest_next_version_only_to_members_that_report_one() {
        let replies = [
            ("n1", r#"{"settings":[],"next_version":7}"#),
            ("n2", r#"{"settings":[],"warning":null}"#),
            ("n3", r#"{"settings":[],"next_version":9}"#),
        ];
        let parsed = replies.map(|(id, it)| (id.to_owned(), Ok(serde_json::from_str(it).unwrap())));
        let expected = BTreeMap::from([("n1".to_owned(), 9), ("n3".to_owned(), 9)]);
        assert_eq!(Responses(parsed.into()).change_versions(), expected);
    }

    #[test]
    fn members_that_agree_share_a_row_and_an_unreachable_one_is_listed() {
        let (usual, silent) =
            (having("max-memory", "2gb", None), QueryFailure::Silent("down".to_owned()));
        let raised = having("max-memory", "4gb", Some("2gb"));
        assert_eq!(
            lines(vec![usual.clone(), raised, usual, Err(silent)]),
            [
                "SETTING     TO CHANGE   ON     VALUE  FROM",
                "max-memory  config set  n1,n3  2gb    q.toml",
                "                        n2     4gb    CONFIG SET; after a restart: 2gb",
                "",
                "n4: down",
                "The members differ in: max-memory",
            ]
        );
        assert_eq!(lines(vec![having("id", "n1", None), having("id", "n2", None)]).len(), 3);
    }
}
