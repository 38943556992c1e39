//! Converts the replies of FT.SEARCH and FT.INFO to their RESP3 shapes.

use crate::Reply;

fn name(text: &'static str) -> Reply {
    Reply::Simple(text.into())
}

/// Converts the reply of FT.SEARCH: the total, and then each key with an optional score and an
/// optional map of fields.
pub(crate) fn results(items: Vec<Reply>) -> Reply {
    let mut items = items.into_iter().peekable();
    let total = items.next().unwrap_or(Reply::Int(0));
    let mut rows = Vec::new();
    while let Some(key) = items.next() {
        let mut row = vec![(name("id"), key)];
        if let Some(score) = items.next_if(|item| matches!(item, Reply::Double(_))) {
            row.push((name("score"), score));
        }
        if let Some(fields) = items.next_if(|item| matches!(item, Reply::Map(_))) {
            row.push((name("extra_attributes"), fields));
        }
        row.push((name("values"), Reply::Array(Vec::new())));
        rows.push(Reply::Map(row));
    }
    Reply::Map(vec![
        (name("attributes"), Reply::Array(Vec::new())),
        (name("total_results"), total),
        (name("format"), name("STRING")),
        (name("results"), Reply::Array(rows)),
        (name("warning"), Reply::Array(Vec::new())),
    ])
}

/// Converts the reply of FT.INFO, in which each attribute becomes a map.
pub(crate) fn info(mut pairs: Vec<(Reply, Reply)>) -> Reply {
    let found = pairs.iter_mut().find(|(key, _)| *key == name("attributes"));
    if let Some((_, Reply::Array(attributes))) = found {
        for attribute in attributes {
            if let Reply::Array(items) = attribute {
                *attribute = attribute_map(std::mem::take(items));
            }
        }
    }
    Reply::Map(pairs)
}

/// Separates properties from flags. A flag is a simple string that no value follows, and a value
/// is never a simple string.
fn attribute_map(items: Vec<Reply>) -> Reply {
    let mut items = items.into_iter().peekable();
    let mut properties = Vec::new();
    let mut flags = Vec::new();
    while let Some(key) = items.next() {
        match items.next_if(|item| !matches!(item, Reply::Simple(_))) {
            Some(value) => properties.push((key, value)),
            None => flags.push(key),
        }
    }
    properties.push((name("flags"), Reply::Array(flags)));
    Reply::Map(properties)
}
