//! Parses JSON text into Lua values for `cjson.decode`.

use std::borrow::Cow;

use mlua::{IntoLua, Lua, Table, Value};

use super::settings::{DEPTH_MAX, Settings};
use super::{Cjson, null};
use crate::failure::RaisedError;
use crate::meter::{ResourceMeter, VALUE_STEPS};
use crate::number::leading;
use crate::run::RunState;

pub(super) fn decode(lua: &Lua, cjson: &Cjson, text: &[u8]) -> mlua::Result<Value> {
    if let [0, _, ..] | [_, 0, ..] = text {
        return Err(RaisedError::text(lua, "JSON parser does not support UTF-16 or UTF-32"));
    }
    cjson.run.meter.charge(lua, 2 * text.len())?;
    let mut parser = Parser { lua, run: &cjson.run, settings: cjson.settings.get(), text, at: 0 };
    let token = parser.next()?;
    let value = cjson.run.meter.parsing(lua, text.len(), || parser.value(token))?;
    match parser.next()? {
        (Token::End, _) => Ok(value),
        other => Err(parser.unexpected("the end", &other)),
    }
}

enum Token<'a> {
    ObjectBegin,
    ObjectEnd,
    ListBegin,
    ListEnd,
    Colon,
    Comma,
    String(Cow<'a, [u8]>),
    Number(f64),
    Truth(bool),
    Null,
    End,
    Wrong(&'static str),
}

impl Token<'_> {
    /// The token's name in error messages.
    fn name(&self) -> &'static str {
        match self {
            Self::ObjectBegin => "T_OBJ_BEGIN",
            Self::ObjectEnd => "T_OBJ_END",
            Self::ListBegin => "T_ARR_BEGIN",
            Self::ListEnd => "T_ARR_END",
            Self::Colon => "T_COLON",
            Self::Comma => "T_COMMA",
            Self::String(_) => "T_STRING",
            Self::Number(_) => "T_NUMBER",
            Self::Truth(_) => "T_BOOLEAN",
            Self::Null => "T_NULL",
            Self::End => "T_END",
            Self::Wrong(why) => why,
        }
    }
}

struct Parser<'a> {
    lua: &'a Lua,
    run: &'a RunState,
    settings: Settings,
    text: &'a [u8],
    at: usize,
}

impl<'a> Parser<'a> {
    fn unexpected(&self, expected: &str, (found, place): &(Token<'_>, usize)) -> mlua::Error {
        let place = place + 1;
        let text = format!("Expected {expected} but found {} at character {place}", found.name());
        RaisedError::text(self.lua, text)
    }

    fn rest(&self) -> &'a [u8] {
        self.text.get(self.at..).unwrap_or_default()
    }

    /// The next token and its position, or the position of an error.
    fn next(&mut self) -> mlua::Result<(Token<'a>, usize)> {
        self.at += self
            .rest()
            .iter()
            .take_while(|byte| matches!(byte, b' ' | b'\t' | b'\n' | b'\r'))
            .count();
        let place = self.at;
        let single = match self.rest().first() {
            None | Some(0) => return Ok((Token::End, place)),
            Some(b'"') => return self.string(place),
            Some(b'{') => Token::ObjectBegin,
            Some(b'}') => Token::ObjectEnd,
            Some(b'[') => Token::ListBegin,
            Some(b']') => Token::ListEnd,
            Some(b':') => Token::Colon,
            Some(b',') => Token::Comma,
            Some(_) => return Ok((self.word(), place)),
        };
        self.at += 1;
        Ok((single, place))
    }

    fn word(&mut self) -> Token<'a> {
        let rest = self.rest();
        let digits = rest.strip_prefix(b"-").unwrap_or(rest);
        let plain = matches!(rest.first(), Some(b'-' | b'0'..=b'9'));
        let invalid = rest.first() == Some(&b'+')
            || matches!(
                digits,
                [b'0', b'x' | b'X' | b'0'..=b'9', ..]
                    | [b'i' | b'I', b'n' | b'N', b'f' | b'F', ..]
                    | [b'n' | b'N', b'a' | b'A', b'n' | b'N', ..]
            );
        let (token, length) = if plain || (invalid && self.settings.decode_invalid) {
            match leading(rest) {
                _ if invalid && !self.settings.decode_invalid => {
                    return Token::Wrong("invalid number");
                }
                Some((number, length)) => (Token::Number(number), length),
                None => return Token::Wrong("invalid number"),
            }
        } else if rest.starts_with(b"true") {
            (Token::Truth(true), 4)
        } else if rest.starts_with(b"false") {
            (Token::Truth(false), 5)
        } else if rest.starts_with(b"null") {
            (Token::Null, 4)
        } else {
            return Token::Wrong("invalid token");
        };
        self.at += length;
        token
    }

    fn string(&mut self, place: usize) -> mlua::Result<(Token<'a>, usize)> {
        let (lua, meter) = (self.lua, &self.run.meter);
        self.at += 1;
        let mut string = Vec::new();
        loop {
            let length =
                self.rest().iter().take_while(|byte| !matches!(byte, b'"' | b'\\' | 0)).count();
            let plain = self.rest().get(..length).unwrap_or_default();
            self.at += length;
            // Without escapes, the string needs no buffer.
            if string.is_empty() && self.rest().starts_with(b"\"") {
                self.at += 1;
                return Ok((Token::String(Cow::Borrowed(plain)), place));
            }
            meter.reserve(lua, &mut string, length + size_of::<char>())?;
            string.extend_from_slice(plain);
            let escaped = match self.rest() {
                [b'"', ..] => {
                    self.at += 1;
                    return Ok((Token::String(Cow::Owned(string)), place));
                }
                [b'\\', b'u', ..] => {
                    let Some((character, length)) = character(self.rest()) else {
                        return Ok((Token::Wrong("invalid unicode escape code"), self.at));
                    };
                    string.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
                    self.at += length;
                    continue;
                }
                [b'\\', escaped @ (b'"' | b'\\' | b'/'), ..] => *escaped,
                [b'\\', b'b', ..] => 0x08,
                [b'\\', b't', ..] => b'\t',
                [b'\\', b'n', ..] => b'\n',
                [b'\\', b'f', ..] => 0x0C,
                [b'\\', b'r', ..] => b'\r',
                [b'\\', ..] => return Ok((Token::Wrong("invalid escape code"), self.at)),
                _ => return Ok((Token::Wrong("unexpected end of string"), self.at)),
            };
            string.push(escaped);
            self.at += 2;
        }
    }

    /// Parses the value that begins with `token`. Enclosing arrays and objects are kept on the
    /// heap, so that deep nesting cannot overflow the thread's stack.
    fn value(&mut self, mut token: (Token<'a>, usize)) -> mlua::Result<Value> {
        let (lua, meter) = (self.lua, &self.run.meter);
        let mut around: Vec<OpenContainer<'a>> = Vec::new();
        loop {
            meter.charge(lua, 2 * VALUE_STEPS)?;
            let value = match token.0 {
                Token::String(text) => match around.last() {
                    Some(open) => open.set(meter, meter.text(&text)).map(|()| None)?,
                    None => Some(Value::String(meter.string(lua, &text)?)),
                },
                Token::Number(number) => Some(Value::Number(number)),
                Token::Truth(truth) => Some(Value::Boolean(truth)),
                Token::Null => Some(null()),
                Token::ObjectBegin | Token::ListBegin => {
                    let is_object = matches!(token.0, Token::ObjectBegin);
                    let table = lua.create_table()?;
                    self.check_depth(around.len() + 1)?;
                    token = self.next()?;
                    match (is_object, &token.0) {
                        (true, Token::ObjectEnd) | (false, Token::ListEnd) => {
                            Some(Value::Table(table))
                        }
                        (true, _) => {
                            around.push(OpenContainer { table, key: self.key(token)? });
                            token = self.next()?;
                            continue;
                        }
                        (false, _) => {
                            around.push(OpenContainer { table, key: Key::Position(1) });
                            continue;
                        }
                    }
                }
                _ => return Err(self.unexpected("value", &token)),
            };
            if let Some(whole) = self.add(&mut around, value)? {
                return Ok(whole);
            }
            token = self.next()?;
        }
    }

    /// Adds `value` to the innermost open array or object. `None` means that the value has already
    /// been added. Then closes all containers that end at this position, and returns the outermost
    /// value if that is complete.
    #[inline]
    fn add(
        &mut self,
        around: &mut Vec<OpenContainer<'a>>,
        mut value: Option<Value>,
    ) -> mlua::Result<Option<Value>> {
        while let Some(open) = around.last_mut() {
            if let Some(value) = &value {
                open.set(&self.run.meter, value)?;
            }
            let token = self.next()?;
            match (&mut open.key, &token.0) {
                (Key::Position(position), Token::Comma) => {
                    *position += 1;
                    return Ok(None);
                }
                (key @ Key::Name(_), Token::Comma) => {
                    let name = self.next()?;
                    *key = self.key(name)?;
                    return Ok(None);
                }
                (Key::Position(_), Token::ListEnd) | (Key::Name(_), Token::ObjectEnd) => {}
                (Key::Position(_), _) => return Err(self.unexpected("comma or array end", &token)),
                (Key::Name(_), _) => return Err(self.unexpected("comma or object end", &token)),
            }
            value = around.pop().map(|closed| Value::Table(closed.table));
        }
        Ok(value)
    }

    fn check_depth(&self, depth: usize) -> mlua::Result<()> {
        if depth
            <= usize::try_from(self.settings.decode_depth_max.min(DEPTH_MAX)).unwrap_or(usize::MAX)
        {
            return Ok(());
        }
        let at = self.at;
        let text = format!("Found too many nested data structures ({depth}) at character {at}");
        Err(RaisedError::text(self.lua, text))
    }

    /// Parses an object key and the colon after it.
    fn key(&mut self, token: (Token<'a>, usize)) -> mlua::Result<Key<'a>> {
        let (Token::String(name), _) = token else {
            return Err(self.unexpected("object key string", &token));
        };
        match self.next()? {
            (Token::Colon, _) => Ok(Key::Name(name)),
            other => Err(self.unexpected("colon", &other)),
        }
    }
}

/// An unfinished array or object, and the key of its next value.
struct OpenContainer<'a> {
    table: Table,
    key: Key<'a>,
}

enum Key<'a> {
    Position(i64),
    Name(Cow<'a, [u8]>),
}

impl OpenContainer<'_> {
    fn set(&self, meter: &ResourceMeter, value: impl IntoLua) -> mlua::Result<()> {
        match &self.key {
            Key::Position(position) => self.table.raw_set(*position, value),
            Key::Name(name) => self.table.raw_set(meter.text(name), value),
        }
    }
}

/// Decodes an escape like `\u00e4` or a surrogate pair. Returns the character and the length of the
/// input.
fn character(text: &[u8]) -> Option<(char, usize)> {
    let unit = |from: usize| {
        let digits = text.get(from..from + 4)?;
        digits.iter().try_fold(0, |unit, digit| Some(unit * 16 + char::from(*digit).to_digit(16)?))
    };
    let first = unit(2)?;
    if let Some(character) = char::from_u32(first) {
        return Some((character, 6));
    }
    let second = (text.get(6..8)? == b"\\u").then(|| unit(8)).flatten()?;
    let both =
        char::decode_utf16([u16::try_from(first).ok()?, u16::try_from(second).ok()?]).next()?;
    Some((both.ok()?, 12))
}
