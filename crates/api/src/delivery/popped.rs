//! Derives the commands that undo a blocking pop from the pop's arguments and reply.

use bytes::Bytes;

use crate::{Args, CommandId as Id, Consistency, OwnedArgs, OwnedCall, Reply, Spec, command};

/// The maximum number of elements that one command returns, which keeps its log entry cheap.
const RETURNED_ELEMENTS_MAX: usize = 256;
/// The maximum total size of the elements in one return command, unless a single element is larger.
/// Such a command fits into the smallest log segment.
const RETURNED_BYTES_MAX: usize = 16 * 1024;

const LEFT: &[u8] = b"LEFT";
const RIGHT: &[u8] = b"RIGHT";

/// Returns whether `id` is one of the internal commands that undo a pop.
pub fn is_return(id: Id) -> bool {
    matches!(id, Id::ListReturn | Id::ListUnmove | Id::ZsetReturn | Id::StreamReturn)
}

/// Returns the Redis command that has the same effect as the return `call`, if one exists. Older
/// members know that command, but reject it at the memory limit.
pub(super) fn public_equivalent(call: &OwnedCall) -> Option<OwnedCall> {
    let args = call.args.as_args();
    let (name, rest) = match call.spec.id {
        Id::ListReturn if args.at(2).eq_ignore_ascii_case(LEFT) => ("LPUSH", 3),
        Id::ListReturn => ("RPUSH", 3),
        Id::ZsetReturn => ("ZADD", 2),
        _ => return None,
    };
    let words = [name.as_bytes(), args.at(1)].into_iter().chain(args.iter_from(rest));
    Some(OwnedCall { db: call.db, ..OwnedCall::new(words)? })
}

/// A blocking command that removes elements from a list or a sorted set, or that reads new stream
/// entries for a consumer group.
#[derive(Clone, Debug)]
pub struct BlockingPop {
    db: u8,
    /// The command that undoes the pop.
    inverse: Id,
    /// The arguments of `inverse` that do not come from the pop's reply.
    arguments: Vec<Bytes>,
}

/// The elements that one blocking command has removed.
#[derive(Debug)]
pub struct PoppedElements {
    /// The pop. For a list or a sorted set, its `arguments` begin with the key.
    pop: BlockingPop,
    /// The elements in the order of their removal, each with its score if it has one.
    elements: Vec<(Bytes, Option<f64>)>,
    /// For each stream that was read: its key, the first and last ID, and the number of entries.
    ranges: Vec<[Bytes; 4]>,
}

impl BlockingPop {
    /// Returns `None` unless the command is a blocking pop.
    pub fn of(db: u8, spec: &Spec, args: Args<'_>) -> Option<Self> {
        let argument = |at| Bytes::copy_from_slice(args.get(at).unwrap_or_default());
        let word = Bytes::from_static;
        let (inverse, arguments) = match spec.id {
            Id::Blpop => (Id::ListReturn, vec![word(LEFT)]),
            Id::Brpop => (Id::ListReturn, vec![word(RIGHT)]),
            Id::Blmpop => (Id::ListReturn, vec![argument(spec.key_positions(args).last()? + 1)]),
            Id::Blmove => (Id::ListUnmove, (1..=4).map(argument).collect()),
            Id::Brpoplpush => {
                (Id::ListUnmove, vec![argument(1), argument(2), word(RIGHT), word(LEFT)])
            }
            // A member that was added again in the meantime keeps its newer score.
            Id::Bzpopmin | Id::Bzpopmax | Id::Bzmpop => (Id::ZsetReturn, vec![word(b"NX")]),
            Id::Xreadgroup => {
                let option = |name: &[u8]| {
                    let options = command::stream_options(args);
                    options.filter(|at| args.at(*at).eq_ignore_ascii_case(name)).last()
                };
                let mut ids = args.iter_from(spec.key_positions(args).last()? + 1);
                // With CLAIM or an ID other than `>`, XREADGROUP returns entries that were already
                // pending. Those entries must stay pending, so the read is not undone.
                if option(b"CLAIM").is_some() || ids.any(|id| id != b">") {
                    return None;
                }
                let group = option(b"GROUP")?;
                let mode = if option(b"NOACK").is_some() { word(b"NOACK") } else { word(b"ACK") };
                (Id::StreamReturn, vec![argument(group + 1), argument(group + 2), mode])
            }
            _ => return None,
        };
        Some(Self { db, inverse, arguments })
    }

    /// Returns the elements in the command's `reply`, or `None` if the command removed nothing.
    pub fn popped(mut self, reply: &Reply) -> Option<PoppedElements> {
        let (key, elements) = match reply {
            Reply::Array(streams) if self.inverse == Id::StreamReturn => {
                let ranges = streams.iter().filter_map(range_of).collect();
                return Some(PoppedElements { pop: self, elements: Vec::new(), ranges });
            }
            Reply::Bulk(moved) => (None, vec![(moved.clone(), None)]),
            Reply::Array(items) => match items.as_slice() {
                [Reply::Bulk(key), Reply::Array(many)] => {
                    (Some(key), many.chunks(1).filter_map(element_of).collect())
                }
                [Reply::Bulk(key), one @ ..] => (Some(key), vec![element_of(one)?]),
                _ => return None,
            },
            _ => return None,
        };
        if let Some(key) = key {
            self.arguments.insert(0, key.clone());
        }
        Some(PoppedElements { pop: self, elements, ranges: Vec::new() })
    }
}

fn element_of(items: &[Reply]) -> Option<(Bytes, Option<f64>)> {
    match items {
        [Reply::Bulk(element)] => Some((element.clone(), None)),
        [Reply::Bulk(member), Reply::Double(score)] => Some((member.clone(), Some(*score))),
        [Reply::Array(pair)] => element_of(pair),
        _ => None,
    }
}

/// Splits a pair of a stream reply: a key with its entries, or an ID with its fields.
fn named(pair: &Reply) -> Option<(Bytes, &Reply)> {
    let Reply::Array(pair) = pair else { return None };
    let [Reply::Bulk(name), value] = pair.as_slice() else { return None };
    Some((name.clone(), value))
}

fn range_of(stream: &Reply) -> Option<[Bytes; 4]> {
    let (key, Reply::Array(entries)) = named(stream)? else { return None };
    let (first, _) = named(entries.first()?)?;
    let (last, _) = named(entries.last()?)?;
    Some([key, first, last, entries.len().to_string().into()])
}

impl PoppedElements {
    /// Returns the approximate memory of the elements.
    pub fn bytes(&self) -> usize {
        let of_elements: usize = self.elements.iter().map(|(element, _)| element.len()).sum();
        size_of::<Self>() + size_of_val(self.elements.as_slice()) + of_elements
    }

    /// Builds the commands that restore the elements in their original order. A large pop needs
    /// several commands, because a reply can be larger than a command.
    pub fn return_commands(&self) -> impl Iterator<Item = OwnedCall> {
        let spec = command::spec(self.pop.inverse);
        let mut elements = self.elements.iter().rev().peekable();
        let of_elements = std::iter::from_fn(move || {
            elements.peek()?;
            let mut words = self.pop.arguments.clone();
            let (mut count, mut bytes) = (0, 0);
            while count < RETURNED_ELEMENTS_MAX
                && let Some((element, score)) =
                    elements.next_if(|next| count == 0 || bytes + next.0.len() < RETURNED_BYTES_MAX)
            {
                words.extend(score.map(|score| Bytes::from(crate::double(score))));
                words.push(element.clone());
                count += 1;
                bytes += element.len();
            }
            Some(words)
        });
        let of_streams =
            self.ranges.iter().rev().map(|it| [it.as_slice(), &*self.pop.arguments].concat());
        of_elements.chain(of_streams).map(move |words| OwnedCall {
            spec,
            db: self.pop.db,
            args: OwnedArgs::new(std::iter::once(Bytes::from(spec.name)).chain(words)),
            consistency: Consistency::Configured,
            idempotency: None,
        })
    }
}
