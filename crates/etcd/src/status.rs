//! Defines the errors of a call, using gRPC status codes and etcd's exact messages.
//!
//! etcd clients identify an error by its code and its complete message, so additional detail is
//! sent separately, as the reason.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use http::{HeaderMap, HeaderName, HeaderValue};

const CODE: HeaderName = HeaderName::from_static("grpc-status");
const MESSAGE: HeaderName = HeaderName::from_static("grpc-message");
const REASON: HeaderName = HeaderName::from_static("quorate-reason");

/// The length limit of an error message. Clients reject large trailers, and a message may quote the
/// client's input.
const TEXT_BYTES_MAX: usize = 1024;

/// gRPC's codes of failure, with their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "gRPC defines them")]
pub enum Code {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

/// The HTTP status that the JSON gateway uses for each code.
const CODES: [(Code, u16); 16] = [
    (Code::Cancelled, 499),
    (Code::Unknown, 500),
    (Code::InvalidArgument, 400),
    (Code::DeadlineExceeded, 504),
    (Code::NotFound, 404),
    (Code::AlreadyExists, 409),
    (Code::PermissionDenied, 403),
    (Code::ResourceExhausted, 429),
    (Code::FailedPrecondition, 400),
    (Code::Aborted, 409),
    (Code::OutOfRange, 400),
    (Code::Unimplemented, 501),
    (Code::Internal, 500),
    (Code::Unavailable, 503),
    (Code::DataLoss, 500),
    (Code::Unauthenticated, 401),
];

impl Code {
    pub(crate) fn all() -> impl Iterator<Item = Self> {
        CODES.into_iter().map(|(code, _)| code)
    }

    pub(crate) fn http_status(self) -> u16 {
        CODES.iter().find(|(code, _)| *code == self).map_or(500, |(_, status)| *status)
    }
}

/// The code and the message of a failed call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The gRPC status code.
    pub code: Code,
    /// The error message.
    pub message: Cow<'static, str>,
    /// The cause and the remedy, if the message does not include them. etcd never sends this.
    pub reason: Option<Box<str>>,
}

macro_rules! known {
    ($($name:ident: $code:ident, $text:literal;)*) => {
        impl Status {$(
            #[doc = concat!("`", $text, "`")]
            pub const $name: Self =
                Self { code: Code::$code, message: Cow::Borrowed($text), reason: None };
        )*}
    };
}

known! {
    CANCELLED: Cancelled, "context canceled";
    DEADLINE: DeadlineExceeded, "context deadline exceeded";
    NO_LEADER: Unavailable, "etcdserver: no leader";
    TIMED_OUT: Unavailable, "etcdserver: request timed out";
    STOPPED: Unavailable, "etcdserver: server stopped";
    NO_SPACE: ResourceExhausted, "etcdserver: mvcc: database space exceeded";
    TOO_MANY_REQUESTS: ResourceExhausted, "etcdserver: too many requests";
    NODE_IS_BUSY: Unavailable, "etcdserver: too many requests";
    BAD_TRANSFEREE: FailedPrecondition, "etcdserver: bad leader transferee";
    NOT_CAPABLE: FailedPrecondition, "etcdserver: not capable";
    TOO_LARGE: InvalidArgument, "etcdserver: request is too large";
    EMPTY_KEY: InvalidArgument, "etcdserver: key is not provided";
    KEY_NOT_FOUND: InvalidArgument, "etcdserver: key not found";
    VALUE_PROVIDED: InvalidArgument, "etcdserver: value is provided";
    LEASE_PROVIDED: InvalidArgument, "etcdserver: lease is provided";
    TOO_MANY_OPERATIONS: InvalidArgument, "etcdserver: too many operations in txn request";
    DUPLICATE_KEY: InvalidArgument, "etcdserver: duplicate key given in txn request";
    INVALID_SORT: InvalidArgument, "etcdserver: invalid sort option";
    COMPACTED: OutOfRange, "etcdserver: mvcc: required revision has been compacted";
    FUTURE_REVISION: OutOfRange, "etcdserver: mvcc: required revision is a future revision";
    LEASE_NOT_FOUND: NotFound, "etcdserver: requested lease not found";
    LEASE_EXISTS: FailedPrecondition, "etcdserver: lease already exists";
    LEASE_TTL_TOO_LARGE: OutOfRange, "etcdserver: too large lease TTL";
    NO_USER: InvalidArgument, "etcdserver: user name is empty";
    WRONG_LOGIN: InvalidArgument, "etcdserver: authentication failed, invalid user ID or password";
    NO_LOGIN_NEEDED: FailedPrecondition, "etcdserver: authentication is not enabled";
    INVALID_TOKEN: Unauthenticated, "etcdserver: invalid auth token";
    PERMISSION_DENIED: PermissionDenied, "etcdserver: permission denied";
    RIGHTS_CHANGED: InvalidArgument, "etcdserver: revision of auth store is old";
    NO_ROOT_USER: FailedPrecondition, "etcdserver: root user does not exist";
    NO_ROOT_ROLE: FailedPrecondition, "etcdserver: root user does not have root role";
    USER_EXISTS: FailedPrecondition, "etcdserver: user name already exists";
    USER_NOT_FOUND: FailedPrecondition, "etcdserver: user name not found";
    NO_ROLE: InvalidArgument, "etcdserver: role name is empty";
    ROLE_EXISTS: FailedPrecondition, "etcdserver: role name already exists";
    ROLE_NOT_FOUND: FailedPrecondition, "etcdserver: role name not found";
    ROLE_NOT_GRANTED: FailedPrecondition, "etcdserver: role is not granted to the user";
    NO_PERMISSION_GIVEN: InvalidArgument, "etcdserver: permission not given";
    PERMISSION_NOT_GRANTED: FailedPrecondition, "etcdserver: permission is not granted to the role";
    INVALID_CHANGE: InvalidArgument, "etcdserver: invalid auth management";
    SESSION_EXPIRED: Unknown, "mutex: session is expired";
    NOT_ELECTED: Unknown, "election: not leader";
    NOBODY_ELECTED: Unknown, "election: no leader";
}

impl Status {
    /// Creates a status with a message that is not one of etcd's.
    pub fn new(code: Code, message: impl Into<Cow<'static, str>>) -> Self {
        Self { code, message: message.into(), reason: None }
    }

    /// True if both statuses have the same code and message. The reason is ignored.
    pub fn is(&self, other: &Self) -> bool {
        self.code == other.code && self.message == other.message
    }

    pub(crate) fn because(self, reason: impl fmt::Display) -> Self {
        Self { reason: Some(reason.to_string().into()), ..self }
    }

    /// Returns the status for a request that exceeds `bytes_max` bytes.
    pub fn too_large(bytes_max: usize) -> Self {
        Self::TOO_LARGE
            .because(format_args!("the size limit for this request is {bytes_max} bytes"))
    }

    pub(crate) fn invalid(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Code::InvalidArgument, message)
    }

    /// Writes the result of a call to its trailers.
    pub(crate) fn write(result: &Result<(), Self>, headers: &mut HeaderMap) {
        let Err(status) = result else {
            headers.insert(CODE, HeaderValue::from_static("0"));
            return;
        };
        headers.insert(CODE, HeaderValue::from(status.code as u16));
        headers.insert(MESSAGE, escaped(&status.message));
        if let Some(reason) = &status.reason {
            headers.insert(REASON, escaped(reason));
        }
    }

    /// Reads the result of a call from `headers`, if they contain a gRPC status.
    pub(crate) fn read(headers: &HeaderMap) -> Option<Result<(), Self>> {
        let number = headers.get(CODE)?.to_str().ok()?.parse::<u8>().ok()?;
        if number == 0 {
            return Some(Ok(()));
        }
        Some(Err(Self {
            code: Code::all().find(|code| *code as u8 == number).unwrap_or(Code::Unknown),
            message: headers.get(MESSAGE).map(unescaped).unwrap_or_default().into(),
            reason: headers.get(REASON).map(|reason| unescaped(reason).into()),
        }))
    }
}

impl fmt::Display for Status {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        self.reason.iter().try_for_each(|reason| write!(f, " ({reason})"))
    }
}

impl std::error::Error for Status {}

/// Percent-encodes `%` and every byte of `text` that is not printable ASCII.
fn escaped(text: &str) -> HeaderValue {
    let mut out = String::new();
    for byte in text.trim().bytes().take(TEXT_BYTES_MAX) {
        if byte != b'%' && (b' '..=b'~').contains(&byte) {
            out.push(char::from(byte));
        } else {
            write!(out, "%{byte:02X}").expect("writing to a string can't fail");
        }
    }
    HeaderValue::try_from(out).expect("printable ASCII")
}

fn unescaped(value: &HeaderValue) -> String {
    let (mut rest, mut out) = (value.as_bytes(), Vec::new());
    while let Some((first, after)) = rest.split_first() {
        let digits = after.split_at_checked(2).filter(|_| *first == b'%');
        let escape = digits.and_then(|(digits, after)| {
            Some((u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok()?, after))
        });
        let (byte, after) = escape.unwrap_or((*first, after));
        out.push(byte);
        rest = after;
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn special_characters_round_trip_through_a_trailer() {
        let status = Status::invalid("100% caf\u{e9}\r\nx: y").because("a\0b");
        let mut headers = HeaderMap::new();
        Status::write(&Err(status.clone()), &mut headers);
        assert_eq!(headers[MESSAGE], "100%25 caf%C3%A9%0D%0Ax: y");
        assert_eq!(Status::read(&headers), Some(Err(status)));
    }
}
