//! Implements a reference model of lists, strings and blocked clients. The model is independent of
//! how commands are batched into log entries.

use std::collections::{BTreeMap, VecDeque};

use quorate_sim::resp::Frame;

/// An element: a unique name, and its length with padding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Element(pub(super) String, pub(super) u64);

impl Element {
    fn spelled(&self) -> String {
        self.0.clone() + &".".repeat(usize::try_from(self.1).unwrap().saturating_sub(self.0.len()))
    }

    fn reply(&self) -> Frame {
        Frame::Bulk(self.0.clone())
    }
}

/// `frame` without the padding of elements and the text of errors.
pub(super) fn plain(frame: &Frame) -> Frame {
    match frame {
        Frame::Bulk(text) => Frame::Bulk(text[..text.find('.').unwrap_or(text.len())].to_owned()),
        Frame::Error(text) => Frame::Error(text.split(' ').next().unwrap().to_owned()),
        Frame::Array(frames) => Frame::Array(frames.iter().map(plain).collect()),
        other => other.clone(),
    }
}

pub(super) type Key = &'static str;

#[derive(Clone, Debug)]
pub(super) enum Command {
    Push(Key, Vec<Element>),
    PushIfExists(Key, Element),
    Pop(Key),
    Move(Key, Key),
    Rename(Key, Key),
    Copy(Key, Key),
    /// Extends a string to this length.
    Fill(Key, u64),
    Delete(Key),
}

impl Command {
    pub(super) fn words(&self) -> Vec<String> {
        let line = match self {
            Self::Push(key, elements) => {
                let head = ["RPUSH", key].map(String::from).into_iter();
                return head.chain(elements.iter().map(Element::spelled)).collect();
            }
            Self::PushIfExists(key, element) => {
                return vec!["RPUSHX".into(), (*key).into(), element.spelled()];
            }
            Self::Pop(key) => format!("LPOP {key}"),
            Self::Move(from, to) => format!("LMOVE {from} {to} LEFT RIGHT"),
            Self::Rename(from, to) => format!("RENAME {from} {to}"),
            Self::Copy(from, to) => format!("COPY {from} {to} REPLACE"),
            Self::Fill(key, len) => format!("SETRANGE {key} {} x", len - 1),
            Self::Delete(key) => format!("DEL {key}"),
        };
        line.split(' ').map(String::from).collect()
    }

    /// Returns true if a store at its memory limit refuses this command.
    pub(super) fn needs_free_space(&self) -> bool {
        matches!(self, Self::Push(..) | Self::PushIfExists(..) | Self::Copy(..) | Self::Fill(..))
    }

    /// The bytes that the client sends.
    pub(super) fn size(&self) -> u64 {
        match self {
            Self::Push(_, elements) => elements.iter().map(|it| it.1).sum(),
            Self::PushIfExists(_, element) => element.1,
            _ => 0,
        }
    }
}

#[derive(Clone, Debug)]
pub(super) enum BlockingCommand {
    Pop(Vec<Key>),
    PopMany(Key, usize),
    Move(Key, Key),
}

impl BlockingCommand {
    pub(super) fn line(&self) -> String {
        match self {
            Self::Pop(keys) => format!("BLPOP {} 0", keys.join(" ")),
            Self::PopMany(key, count) => format!("BLMPOP 0 1 {key} LEFT COUNT {count}"),
            Self::Move(from, to) => format!("BLMOVE {from} {to} LEFT RIGHT 0"),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Model {
    pub(super) lists: BTreeMap<Key, VecDeque<Element>>,
    pub(super) strings: BTreeMap<Key, u64>,
    /// The blocked clients by number, so the oldest is first.
    pub(super) waiting: BTreeMap<usize, BlockingCommand>,
    /// The total bytes written, including those that were only moved.
    pub(super) written: u64,
    /// The bytes of lists that were deleted or replaced as a whole.
    pub(super) dropped: u64,
}

impl Model {
    pub(super) fn used(&self) -> u64 {
        let elements = self.lists.values().flatten().map(|it| it.1);
        elements.chain(self.strings.values().copied()).sum()
    }

    fn drop_list(&mut self, key: Key) -> bool {
        let list = self.lists.remove(key);
        self.dropped += list.iter().flatten().map(|it| it.1).sum::<u64>();
        list.is_some()
    }

    fn pop(&mut self, key: Key) -> Option<Element> {
        let element = self.lists.get_mut(key)?.pop_front();
        self.lists.retain(|_, list| !list.is_empty());
        element
    }

    fn push(&mut self, key: Key, elements: impl IntoIterator<Item = Element>) -> Frame {
        let list = self.lists.entry(key).or_default();
        list.extend(elements.into_iter().inspect(|it| self.written += it.1));
        Frame::Int(list.len().try_into().unwrap())
    }

    pub(super) fn run(&mut self, command: &Command) -> Frame {
        match *command {
            Command::Push(key, ref elements) => self.push(key, elements.clone()),
            Command::PushIfExists(key, ref element) if self.lists.contains_key(key) => {
                self.push(key, [element.clone()])
            }
            Command::PushIfExists(..) => Frame::Int(0),
            Command::Pop(key) => self.pop(key).map_or(Frame::Nil, |it| it.reply()),
            Command::Move(from, to) => self.pop(from).map_or(Frame::Nil, |element| {
                self.push(to, [element.clone()]);
                element.reply()
            }),
            Command::Rename(from, to) => match self.lists.remove(from) {
                Some(list) => {
                    self.drop_list(to);
                    self.lists.insert(to, list);
                    Frame::Simple("OK".into())
                }
                None => Frame::Error("ERR".into()),
            },
            Command::Copy(from, to) => {
                self.lists.get(from).cloned().map_or(Frame::Int(0), |list| {
                    self.drop_list(to);
                    self.push(to, list);
                    Frame::Int(1)
                })
            }
            Command::Fill(key, len) => {
                let string = self.strings.entry(key).or_default();
                *string = len.max(*string);
                self.written += *string;
                Frame::Int((*string).try_into().unwrap())
            }
            Command::Delete(key) => {
                Frame::Int((self.drop_list(key) || self.strings.remove(key).is_some()).into())
            }
        }
    }

    /// Serves the oldest client that can be served. Returns its number and its reply.
    pub(super) fn serve(&mut self) -> Option<(usize, Frame)> {
        let (number, key) = self.waiting.iter().find_map(|(number, wait)| {
            let keys = match wait {
                BlockingCommand::Pop(keys) => keys.as_slice(),
                BlockingCommand::PopMany(key, _) | BlockingCommand::Move(key, _) => {
                    std::slice::from_ref(key)
                }
            };
            Some((*number, *keys.iter().find(|key| self.lists.contains_key(*key))?))
        })?;
        let with_key = |popped| Frame::Array(vec![Frame::Bulk(key.into()), popped]);
        let reply = match self.waiting.remove(&number)? {
            BlockingCommand::Pop(_) => with_key(self.run(&Command::Pop(key))),
            BlockingCommand::PopMany(_, count) => {
                let popped = std::iter::from_fn(|| self.pop(key)).take(count);
                with_key(Frame::Array(popped.map(|it| it.reply()).collect()))
            }
            BlockingCommand::Move(_, to) => self.run(&Command::Move(key, to)),
        };
        Some((number, reply))
    }
}
