//! Converts the CBOR (RFC 8949) in which RedisJSON 8.8 stores a document into JSON text.
//!
//! Only the subset that RedisJSON writes is accepted: all lengths are definite, and the only tags
//! are those of little-endian typed arrays (RFC 8746). The JSON parser then validates the text, so
//! both encodings of a document have the same rules and limits.
//!
//! A float of 16 or 32 bits is widened exactly. RedisJSON also uses those types for doubles that
//! fit them, so printing fewer digits would change a number that the application has written.

use quorate_json::Number;
use quorate_json::limits::{DEPTH_MAX, TEXT_BYTES_MAX};

use crate::error::Cause;

const DAMAGED: Cause = Cause::Damaged("the CBOR of a JSON document is malformed");

/// The upper three bits of an item's first byte.
mod major {
    pub(super) const UNSIGNED: u8 = 0;
    pub(super) const NEGATIVE: u8 = 1;
    pub(super) const BYTES: u8 = 2;
    pub(super) const TEXT: u8 = 3;
    pub(super) const ARRAY: u8 = 4;
    pub(super) const MAP: u8 = 5;
    pub(super) const TAG: u8 = 6;
    pub(super) const SIMPLE: u8 = 7;
}

/// The header of a CBOR data item.
struct ItemHeader {
    major: u8,
    /// The lower five bits, which select the width of `argument`.
    minor: u8,
    /// A value, a length, a tag or the bits of a float.
    argument: u64,
}

/// Returns the JSON text of the one item in `cbor`.
pub(super) fn to_json(cbor: &[u8]) -> Result<Vec<u8>, Cause> {
    let mut converter = Converter { rest: cbor, json: Vec::new() };
    converter.item(0)?;
    if converter.rest.is_empty() { Ok(converter.json) } else { Err(DAMAGED) }
}

struct Converter<'a> {
    rest: &'a [u8],
    json: Vec<u8>,
}

impl<'a> Converter<'a> {
    fn take(&mut self, count: u64) -> Result<&'a [u8], Cause> {
        let count = usize::try_from(count).map_err(|_| DAMAGED)?;
        self.rest.split_off(..count).ok_or(DAMAGED)
    }

    fn head(&mut self) -> Result<ItemHeader, Cause> {
        let first = *self.rest.split_off_first().ok_or(DAMAGED)?;
        let minor = first & 0x1f;
        let argument = match minor {
            0..24 => minor.into(),
            24..28 => unsigned(self.take(1 << (minor - 24))?.iter().copied()),
            _ => return Err(DAMAGED),
        };
        Ok(ItemHeader { major: first >> 5, minor, argument })
    }

    /// Reads a string of bytes or text, whose type must be `major`.
    fn string(&mut self, major: u8) -> Result<&'a [u8], Cause> {
        let head = self.head()?;
        if head.major == major { self.take(head.argument) } else { Err(DAMAGED) }
    }

    fn put(&mut self, text: &[u8]) -> Result<(), Cause> {
        if self.json.len() + text.len() > TEXT_BYTES_MAX {
            let what = format!("a document with more than {TEXT_BYTES_MAX} bytes of JSON text");
            return Err(Cause::Unsupported(what));
        }
        self.json.extend_from_slice(text);
        Ok(())
    }

    /// Converts an item that is nested in `depth` arrays and maps.
    fn item(&mut self, depth: usize) -> Result<(), Cause> {
        if depth > DEPTH_MAX {
            let what = format!("a document that is nested more than {DEPTH_MAX} levels deep");
            return Err(Cause::Unsupported(what));
        }
        let ItemHeader { major, minor, argument } = self.head()?;
        match (major, minor) {
            (major::UNSIGNED, _) => self.put_number(Number::Integer(argument.into())),
            (major::NEGATIVE, _) => self.put_number(Number::Integer(-1 - i128::from(argument))),
            (major::TEXT, _) => {
                let text = self.take(argument)?;
                self.put_string(text)
            }
            (major::ARRAY, _) => self.put_list(*b"[]", 0..argument, |it, _| it.item(depth + 1)),
            (major::MAP, _) => self.put_list(*b"{}", 0..argument, |it, _| it.member(depth + 1)),
            (major::TAG, _) => self.typed_array(argument),
            (major::SIMPLE, 20) => self.put(b"false"),
            (major::SIMPLE, 21) => self.put(b"true"),
            (major::SIMPLE, 22) => self.put(b"null"),
            (major::SIMPLE, 25) => self.put_number(float16(argument)),
            (major::SIMPLE, 26) => self.put_number(float32(argument)),
            (major::SIMPLE, 27) => self.put_number(float64(argument)),
            _ => Err(DAMAGED),
        }
    }

    fn member(&mut self, depth: usize) -> Result<(), Cause> {
        let name = self.string(major::TEXT)?;
        self.put_string(name)?;
        self.put(b":")?;
        self.item(depth)
    }

    fn typed_array(&mut self, tag: u64) -> Result<(), Cause> {
        let (width, number): (usize, fn(u64) -> Number) = match tag {
            64 => (1, natural),
            69 => (2, natural),
            70 => (4, natural),
            71 => (8, natural),
            72 => (1, signed::<8>),
            77 => (2, signed::<16>),
            78 => (4, signed::<32>),
            79 => (8, signed::<64>),
            84 => (2, float16),
            85 => (4, float32),
            86 => (8, float64),
            // RedisJSON's private tag for bfloat16, which is the upper half of a 32-bit float.
            0x1_0000 => (2, |bits| float32(bits << 16)),
            _ => return Err(Cause::Unsupported(format!("a document with the CBOR tag {tag}"))),
        };
        let elements = self.string(major::BYTES)?.chunks_exact(width);
        if !elements.remainder().is_empty() {
            return Err(DAMAGED);
        }
        self.put_list(*b"[]", elements, |it, bytes| {
            it.put_number(number(unsigned(bytes.iter().rev().copied())))
        })
    }

    /// Writes `items` between two brackets, separated by commas.
    fn put_list<T>(
        &mut self,
        [open, close]: [u8; 2],
        items: impl Iterator<Item = T>,
        put_item: impl Fn(&mut Self, T) -> Result<(), Cause>,
    ) -> Result<(), Cause> {
        self.put(&[open])?;
        for (nth, item) in items.enumerate() {
            if nth > 0 {
                self.put(b",")?;
            }
            put_item(self, item)?;
        }
        self.put(&[close])
    }

    fn put_number(&mut self, number: Number) -> Result<(), Cause> {
        if !number.to_f64().is_finite() {
            return Err(Cause::Unsupported("a document with an infinite number or NaN".to_owned()));
        }
        self.put(number.to_string().as_bytes())
    }

    fn put_string(&mut self, text: &[u8]) -> Result<(), Cause> {
        self.put(b"\"")?;
        for byte in text {
            match byte {
                b'"' | b'\\' => self.put(&[b'\\', *byte])?,
                0..0x20 => self.put(format!("\\u{byte:04x}").as_bytes())?,
                _ => self.put(&[*byte])?,
            }
        }
        self.put(b"\"")
    }
}

/// Joins up to eight bytes, of which the first is the most significant.
fn unsigned(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0, |number, byte| number << 8 | u64::from(byte))
}

fn natural(bits: u64) -> Number {
    Number::Integer(bits.into())
}

fn signed<const BITS: u32>(bits: u64) -> Number {
    let unused = u64::BITS - BITS;
    Number::Integer(((bits << unused).cast_signed() >> unused).into())
}

/// Decodes an IEEE 754 float with a sign, five bits of exponent and ten bits of fraction.
fn float16(bits: u64) -> Number {
    let [.., high, low] = bits.to_be_bytes();
    let fraction = f64::from(u16::from_be_bytes([high & 3, low]));
    let scale = |exponent: u8| f64::from(1_u32 << exponent) / f64::from(1_u32 << 25);
    let magnitude = match high >> 2 & 0x1f {
        0 => fraction * scale(1),
        0x1f => f64::NAN,
        exponent => (1024.0 + fraction) * scale(exponent),
    };
    Number::Double(if high & 0x80 == 0 { magnitude } else { -magnitude })
}

fn float32(bits: u64) -> Number {
    let [.., a, b, c, d] = bits.to_be_bytes();
    Number::Double(f32::from_be_bytes([a, b, c, d]).into())
}

fn float64(bits: u64) -> Number {
    Number::Double(f64::from_bits(bits))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn converted(hex: &str) -> Result<String, Cause> {
        let digits = hex.replace(' ', "");
        let byte = |at: usize| u8::from_str_radix(&digits[at..at + 2], 16).unwrap();
        let cbor = Vec::from_iter((0..digits.len()).step_by(2).map(byte));
        to_json(&cbor).map(|json| String::from_utf8(json).unwrap())
    }

    #[test]
    fn the_examples_of_rfc_8949_are_converted() {
        for (hex, json) in [
            ("17", "23"),
            ("1903e8", "1000"),
            ("1bffffffffffffffff", "18446744073709551615"),
            ("3903e7", "-1000"),
            ("f98000", "-0.0"),
            ("f93e00", "1.5"),
            ("f97bff", "65504.0"),
            ("f90400", "0.00006103515625"),
            ("f9c400", "-4.0"),
            ("fa47c35000", "100000.0"),
            ("fb3ff199999999999a", "1.1"),
            ("fb7e37e43c8800759c", "1e300"),
            ("83 f4 f5 f6", "[false,true,null]"),
            ("62 225c", r#""\"\\""#),
            ("63 c3bc 0a", "\"\u{fc}\\u000a\""),
            ("82 80 a0", "[[],{}]"),
            ("a2 6161 01 6162 82 02 03", r#"{"a":1,"b":[2,3]}"#),
        ] {
            assert_eq!(converted(hex).unwrap(), json);
        }
        assert_eq!(float16(1), Number::Double(1.0 / 16_777_216.0));
    }

    #[test]
    fn every_typed_array_keeps_its_exact_values() {
        for (hex, json) in [
            ("d840 42 01ff", "[1,255]"),
            ("d845 42 feff", "[65534]"),
            ("d846 44 feffffff", "[4294967294]"),
            ("d847 48 feffffffffffffff", "[18446744073709551614]"),
            ("d848 42 7f80", "[127,-128]"),
            ("d84d 42 feff", "[-2]"),
            ("d84e 44 00000080", "[-2147483648]"),
            ("d84f 48 0000000000000080", "[-9223372036854775808]"),
            ("d854 44 0038 cd34", "[0.5,0.300048828125]"),
            ("d855 44 cdcccc3d", "[0.10000000149011612]"),
            ("d856 48 9a9999999999b93f", "[0.1]"),
            ("da00010000 44 803f 20c0", "[1.0,-2.5]"),
            ("d848 40", "[]"),
        ] {
            assert_eq!(converted(hex).unwrap(), json);
        }
    }

    #[test]
    fn what_redis_json_does_not_write_is_rejected() {
        let too_deep = "81".repeat(100_000);
        for (hex, why) in [
            ("", "malformed"),
            ("01 01", "malformed"),
            ("9bffffffffffffffff 01", "malformed"),
            ("7bffffffffffffffff", "malformed"),
            ("9f 01 ff", "malformed"),
            ("a1 01 02", "malformed"),
            ("41 00", "malformed"),
            ("d855 43 000000", "malformed"),
            ("c1 01", "tag 1"),
            ("f97c00", "infinite"),
            (too_deep.as_str(), "128 levels"),
        ] {
            let error = converted(hex).unwrap_err().to_string();
            assert!(error.contains(why), "{hex:.20}: {error}");
        }
    }
}
