//! Encodes binary data in JSON: as a string if the data is valid UTF-8, and otherwise as
//! `{"base64":"..."}`.

use std::fmt;

use base64::display::Base64Display;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::de::{Error, MapAccess, Visitor};
use serde::ser::SerializeMap;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// A key, a value or an argument. A request may also give it as an integer.
#[derive(Clone, Debug)]
pub struct JsonBytes(pub Bytes);

impl AsRef<[u8]> for JsonBytes {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Serialize for JsonBytes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if let Ok(text) = str::from_utf8(&self.0) {
            return serializer.serialize_str(text);
        }
        // Stream the base64 text, so that no encoded copy of the value is allocated for a response
        // that turns out to be too large.
        let base64 = Base64Display::new(&self.0, &BASE64_STANDARD);
        let mut map = serializer.serialize_map(Some(1))?;
        map.serialize_entry("base64", &format_args!("{base64}"))?;
        map.end()
    }
}

impl<'de> Deserialize<'de> for JsonBytes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BinaryVisitor)
    }
}

struct BinaryVisitor;

impl<'de> Visitor<'de> for BinaryVisitor {
    type Value = JsonBytes;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(r#"a string, an integer or {"base64":"..."}"#)
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<JsonBytes, E> {
        Ok(JsonBytes(Bytes::copy_from_slice(text.as_bytes())))
    }

    fn visit_i64<E: Error>(self, number: i64) -> Result<JsonBytes, E> {
        Ok(JsonBytes(number.to_string().into()))
    }

    fn visit_u64<E: Error>(self, number: u64) -> Result<JsonBytes, E> {
        Ok(JsonBytes(number.to_string().into()))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<JsonBytes, A::Error> {
        match map.next_entry::<String, String>()? {
            Some((name, text)) if name == "base64" && map.next_key::<String>()?.is_none() => {
                let bytes = BASE64_STANDARD.decode(text);
                bytes.map(|bytes| JsonBytes(bytes.into())).map_err(|error| {
                    A::Error::custom(format_args!("the value is not valid padded base64 ({error})"))
                })
            }
            _ => Err(A::Error::custom(r#"an object must be {"base64":"..."}"#)),
        }
    }
}
