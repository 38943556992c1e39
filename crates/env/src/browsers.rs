//! The headers of every HTTP answer, whichever part of a node gives it.

/// They keep browsers from treating a value as a page or a script, and pages of other sites from
/// learning anything about an answer. Even its status is a secret: it tells whether a key exists.
pub const HEADERS: [(&str, &str); 4] = [
    ("x-content-type-options", "nosniff"),
    // Images, scripts, styles and `fetch`.
    ("cross-origin-resource-policy", "same-origin"),
    // Frames and `<object>`, to which the policy above does not apply.
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    // Windows that a page opens.
    ("cross-origin-opener-policy", "same-origin"),
];
