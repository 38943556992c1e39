//! Defines the JSON form of a key prefix, such as `{"database":0,"prefix":"cache:"}`.

use bytes::Bytes;
use quorate_api::prefix::Prefix;
use serde::{Deserialize, Serialize};

use super::binary::JsonBytes;

/// A prefix in a request or a response. A request may omit one of the two fields.
#[derive(Debug, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct JsonPrefix {
    database: Option<u8>,
    prefix: Option<JsonBytes>,
}

impl From<&Prefix> for JsonPrefix {
    fn from(prefix: &Prefix) -> Self {
        let bytes = JsonBytes(Bytes::copy_from_slice(prefix.bytes()));
        Self { database: Some(prefix.db()), prefix: Some(bytes) }
    }
}

impl TryFrom<&JsonPrefix> for Prefix {
    type Error = String;

    fn try_from(JsonPrefix { database, prefix }: &JsonPrefix) -> Result<Self, String> {
        if database.is_none() && prefix.is_none() {
            return Err("each element needs \"database\" or \"prefix\"".to_owned());
        }
        let bytes = prefix.as_ref().map(|bytes| bytes.0.to_vec());
        Self::new(database.unwrap_or_default(), bytes.unwrap_or_default())
    }
}

/// A list of prefixes in a document.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(try_from = "Vec<JsonPrefix>", into = "Vec<JsonPrefix>")]
pub struct Prefixes(pub Vec<Prefix>);

impl From<&[Prefix]> for Prefixes {
    fn from(prefixes: &[Prefix]) -> Self {
        Self(prefixes.to_vec())
    }
}

impl From<Prefixes> for Vec<JsonPrefix> {
    fn from(prefixes: Prefixes) -> Self {
        prefixes.0.iter().map(JsonPrefix::from).collect()
    }
}

impl TryFrom<Vec<JsonPrefix>> for Prefixes {
    type Error = String;

    fn try_from(list: Vec<JsonPrefix>) -> Result<Self, String> {
        list.iter().map(Prefix::try_from).collect::<Result<_, _>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_and_binary_prefixes_survive_json() {
        let list = Prefixes(vec![Prefix::new(0, "é:").unwrap(), Prefix::new(3, [0xff]).unwrap()]);
        let text = serde_json::to_string(&list).unwrap();
        let expected =
            r#"[{"database":0,"prefix":"é:"},{"database":3,"prefix":{"base64":"/w=="}}]"#;
        assert_eq!(text, expected);
        assert_eq!(serde_json::from_str::<Prefixes>(&text).unwrap(), list);
    }
}
