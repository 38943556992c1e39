//! Defines the browser security headers that a node adds to every HTTP response.

/// HTTP response headers that stop browsers from interpreting a value as a page or a script, and
/// stop other sites from learning anything about a response. Even the status code is sensitive,
/// because it reveals whether a key exists.
pub const HEADERS: [(&str, &str); 4] = [
    ("x-content-type-options", "nosniff"),
    // Protects against loads as an image, script or style, and against `fetch`.
    ("cross-origin-resource-policy", "same-origin"),
    // Protects against frames and `<object>`, to which the policy above does not apply.
    ("content-security-policy", "default-src 'none'; frame-ancestors 'none'"),
    // Protects against windows that another page opens.
    ("cross-origin-opener-policy", "same-origin"),
];
