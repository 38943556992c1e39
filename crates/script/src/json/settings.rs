//! Defines the `cjson` settings, which a script can change for the duration of its own execution.

/// The maximum nesting depth, regardless of a script's settings, because all enclosing tables are
/// held at once.
pub(super) const DEPTH_MAX: u32 = 1000;

/// The settings that a script may change, for its own run only.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings {
    pub(super) sparse_convert: bool,
    pub(super) sparse_ratio: u32,
    pub(super) sparse_safe: u32,
    pub(super) encode_depth_max: u32,
    pub(super) decode_depth_max: u32,
    pub(super) precision: u32,
    pub(super) encode_invalid: InvalidNumbers,
    pub(super) decode_invalid: bool,
}

/// How to treat numbers that JSON can't represent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InvalidNumbers {
    Refused,
    Written,
    Null,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            sparse_convert: false,
            sparse_ratio: 2,
            sparse_safe: 10,
            encode_depth_max: DEPTH_MAX,
            decode_depth_max: DEPTH_MAX,
            precision: 14,
            encode_invalid: InvalidNumbers::Refused,
            decode_invalid: true,
        }
    }
}
