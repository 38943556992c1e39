//! Defines the requests and responses of etcd's v3 API, with their protobuf and JSON encodings.
//!
//! Each field is declared with its number, name and type. The alternatives of a protobuf `oneof`
//! are declared as separate optional fields, which have the same wire format.

mod auth;
mod cluster;
mod concurrency;
mod field;
mod kv;
mod lease;
mod watch;

pub use auth::*;
pub use cluster::*;
pub use concurrency::*;
pub use field::Message;
pub use kv::*;
pub use lease::*;
pub use watch::*;

/// Defines message types. `as` specifies a field's JSON name if it differs from the Rust name.
macro_rules! messages {
    (@name $field:ident) => { stringify!($field) };
    (@name $field:ident $json:literal) => { $json };
    ($(
        $(#[$doc:meta])*
        $name:ident { $($tag:literal $field:ident $(as $json:literal)?: $kind:ty,)* }
    )*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {$(
            #[doc = concat!(
                "etcd's field `", $crate::messages::messages!(@name $field $($json)?), "`."
            )]
            pub $field: $kind,
        )*}

        #[allow(unused_variables, reason = "a message may have no fields")]
        impl prost::Message for $name {
            fn encode_raw(&self, out: &mut impl bytes::BufMut) {
                $($crate::messages::field::Field::encode(&self.$field, $tag, out);)*
            }

            fn merge_field(
                &mut self,
                tag: u32,
                wire: prost::encoding::WireType,
                input: &mut impl bytes::Buf,
                context: prost::encoding::DecodeContext,
            ) -> Result<(), prost::DecodeError> {
                $(if tag == $tag {
                    let field = &mut self.$field;
                    return $crate::messages::field::Field::merge(field, wire, input, context);
                })*
                prost::encoding::skip_field(wire, tag, input, context)
            }

            fn encoded_len(&self) -> usize {
                0 $(+ $crate::messages::field::Field::encoded_len(&self.$field, $tag))*
            }

            fn clear(&mut self) {
                *self = Self::default();
            }
        }

        #[allow(unused_variables, reason = "a message may have no fields")]
        impl $crate::messages::Message for $name {
            fn write_fields(&self, out: &mut Vec<u8>) {
                $($crate::messages::field::write_field(
                    $crate::messages::messages!(@name $field $($json)?), &self.$field, out,
                );)*
            }

            fn json_bytes_at_most(&self) -> usize {
                2 $(+ $crate::messages::field::field_bytes_at_most(
                    $crate::messages::messages!(@name $field $($json)?), &self.$field,
                ))*
            }

            fn read_field(&mut self, name: &str, json: &serde_json::Value) -> Result<(), String> {
                $(if $crate::messages::field::is_same_name(
                    name, $crate::messages::messages!(@name $field $($json)?),
                ) {
                    self.$field = $crate::messages::field::Field::read_json(json)?;
                })*
                Ok(())
            }
        }
    )*};
}
pub(crate) use messages;

/// Defines enumerations. They preserve unknown numbers, so that the receiver can reject them.
macro_rules! enumerations {
    ($($(#[$doc:meta])* $name:ident { $($number:literal $word:ident,)* })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct $name(pub i32);

        impl $name {$(
            #[doc = concat!("etcd's value `", stringify!($word), "`.")]
            pub const $word: Self = Self($number);
        )*}

        impl $crate::messages::field::Value for $name {
            fn encode(&self, tag: u32, out: &mut impl bytes::BufMut) {
                prost::encoding::int32::encode(tag, &self.0, out);
            }

            fn encoded_len(&self, tag: u32) -> usize {
                prost::encoding::int32::encoded_len(tag, &self.0)
            }

            fn merge(
                &mut self,
                wire: prost::encoding::WireType,
                input: &mut impl bytes::Buf,
                context: prost::encoding::DecodeContext,
            ) -> Result<(), prost::DecodeError> {
                prost::encoding::int32::merge(wire, &mut self.0, input, context)
            }

            /// Decodes a repeated field, which may use the packed encoding.
            fn merge_repeated(
                list: &mut Vec<Self>,
                wire: prost::encoding::WireType,
                input: &mut impl bytes::Buf,
                context: prost::encoding::DecodeContext,
            ) -> Result<(), prost::DecodeError> {
                let mut numbers = Vec::new();
                prost::encoding::int32::merge_repeated(wire, &mut numbers, input, context)?;
                list.extend(numbers.into_iter().map(Self));
                Ok(())
            }

            fn write_json(&self, out: &mut Vec<u8>) {
                let words = [$(($number, stringify!($word))),*];
                $crate::messages::field::write_word(self.0, &words, out);
            }

            fn json_bytes_at_most(&self) -> usize {
                $crate::messages::field::NUMBER_BYTES_MAX $(.max(stringify!($word).len() + 2))*
            }

            fn read_json(json: &serde_json::Value) -> Result<Self, String> {
                let words = [$(($number, stringify!($word))),*];
                $crate::messages::field::read_word(json, &words).map(Self)
            }
        }
    )*};
}
pub(crate) use enumerations;

messages! {
    /// Identifies the responding cluster and member, and the revision and term of the response.
    ResponseHeader {
        1 cluster_id: u64,
        2 member_id: u64,
        3 revision: i64,
        4 raft_term: u64,
    }

    /// Every request that has no fields.
    Empty {}

    /// Every response that has only a header.
    Done {
        1 header: Option<ResponseHeader>,
    }
}

impl Copy for ResponseHeader {}
