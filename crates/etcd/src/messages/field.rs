//! Encodes and decodes each type of message field in protobuf and JSON.
//!
//! The JSON format matches etcd's gateway: bytes are base64, 64-bit integers are strings, and
//! fields with zero values are omitted. The decoder accepts integers with or without quotes, and
//! enum values by name or number.

use std::borrow::Cow;
use std::str::FromStr;

use base64::prelude::{
    BASE64_STANDARD, BASE64_STANDARD_NO_PAD, BASE64_URL_SAFE_NO_PAD, Engine as _,
};
use bytes::{Buf, BufMut, Bytes};
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType};
use serde_json::Value as Json;

/// The maximum length of a quoted 64-bit number.
pub(super) const NUMBER_BYTES_MAX: usize = 22;

/// A request or a response.
pub trait Message: prost::Message + Default + PartialEq + 'static {
    /// Appends the fields that are set, each with a comma after it.
    fn write_fields(&self, out: &mut Vec<u8>);

    /// Returns an upper bound on the number of bytes that [`Message::to_json`] appends.
    fn json_bytes_at_most(&self) -> usize;

    /// Sets a field. Names that the message does not have are ignored, as in protobuf.
    ///
    /// # Errors
    /// The value does not fit the field.
    fn read_field(&mut self, name: &str, json: &Json) -> Result<(), String>;

    /// Appends the message as JSON.
    fn to_json(&self, out: &mut Vec<u8>) {
        out.push(b'{');
        self.write_fields(out);
        close(out, b'}');
    }

    /// Reads the message from JSON.
    ///
    /// # Errors
    /// A field is invalid. The message names the field.
    fn from_json(json: &Json) -> Result<Self, String> {
        let mut message = Self::default();
        let fields = json.as_object().ok_or("expected an object")?;
        for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
            message.read_field(name, value).map_err(|why| format!("{name}: {why}"))?;
        }
        Ok(message)
    }
}

/// One value of a field.
pub(super) trait Value: Default + PartialEq {
    fn encode(&self, tag: u32, out: &mut impl BufMut);
    fn encoded_len(&self, tag: u32) -> usize;
    fn merge(&mut self, _: WireType, _: &mut impl Buf, _: DecodeContext) -> DecodeResult;
    fn write_json(&self, out: &mut Vec<u8>);
    fn read_json(json: &Json) -> Result<Self, String>;

    fn json_bytes_at_most(&self) -> usize {
        NUMBER_BYTES_MAX
    }

    fn merge_repeated(
        list: &mut Vec<Self>,
        wire: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> DecodeResult {
        let mut value = Self::default();
        Value::merge(&mut value, wire, input, context)?;
        list.push(value);
        Ok(())
    }
}

type DecodeResult = Result<(), DecodeError>;

/// A field: one value that is left out when it is zero, an optional one, or a list.
pub(super) trait Field: Sized {
    fn is_set(&self) -> bool;
    fn encode(&self, tag: u32, out: &mut impl BufMut);
    fn encoded_len(&self, tag: u32) -> usize;
    fn merge(&mut self, _: WireType, _: &mut impl Buf, _: DecodeContext) -> DecodeResult;
    fn write_json(&self, out: &mut Vec<u8>);
    fn json_bytes_at_most(&self) -> usize;
    fn read_json(json: &Json) -> Result<Self, String>;
}

impl<T: Value> Field for T {
    fn is_set(&self) -> bool {
        *self != T::default()
    }

    fn encode(&self, tag: u32, out: &mut impl BufMut) {
        if self.is_set() {
            Value::encode(self, tag, out);
        }
    }

    fn encoded_len(&self, tag: u32) -> usize {
        if self.is_set() { Value::encoded_len(self, tag) } else { 0 }
    }

    fn merge(
        &mut self,
        wire: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> DecodeResult {
        Value::merge(self, wire, input, context)
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        Value::write_json(self, out);
    }

    fn json_bytes_at_most(&self) -> usize {
        Value::json_bytes_at_most(self)
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        Value::read_json(json)
    }
}

impl<T: Value> Field for Option<T> {
    fn is_set(&self) -> bool {
        self.is_some()
    }

    fn encode(&self, tag: u32, out: &mut impl BufMut) {
        self.iter().for_each(|value| Value::encode(value, tag, out));
    }

    fn encoded_len(&self, tag: u32) -> usize {
        self.as_ref().map_or(0, |value| Value::encoded_len(value, tag))
    }

    fn merge(
        &mut self,
        wire: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> DecodeResult {
        Value::merge(self.get_or_insert_default(), wire, input, context)
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        self.iter().for_each(|value| Value::write_json(value, out));
    }

    fn json_bytes_at_most(&self) -> usize {
        self.as_ref().map_or(0, Value::json_bytes_at_most)
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        Value::read_json(json).map(Some)
    }
}

impl<T: Value> Field for Vec<T> {
    fn is_set(&self) -> bool {
        !self.is_empty()
    }

    fn encode(&self, tag: u32, out: &mut impl BufMut) {
        self.iter().for_each(|value| Value::encode(value, tag, out));
    }

    fn encoded_len(&self, tag: u32) -> usize {
        self.iter().map(|value| Value::encoded_len(value, tag)).sum()
    }

    fn merge(
        &mut self,
        wire: WireType,
        input: &mut impl Buf,
        context: DecodeContext,
    ) -> DecodeResult {
        T::merge_repeated(self, wire, input, context)
    }

    fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'[');
        for value in self {
            Value::write_json(value, out);
            out.push(b',');
        }
        close(out, b']');
    }

    fn json_bytes_at_most(&self) -> usize {
        2 + self.iter().map(|value| Value::json_bytes_at_most(value) + 1).sum::<usize>()
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        json.as_array().ok_or("expected a list")?.iter().map(Value::read_json).collect()
    }
}

/// Implements the protobuf methods of a [`Value`] with a module of `prost::encoding`.
macro_rules! encoded_as {
    ($module:ident) => {
        fn encode(&self, tag: u32, out: &mut impl BufMut) {
            encoding::$module::encode(tag, self, out);
        }

        fn encoded_len(&self, tag: u32) -> usize {
            encoding::$module::encoded_len(tag, self)
        }

        fn merge(
            &mut self,
            wire: WireType,
            input: &mut impl Buf,
            within: DecodeContext,
        ) -> DecodeResult {
            encoding::$module::merge(wire, self, input, within)
        }
    };
}

impl<M: Message> Value for M {
    encoded_as!(message);

    fn write_json(&self, out: &mut Vec<u8>) {
        self.to_json(out);
    }

    fn json_bytes_at_most(&self) -> usize {
        Message::json_bytes_at_most(self)
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        Self::from_json(json)
    }
}

impl Value for Bytes {
    encoded_as!(bytes);

    fn write_json(&self, out: &mut Vec<u8>) {
        out.push(b'"');
        out.extend_from_slice(BASE64_STANDARD.encode(self).as_bytes());
        out.push(b'"');
    }

    fn json_bytes_at_most(&self) -> usize {
        2 + 4 * self.len().div_ceil(3)
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        const BREAKS: [char; 2] = ['\r', '\n'];
        let mut text = Cow::Borrowed(json.as_str().ok_or("expected a string in base64")?);
        // Accept line breaks, which the `base64` command inserts.
        if text.as_bytes().contains(&b'\n') {
            text = text.replace(BREAKS, "").into();
        }
        let text = text.trim_end_matches('=');
        let decoded = BASE64_STANDARD_NO_PAD.decode(text);
        let decoded = decoded.or_else(|_| BASE64_URL_SAFE_NO_PAD.decode(text));
        decoded.map(Self::from).map_err(|_| "expected a string in base64".to_owned())
    }
}

impl Value for String {
    encoded_as!(string);

    fn write_json(&self, out: &mut Vec<u8>) {
        write_text(self, out);
    }

    fn json_bytes_at_most(&self) -> usize {
        2 + r"\u0000".len() * self.len()
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        Ok(json.as_str().ok_or("expected a string")?.to_owned())
    }
}

impl Value for bool {
    encoded_as!(bool);

    fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(if *self { b"true" } else { b"false" });
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        Ok(json.as_bool().ok_or("expected true or false")?)
    }
}

impl Value for i64 {
    encoded_as!(int64);

    fn write_json(&self, out: &mut Vec<u8>) {
        write_text(&self.to_string(), out);
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        read_integer(json)
    }
}

impl Value for u64 {
    encoded_as!(uint64);

    fn write_json(&self, out: &mut Vec<u8>) {
        write_text(&self.to_string(), out);
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        read_integer(json)
    }
}

impl Value for u32 {
    encoded_as!(uint32);

    fn write_json(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.to_string().as_bytes());
    }

    fn read_json(json: &Json) -> Result<Self, String> {
        read_integer(json)
    }
}

fn read_integer<T: FromStr>(json: &Json) -> Result<T, String> {
    let parse = |text: &str| text.strip_suffix(".0").unwrap_or(text).parse().ok();
    let number = match json {
        Json::String(text) => parse(text),
        Json::Number(number) => parse(&number.to_string()),
        _ => None,
    };
    Ok(number.ok_or("expected a 64-bit integer")?)
}

/// Appends `text` as a string of JSON.
fn write_text(text: &str, out: &mut Vec<u8>) {
    serde_json::to_writer(out, text).expect("writing to memory can't fail");
}

/// Ends an object or a list, whose last member may have a comma after it.
fn close(out: &mut Vec<u8>, bracket: u8) {
    out.pop_if(|last| *last == b',');
    out.push(bracket);
}

pub(super) fn write_field(name: &str, field: &impl Field, out: &mut Vec<u8>) {
    if field.is_set() {
        write_text(name, out);
        out.push(b':');
        field.write_json(out);
        out.push(b',');
    }
}

pub(super) fn field_bytes_at_most(name: &str, field: &impl Field) -> usize {
    if field.is_set() { r#""":,"#.len() + name.len() + field.json_bytes_at_most() } else { 0 }
}

/// Compares field names, ignoring case and underscores: clients write `range_end` or `rangeEnd`.
pub(super) fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = u8> {
        name.bytes().filter(|byte| *byte != b'_').map(|byte| byte.to_ascii_lowercase())
    }
    letters(one).eq(letters(other))
}

pub(super) fn write_word(number: i32, words: &[(i32, &str)], out: &mut Vec<u8>) {
    match words.iter().find(|(of, _)| *of == number) {
        Some((_, word)) => write_text(word, out),
        None => out.extend_from_slice(number.to_string().as_bytes()),
    }
}

pub(super) fn read_word(json: &Json, words: &[(i32, &str)]) -> Result<i32, String> {
    let named = words.iter().find(|(_, word)| json.as_str() == Some(word));
    named.map(|(number, _)| *number).or_else(|| read_integer(json).ok()).ok_or_else(|| {
        let words: Vec<_> = words.iter().map(|(_, word)| *word).collect();
        format!("expected one of {}", words.join(", "))
    })
}
