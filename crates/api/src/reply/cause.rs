//! Maps the causes of error replies to their texts, and classifies the replies that a front-end
//! must translate or report.
//!
//! A [`ReplyError`] carries only a code and a text. The text may come from a node of another
//! release, or from a stored reply, so the phrases that identify a [`ReplyClass`] must never
//! change. Other modules name a cause or a class, and never inspect these texts themselves.

use std::borrow::Cow;

use super::{ErrorCode, Reply, ReplyError};
use crate::limits::KEY_BYTES_MAX;

/// The text with which a node, like Redis, refuses a connection above its connection limit.
pub const TOO_MANY_CLIENTS: &str = "max number of clients reached";

/// The cause of an error reply that belongs to a [`ReplyClass`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyCause {
    /// The retry of a write finds that the original reply was too large to store.
    ReplyNotStored,
    /// The replies of a transaction together exceed the limit.
    TransactionReplyTooLarge,
    /// A reply is too large for the link to another node's router.
    RelayedReplyTooLarge,
    /// The reply of a transaction on versioned keys exceeds the limit.
    VersionedReplyTooLarge {
        /// The revision after the transaction.
        revision: i64,
    },
    /// An argument or a resulting string exceeds the limit for values.
    StringTooLarge,
    /// A key is too long, as detected when the command is submitted.
    KeyTooLarge,
    /// A key is too long, as detected when the command is executed.
    ExecutedKeyTooLarge,
    /// An idempotency key is too long.
    IdempotencyKeyTooLarge,
    /// The arguments of a command together exceed the limit.
    CommandTooLarge,
    /// The commands of a transaction together exceed the limit.
    TransactionTooLarge,
    /// The user may not access all keys of a search index.
    IndexNotPermitted,
}

const INDEX_NOT_PERMITTED: &str = "No permissions to access all keys of the index; the user needs \
                                   a pattern such as ~prefix* for each of its prefixes";

impl ReplyCause {
    /// Creates the error reply for this cause.
    #[cold]
    pub fn reply(self) -> Reply {
        let code = match self {
            Self::ReplyNotStored => ErrorCode::Conflict,
            Self::IndexNotPermitted => ErrorCode::NoPerm,
            _ => ErrorCode::Err,
        };
        Reply::error(code, self.text())
    }

    fn text(self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::ReplyNotStored => {
                "this request has already taken effect; its reply was too large to be kept"
            }
            Self::TransactionReplyTooLarge => {
                "executed, but the replies of this transaction are too large; read less in it"
            }
            Self::RelayedReplyTooLarge => {
                "executed, but the reply is too large; read less at a time"
            }
            Self::VersionedReplyTooLarge { revision } => {
                return Cow::Owned(format!(
                    "executed, up to revision {revision}, but the reply is too large; read less"
                ));
            }
            Self::StringTooLarge => "string exceeds maximum allowed size (proto-max-bulk-len)",
            Self::KeyTooLarge => "key exceeds maximum allowed size (64 KiB)",
            Self::ExecutedKeyTooLarge => {
                return format!("key exceeds maximum allowed size ({KEY_BYTES_MAX} bytes)").into();
            }
            Self::IdempotencyKeyTooLarge => "idempotency key exceeds maximum allowed size",
            Self::CommandTooLarge => "command exceeds maximum allowed size",
            Self::TransactionTooLarge => "transaction exceeds maximum allowed size",
            Self::IndexNotPermitted => INDEX_NOT_PERMITTED,
        })
    }
}

/// What an error reply means to a front-end, beyond its [`ErrorCode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyClass {
    /// The request has taken effect, but its reply was discarded.
    Executed,
    /// An earlier request with the same idempotency key has taken effect, but its reply was not
    /// stored.
    ExecutedEarlier,
    /// The request exceeds a size limit, and had no effect.
    TooLarge,
    /// The replica has denied the access to a search index.
    IndexDenied,
}

impl ReplyClass {
    /// Returns the class of `error`, or `None` if its error code is sufficient.
    pub fn of(error: &ReplyError) -> Option<Self> {
        let text = &*error.message;
        match error.code {
            ErrorCode::Conflict if text.contains("already taken effect") => {
                Some(Self::ExecutedEarlier)
            }
            ErrorCode::Err if text.starts_with("executed, ") => Some(Self::Executed),
            ErrorCode::Err if text.contains("exceeds maximum allowed size") => Some(Self::TooLarge),
            ErrorCode::NoPerm if text == INDEX_NOT_PERMITTED => Some(Self::IndexDenied),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_replies_of_earlier_releases_keep_their_text_and_classification() {
        use {ReplyCause as Cause, ReplyClass as Class};
        #[rustfmt::skip]
        let released = [
            (Cause::ReplyNotStored, Class::ExecutedEarlier,
             "CONFLICT this request has already taken effect; its reply was too large to be kept"),
            (Cause::TransactionReplyTooLarge, Class::Executed,
             "ERR executed, but the replies of this transaction are too large; read less in it"),
            (Cause::RelayedReplyTooLarge, Class::Executed,
             "ERR executed, but the reply is too large; read less at a time"),
            (Cause::VersionedReplyTooLarge { revision: 7 }, Class::Executed,
             "ERR executed, up to revision 7, but the reply is too large; read less"),
            (Cause::StringTooLarge, Class::TooLarge,
             "ERR string exceeds maximum allowed size (proto-max-bulk-len)"),
            (Cause::KeyTooLarge, Class::TooLarge, "ERR key exceeds maximum allowed size (64 KiB)"),
            (Cause::ExecutedKeyTooLarge, Class::TooLarge,
             "ERR key exceeds maximum allowed size (65536 bytes)"),
            (Cause::IdempotencyKeyTooLarge, Class::TooLarge,
             "ERR idempotency key exceeds maximum allowed size"),
            (Cause::CommandTooLarge, Class::TooLarge, "ERR command exceeds maximum allowed size"),
            (Cause::TransactionTooLarge, Class::TooLarge,
             "ERR transaction exceeds maximum allowed size"),
            (Cause::IndexNotPermitted, Class::IndexDenied,
             "NOPERM No permissions to access all keys of the index; the user needs a pattern such \
              as ~prefix* for each of its prefixes"),
        ];
        for (cause, class, text) in released {
            let error = ReplyError::from_spelled(text.to_owned());
            assert_eq!(ReplyClass::of(&error), Some(class), "{text}");
            assert_eq!(cause.reply(), Reply::Error(error));
        }
    }

    #[test]
    fn error_replies_without_a_known_cause_are_not_classified() {
        for text in [
            "CONFLICT the idempotency key was already used for another request",
            "NOPERM No permissions to access a key",
            "ERR syntax error",
            "executed, says a script",
        ] {
            assert_eq!(ReplyClass::of(&ReplyError::from_spelled(text.to_owned())), None, "{text}");
        }
    }
}
