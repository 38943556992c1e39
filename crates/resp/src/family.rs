//! Provides the names of command families. The names are derived from the enum, so adding a family
//! requires no change here.

use quorate_api::command::Family;
use quorate_api::{CommandId, Spec};

/// Converts a name to kebab case: `SortedSet` becomes `sorted-set`.
fn kebab(name: &str) -> String {
    let mut words = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() && !words.is_empty() {
            words.push('-');
        }
        words.push(letter.to_ascii_lowercase());
    }
    words
}

/// Returns the lowercase name of a command family.
pub(crate) fn name(family: Family) -> String {
    if family == Family::Transaction {
        return "transactions".to_owned();
    }
    if family == Family::PubSub {
        return "pubsub".to_owned();
    }
    kebab(&format!("{family:?}"))
}

/// The `group` of COMMAND DOCS. It follows Redis even if our table has the command in another
/// family.
pub(crate) fn group(spec: &Spec) -> String {
    let group = match spec.id {
        CommandId::Dbsize | CommandId::Flushdb | CommandId::Flushall | CommandId::Swapdb => {
            "server"
        }
        CommandId::Readonly | CommandId::Readwrite => "cluster",
        CommandId::Wait | CommandId::Waitaof => "generic",
        _ => return name(spec.family),
    };
    group.to_owned()
}
