//! Models a single server that executes commands sequentially. The model supplies the expected
//! replies for the linearizability check.

use std::rc::Rc;

use crate::history::{Command, Condition, Key, Reply, Value};

/// The last character of values that may expire.
pub const EXPIRES: char = '~';

/// The values of some keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Model {
    values: Vec<Option<Value>>,
}

impl Model {
    /// A model in which no key has a value.
    pub fn new(keys: usize) -> Self {
        Self { values: vec![None; keys] }
    }

    /// Executes `command`; `keys` are the model's keys.
    pub fn execute(&mut self, keys: &[Key], command: &Command) -> Reply {
        let number = keys.iter().position(|key| key == command.key());
        let Some(value) = number.and_then(|number| self.values.get_mut(number)) else {
            return Reply::Unexpected("a key of another group".into());
        };
        match command {
            Command::Get(_) => value.clone().map_or(Reply::Nil, Reply::Value),
            Command::Set(_, new) | Command::SetPx(_, new, _) | Command::SetPxAt(_, new, _) => {
                *value = Some(Rc::clone(new));
                Reply::Ok
            }
            Command::SetIfEq { expected, value: new, .. } => {
                if value.as_ref() != Some(expected) {
                    return Reply::Nil;
                }
                *value = Some(Rc::clone(new));
                Reply::Ok
            }
            Command::Append(_, token) => {
                let long = format!("{}{token}", value.as_deref().unwrap_or_default());
                let len = i64::try_from(long.len()).unwrap_or(i64::MAX);
                *value = Some(long.into());
                Reply::Int(len)
            }
            Command::Del(_) => Reply::Int(i64::from(value.take().is_some())),
            Command::Incr(_) => match value.as_ref().map_or(Ok(0), |value| value.parse::<i64>()) {
                Ok(number) => {
                    *value = Some((number + 1).to_string().into());
                    Reply::Int(number + 1)
                }
                Err(_) => Reply::Unexpected("ERR value is not an integer".into()),
            },
            // Omit the revision, because the witness check covers keys whose replies have
            // revisions.
            Command::Read(_) => value.clone().map_or(Reply::Nil, Reply::Value),
            Command::Put { condition: Condition::Absent, .. } if value.is_some() => Reply::Refused,
            Command::Put { value: new, condition: Condition::None | Condition::Absent, .. } => {
                *value = Some(Rc::clone(new));
                Reply::Ok
            }
            Command::Put { .. } | Command::Remove(..) => {
                Reply::Unexpected("a revision that nobody was told".into())
            }
        }
    }

    /// Accounts for a read that found no value: a value with a TTL is taken to have expired, and
    /// cannot reappear.
    pub fn expire(&mut self, keys: &[Key], command: &Command) {
        let number = keys.iter().position(|key| key == command.key());
        if let Some(value) = number.and_then(|number| self.values.get_mut(number)) {
            value.take_if(|value| command.is_read() && value.ends_with(EXPIRES));
        }
    }

    /// Formats the keys and their values.
    pub fn describe(&self, keys: &[Key]) -> String {
        let pairs = keys.iter().zip(&self.values);
        let text: Vec<String> = pairs
            .map(|(key, value)| format!("{key}={}", value.as_deref().unwrap_or("nil")))
            .collect();
        text.join(" ")
    }
}
