//! Defines the responses to requests on versioned keys. Each response is encoded as a map reply
//! with named fields in a fixed order.

use bytes::Bytes;

use crate::Reply;

/// A response that can be converted to and from a [`Reply`].
pub trait Response: Sized {
    /// Encodes the response as a reply.
    fn into_reply(self) -> Reply;
    /// Parses a reply into the response; `None` for a reply of another shape.
    fn from_reply(reply: Reply) -> Option<Self>;
}

/// A key with its value. In a reply it is a list of these fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The key's value.
    pub value: Bytes,
    /// The revision at which the key was created.
    pub create_revision: i64,
    /// The revision at which the key was last modified.
    pub mod_revision: i64,
    /// The number of writes to the key since it was created.
    pub version: i64,
    /// The ID of the key's lease, or 0 if the key has no lease.
    pub lease: i64,
}

/// What happened to a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The key was created or modified.
    Put,
    /// The key was deleted, either explicitly or because its lease expired or was revoked.
    Delete,
}

/// A change of a key. In a reply it is a list of these fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// Whether the key was written or deleted.
    pub kind: EventKind,
    /// The key after a put. After a deletion, only `key` and `mod_revision` are set.
    pub kv: KeyValue,
    /// The previous key-value pair, if the key existed and the request set `prev_kv`.
    pub prev_kv: Option<KeyValue>,
}

impl Event {
    /// The approximate cost of encoding the event, in the units of [`Reply::weight`].
    pub fn weight(&self) -> usize {
        const FIELDS_BYTES: usize = 384;
        let kvs = [&self.kv].into_iter().chain(&self.prev_kv);
        kvs.map(|kv| FIELDS_BYTES + kv.key.len() + kv.value.len()).sum()
    }
}

/// Declares a response whose reply is a map of its fields.
macro_rules! response {
    ($(#[$doc:meta])* $name:ident { $($(#[$field_doc:meta])* $field:ident: $kind:ty,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq)]
        pub struct $name {
            /// The revision of the key space after the request.
            pub revision: i64,
            $($(#[$field_doc])* pub $field: $kind,)*
        }

        impl Response for $name {
            fn into_reply(self) -> Reply {
                Reply::Map(vec![
                    (word("revision"), self.revision.into_reply()),
                    $((word(stringify!($field)), self.$field.into_reply()),)*
                ])
            }

            fn from_reply(reply: Reply) -> Option<Self> {
                let mut fields = pairs(reply)?.into_iter();
                Some(Self {
                    revision: field(&mut fields, "revision")?,
                    $($field: field(&mut fields, stringify!($field))?,)*
                })
            }
        }
    };
}

response! {
    /// The response to a compaction, a revocation, or a step of an import.
    Header {}
}

response! {
    /// The response to a [`RangeRequest`](super::RangeRequest).
    RangeResponse {
        /// The total number of keys in the range, ignoring the limit and the filters.
        count: i64,
        /// True if the limit has left keys out.
        more: bool,
        /// The matching key-value pairs.
        kvs: Vec<KeyValue>,
    }
}

response! {
    /// The response to a [`Put`](super::Put).
    PutResponse {
        /// The previous key-value pair, if the key existed and the request set `prev_kv`.
        prev_kv: Option<KeyValue>,
    }
}

response! {
    /// The response to a [`DeleteRange`](super::DeleteRange).
    DeleteRangeResponse {
        /// How many keys were deleted.
        deleted: i64,
        /// The deleted keys, if they were asked for.
        prev_kvs: Vec<KeyValue>,
    }
}

response! {
    /// The response to a [`Txn`](super::Txn). As in etcd, a nested one has the revision 0.
    TxnResponse {
        /// True if all conditions held.
        succeeded: bool,
        /// One response for each operation of the branch that was executed.
        responses: Vec<OpResponse>,
    }
}

response! {
    /// The response to a grant or a keep-alive.
    LeaseResponse {
        /// The lease ID.
        id: i64,
        /// The lease's TTL in seconds; 0 if the lease to be kept alive does not exist.
        ttl: i64,
    }
}

response! {
    /// The response to a [`LeaseTimeToLive`](super::LeaseTimeToLive).
    LeaseTimeToLiveResponse {
        /// The lease ID.
        id: i64,
        /// The remaining TTL in whole seconds, or -1 if the lease does not exist.
        ttl: i64,
        /// The TTL in seconds with which the lease was created.
        granted_ttl: i64,
        /// The keys attached to the lease, if the request set `keys`.
        keys: Vec<Bytes>,
    }
}

response! {
    /// The response to a [`LeaseList`](super::LeaseList).
    LeaseListResponse {
        /// The IDs of all leases.
        leases: Vec<i64>,
    }
}

response! {
    /// The response to [`Changes`](super::Changes).
    ChangesResponse {
        /// The first revision that was not scanned, at which the next request should start. More
        /// history is available if this value is at most `revision`.
        next_revision: i64,
        /// The events, oldest first.
        events: Vec<Event>,
    }
}

/// The response to an [`Op`](super::Op).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OpResponse {
    /// The response to a range read.
    Range(RangeResponse),
    /// The response to a put.
    Put(PutResponse),
    /// The response to a deletion.
    DeleteRange(DeleteRangeResponse),
    /// The response to a nested transaction.
    Txn(TxnResponse),
}

impl Response for OpResponse {
    fn into_reply(self) -> Reply {
        match self {
            Self::Range(response) => response.into_reply(),
            Self::Put(response) => response.into_reply(),
            Self::DeleteRange(response) => response.into_reply(),
            Self::Txn(response) => response.into_reply(),
        }
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        let fields = pairs(reply)?;
        // The name of the field after the revision identifies the response type.
        let Reply::Bulk(name) = fields.get(1)?.0.clone() else { return None };
        let reply = Reply::Map(fields);
        match &*name {
            b"count" => Response::from_reply(reply).map(Self::Range),
            b"prev_kv" => Response::from_reply(reply).map(Self::Put),
            b"deleted" => Response::from_reply(reply).map(Self::DeleteRange),
            _ => Response::from_reply(reply).map(Self::Txn),
        }
    }
}

impl Response for KeyValue {
    fn into_reply(self) -> Reply {
        Reply::Array(vec![
            Reply::Bulk(self.key),
            Reply::Bulk(self.value),
            Reply::Int(self.create_revision),
            Reply::Int(self.mod_revision),
            Reply::Int(self.version),
            Reply::Int(self.lease),
        ])
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        let [key, value, create_revision, mod_revision, version, lease] = items(reply)?;
        Some(Self {
            key: Response::from_reply(key)?,
            value: Response::from_reply(value)?,
            create_revision: Response::from_reply(create_revision)?,
            mod_revision: Response::from_reply(mod_revision)?,
            version: Response::from_reply(version)?,
            lease: Response::from_reply(lease)?,
        })
    }
}

impl Response for Event {
    fn into_reply(self) -> Reply {
        let kind = word(if self.kind == EventKind::Put { "put" } else { "delete" });
        Reply::Array(vec![kind, self.kv.into_reply(), self.prev_kv.into_reply()])
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        let [kind, kv, prev_kv] = items(reply)?;
        let kind = match &*Bytes::from_reply(kind)? {
            b"put" => EventKind::Put,
            b"delete" => EventKind::Delete,
            _ => return None,
        };
        Some(Self { kind, kv: Response::from_reply(kv)?, prev_kv: Response::from_reply(prev_kv)? })
    }
}

impl Response for i64 {
    fn into_reply(self) -> Reply {
        Reply::Int(self)
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        if let Reply::Int(number) = reply { Some(number) } else { None }
    }
}

impl Response for bool {
    fn into_reply(self) -> Reply {
        Reply::Int(self.into())
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        i64::from_reply(reply).map(|number| number != 0)
    }
}

impl Response for Bytes {
    fn into_reply(self) -> Reply {
        Reply::Bulk(self)
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        if let Reply::Bulk(bytes) = reply { Some(bytes) } else { None }
    }
}

impl<T: Response> Response for Option<T> {
    fn into_reply(self) -> Reply {
        self.map_or(Reply::Nil, T::into_reply)
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        match reply {
            Reply::Nil | Reply::NilArray => Some(None),
            reply => T::from_reply(reply).map(Some),
        }
    }
}

impl<T: Response> Response for Vec<T> {
    fn into_reply(self) -> Reply {
        Reply::Array(self.into_iter().map(T::into_reply).collect())
    }

    fn from_reply(reply: Reply) -> Option<Self> {
        let Reply::Array(items) = reply else { return None };
        items.into_iter().map(T::from_reply).collect()
    }
}

fn word(word: &'static str) -> Reply {
    Reply::Bulk(Bytes::from_static(word.as_bytes()))
}

fn items<const N: usize>(reply: Reply) -> Option<[Reply; N]> {
    let Reply::Array(items) = reply else { return None };
    items.try_into().ok()
}

/// The pairs of a map. A flat list is accepted too, because RESP2 sends maps that way.
fn pairs(reply: Reply) -> Option<Vec<(Reply, Reply)>> {
    match reply {
        Reply::Map(pairs) => Some(pairs),
        Reply::Array(flat) => {
            let mut flat = flat.into_iter();
            Some(std::iter::from_fn(|| flat.next().zip(flat.next())).collect())
        }
        _ => None,
    }
}

fn field<T: Response>(fields: &mut impl Iterator<Item = (Reply, Reply)>, name: &str) -> Option<T> {
    let found = fields.find(|(it, _)| matches!(it, Reply::Bulk(it) if it == name.as_bytes()));
    T::from_reply(found?.1)
}
