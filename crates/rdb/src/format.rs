//! Defines the constants of the RDB format: versions, value types and opcodes.

use std::fmt;

/// The RDB dialect and version number. Since Valkey 9, the same type byte can have different
/// meanings in Redis and Valkey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// 10 is Redis 7.0, 11 is Redis 7.2 and Valkey 8, 12 is Redis 7.4, 14 is Redis 8.8, and 15 is
    /// Redis 8.10.
    Redis(u16),
    /// 80 is Valkey 9.
    Valkey(u16),
}

impl Version {
    /// The lowest RDB version number that belongs to Valkey.
    pub(crate) const VALKEY: u16 = 80;

    /// Interprets the version at the end of a DUMP payload, which does not name the dialect.
    pub(crate) fn of_number(number: u16) -> Self {
        if number < Self::VALKEY { Self::Redis(number) } else { Self::Valkey(number) }
    }

    /// The version in the first bytes of a file.
    pub(crate) fn of_header(header: &[u8]) -> Option<Self> {
        let number = |digits: &[u8]| {
            digits.iter().all(u8::is_ascii_digit).then_some(())?;
            std::str::from_utf8(digits).ok()?.parse().ok()
        };
        match header.strip_prefix(b"REDIS") {
            Some(digits) => number(digits).map(Self::Redis),
            None => number(header.strip_prefix(b"VALKEY")?).map(Self::Valkey),
        }
    }

    pub(crate) fn number(self) -> u16 {
        let (Self::Redis(number) | Self::Valkey(number)) = self;
        number
    }
}

/// Formats the version as it appears in a file header.
impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Redis(number) => write!(f, "REDIS{number:04}"),
            Self::Valkey(number) => write!(f, "VALKEY{number:03}"),
        }
    }
}

/// The type bytes that identify the encoding of a value.
pub(crate) mod form {
    pub(crate) const STRING: u8 = 0;
    pub(crate) const LIST: u8 = 1;
    pub(crate) const SET: u8 = 2;
    pub(crate) const ZSET_OF_TEXT: u8 = 3;
    pub(crate) const HASH: u8 = 4;
    pub(crate) const ZSET: u8 = 5;
    pub(crate) const MODULE: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_OF_INTEGERS: u8 = 11;
    pub(crate) const ZSET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const QUICKLIST: u8 = 14;
    pub(crate) const STREAM: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const ZSET_LISTPACK: u8 = 17;
    pub(crate) const QUICKLIST_2: u8 = 18;
    /// A stream with counters of added and read entries.
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    /// Adds each consumer's last active time. This is the last type that Redis and Valkey share.
    pub(crate) const STREAM_3: u8 = 21;
    pub(crate) const VALKEY_HASH_WITH_DEADLINES: u8 = 22;
    pub(crate) const HASH_WITH_DEADLINES: u8 = 24;
    pub(crate) const HASH_LISTPACK_WITH_DEADLINES: u8 = 25;
    /// Adds the idempotency records of XADD IDMP.
    pub(crate) const STREAM_4: u8 = 26;
    /// Adds the pending entries that XNACK has released.
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
    /// The compact hashes of Redis 8.10. A dump contains the field names, whereas a file refers to
    /// a template by its ID.
    pub(crate) const HASH_TEMPLATE_LISTPACK: u8 = 29;
    pub(crate) const HASH_TEMPLATE_LISTPACK_BY_ID: u8 = 30;
    pub(crate) const HASH_TEMPLATE_ARRAY: u8 = 31;
    pub(crate) const HASH_TEMPLATE_ARRAY_BY_ID: u8 = 32;
}

/// The constants used in the encoding of module values.
pub(crate) mod module {
    /// The low ten bits of a module ID are the version of its encoding.
    pub(crate) const VERSIONS: u64 = 1 << 10;
    /// The ID of `ReJSON-RL` in version 3.
    pub(crate) const JSON_TEXT: u64 = 0x45e2_5238_df91_2c03;
    /// The ID of `ReJSON-RL` in version 4, which RedisJSON writes since 8.8.
    pub(crate) const JSON_CBOR: u64 = JSON_TEXT + 1;
    pub(crate) const END: u64 = 0;
    pub(crate) const STRING: u64 = 5;
}

/// The opcodes, which introduce the records of a file that are not values.
pub(crate) mod opcode {
    /// In Redis Enterprise, the access time and the slot of the next key. Each is one number.
    pub(crate) const ENTERPRISE_LRU: u8 = 107;
    pub(crate) const ENTERPRISE_SLOT: u8 = 121;
    /// In Redis, the field names that compact hashes share.
    pub(crate) const HASH_TEMPLATE: u8 = 242;
    /// In Redis, module metadata for the next key. In Valkey, a slot that is being imported.
    pub(crate) const KEY_META: u8 = 243;
    pub(crate) const SLOT_SIZES: u8 = 244;
    pub(crate) const LIBRARY: u8 = 245;
    pub(crate) const MODULE_DATA: u8 = 247;
    pub(crate) const IDLE: u8 = 248;
    pub(crate) const FREQUENCY: u8 = 249;
    pub(crate) const AUX: u8 = 250;
    pub(crate) const SIZES: u8 = 251;
    pub(crate) const DEADLINE_MS: u8 = 252;
    pub(crate) const DEADLINE_SECONDS: u8 = 253;
    pub(crate) const DATABASE: u8 = 254;
    pub(crate) const END: u8 = 255;
}

/// The name of the AUX field with which Quorate ends a file that it can't complete.
pub(crate) const BROKEN_OFF: &str = "quorate-error";

/// The first byte of a length that is stored in the next four or eight bytes.
pub(crate) const LENGTH_32_BITS: u8 = 0x80;
pub(crate) const LENGTH_64_BITS: u8 = 0x81;

/// The end of a listpack and of a ziplist.
pub(crate) const PACK_END: u8 = 0xff;

/// The sentinel for an unknown number or an absent time.
pub(crate) const UNKNOWN: u64 = u64::MAX;

/// `None` for [`UNKNOWN`].
pub(crate) fn known(number: u64) -> Option<u64> {
    Some(number).filter(|number| *number != UNKNOWN)
}

/// Returns the size of a listpack element's trailing length, which stores seven bits per byte.
pub(crate) fn back_bytes(length: usize) -> usize {
    (length.max(1).ilog2() / 7 + 1) as usize
}

/// True for the element lengths that servers before Redis 8.8 and Valkey 9.1 encode with one byte
/// more than [`back_bytes`], a leading zero. Older and newer servers can't read each other's
/// listpacks if they contain such an element.
pub(crate) fn is_disputed(length: usize) -> bool {
    matches!(length, 0x3fff | 0x1f_ffff | 0xfff_ffff)
}
