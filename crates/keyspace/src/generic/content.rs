//! A whole value of any type, for DUMP: KV.CONTENT.

use std::ops::ControlFlow;

use quorate_api::{Args, Reply};

use crate::context::reading::Reading;
use crate::context::stop::Outcome;
use crate::layout::kind::Kind;
use crate::types::dictionary::{self, Dictionary};
use crate::types::hash::expiry::{self, Gone};
use crate::types::{list, sorted_set, stream};

/// KV.CONTENT key: nil, a string, or a collection's elements as a map, a set or a list. The list
/// for a stream begins with the type. Fields that expire come with their time.
pub(crate) fn content(on: &Reading<'_>, args: Args<'_>) -> Outcome {
    let Some(record) = on.find(args.at(1))? else { return Ok(Reply::Nil) };
    if matches!(record.kind(), Kind::Zset | Kind::Stream) {
        on.budgeted.keep_all();
    }
    match record.kind() {
        Kind::String => Ok(record.reply(on.copies)),
        Kind::Hash => {
            let gone = Gone::of(on, &record).all()?;
            let (mut elements, mut failed) = (Vec::new(), None);
            Dictionary::of(on.reader, &record)?.visit(&mut |name, value| {
                if gone.contains(name) {
                    return ControlFlow::Continue(());
                }
                let value = dictionary::reply(value, on.copies);
                match expiry::time_at(on, &record, name) {
                    Ok(None) => elements.push((on.copies.reply(name), value)),
                    Ok(Some(time)) => {
                        let time = Reply::Int(i64::try_from(time).unwrap_or(i64::MAX));
                        elements.push((on.copies.reply(name), Reply::Array(vec![value, time])));
                    }
                    Err(error) => {
                        failed = Some(error);
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
            // A hash ends with its last field.
            let content = if elements.is_empty() { Reply::Nil } else { Reply::Map(elements) };
            failed.map_or(Ok(content), |error| Err(error.into()))
        }
        Kind::List => {
            let list = list::View::of(on.reader, &record)?;
            let mut elements = Vec::new();
            list.visit(0, list.len(), &mut |element| {
                elements.push(dictionary::reply(element, on.copies));
                ControlFlow::Continue(())
            })?;
            Ok(Reply::Array(elements))
        }
        Kind::Set => {
            let mut members = Vec::new();
            Dictionary::of(on.reader, &record)?.visit(&mut |name, _| {
                members.push(on.copies.reply(name));
                ControlFlow::Continue(())
            })?;
            Ok(Reply::Set(members))
        }
        Kind::Zset => sorted_set::content(&Dictionary::of(on.reader, &record)?),
        Kind::Stream => Ok(stream::content(&stream::View::of(on.reader, &record)?, on.copies)?),
    }
}
