//! Parses the request body of `/v1/commands`, and rejects commands that are not supported over
//! HTTP.

use std::fmt;
use std::marker::PhantomData;

use quorate_api::limits::{DATABASES, PIPELINE_COMMANDS_MAX};
use quorate_api::{CommandId as Id, command};
use serde::de::{Error as _, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};

use super::translate::TypeFidelity;
use crate::binary::JsonBytes;
use crate::error::Problem;

/// What the body should look like.
pub(super) const EXPECTED: &str = concat!(
    r#"{"db":0,"commands":[["SET","k","v"]],"transaction":false,"#,
    r#""watch":[{"key":"k","revision":"4096"}]}, where only commands is required"#,
);

/// The maximum number of elements in a list, including nested lists. They are counted during
/// parsing, because a body of the allowed size could have enough elements to use gigabytes.
const ELEMENTS_MAX: usize = 128 * 1024;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Commands {
    #[serde(default)]
    pub(super) db: u8,
    pub(super) commands: BoundedList<BoundedList<JsonBytes>>,
    #[serde(default)]
    pub(super) transaction: bool,
    #[serde(default)]
    pub(super) watch: BoundedList<WatchedKey>,
    #[serde(default)]
    pub(super) types: TypeFidelity,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchedKey {
    pub(super) key: JsonBytes,
    /// The expected revision, or 0 if the key must not exist.
    #[serde(deserialize_with = "revision")]
    pub(super) revision: i64,
}

fn revision<'de, D: Deserializer<'de>>(deserializer: D) -> Result<i64, D::Error> {
    let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(0) };
    let revision = text.parse().ok().filter(|revision| *revision > 0);
    revision
        .ok_or_else(|| D::Error::custom("revision must be a string returned by /v1/key, or null"))
}

impl Commands {
    /// Refuses the whole request if a part of it can't be run.
    pub(super) fn check(&self) -> Result<(), Problem> {
        let refused = |why: String| Err(Problem::bad(format!("No command was run: {why}.")));
        if self.db >= DATABASES {
            return refused(format!("db must be below {DATABASES}"));
        }
        if self.commands.0.len() > PIPELINE_COMMANDS_MAX {
            return refused(format!(
                "a request can contain at most {PIPELINE_COMMANDS_MAX} commands"
            ));
        }
        for BoundedList(words) in &self.commands.0 {
            let [name, rest @ ..] = &words[..] else {
                return refused("a command must have a name".to_owned());
            };
            let first = rest.first().map_or(&b""[..], JsonBytes::as_ref);
            if let Some(spec) = command::lookup(&name.0)
                && let Some(why) = refusal(spec.id, first)
            {
                return refused(format!("{} {why}", spec.name));
            }
        }
        Ok(())
    }
}

/// Returns why a command with this first argument is not supported over HTTP, if it is not.
fn refusal(id: Id, first: &[u8]) -> Option<&'static str> {
    let is = |name: &str| first.eq_ignore_ascii_case(name.as_bytes());
    Some(match id {
        Id::Subscribe
        | Id::Psubscribe
        | Id::Ssubscribe
        | Id::Unsubscribe
        | Id::Punsubscribe
        | Id::Sunsubscribe
        | Id::Monitor
        | Id::Sync
        | Id::Replconf => "requires a persistent connection. Use a Redis client",
        Id::Wait | Id::Waitaof => {
            "could wait indefinitely. Omit it: a write is acknowledged only after a majority has \
             stored it on disk"
        }
        Id::Auth | Id::Hello | Id::Reset | Id::Quit => {
            "is not supported over HTTP, where each request authenticates with its Authorization \
             header"
        }
        Id::Multi | Id::Exec | Id::Discard | Id::Watch | Id::Unwatch => {
            r#"is not supported over HTTP. Send "transaction":true or "watch" instead"#
        }
        Id::Client if is("REPLY") || is("TRACKING") || is("CACHING") => {
            "REPLY, TRACKING and CACHING require a persistent connection. Use a Redis client"
        }
        Id::Debug if is("PROTOCOL") || is("ERROR") => {
            "PROTOCOL and ERROR test the Redis protocol. Use a Redis client"
        }
        _ => return None,
    })
}

/// A list within [`ELEMENTS_MAX`].
pub(super) struct BoundedList<T>(pub(super) Vec<T>);

impl<T> Default for BoundedList<T> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

/// What counts towards [`ELEMENTS_MAX`].
trait ElementCount {
    fn elements(&self) -> usize {
        1
    }
}

impl ElementCount for JsonBytes {}
impl ElementCount for WatchedKey {}
impl<T> ElementCount for BoundedList<T> {
    fn elements(&self) -> usize {
        self.0.len().max(1)
    }
}

impl<'de, T: Deserialize<'de> + ElementCount> Deserialize<'de> for BoundedList<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ListVisitor(PhantomData))
    }
}

struct ListVisitor<T>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + ElementCount> Visitor<'de> for ListVisitor<T> {
    type Value = BoundedList<T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut sequence: A) -> Result<BoundedList<T>, A::Error> {
        let (mut list, mut elements) = (Vec::new(), 0);
        while let Some(element) = sequence.next_element::<T>()? {
            elements += element.elements();
            if elements > ELEMENTS_MAX {
                return Err(A::Error::custom(format_args!("more than {ELEMENTS_MAX} arguments")));
            }
            list.push(element);
        }
        Ok(BoundedList(list))
    }
}
