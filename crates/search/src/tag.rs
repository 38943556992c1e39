//! Splits the value of a TAG field into tags.

use crate::folding::fold;
use crate::limits::TAG_BYTES_MAX;
use crate::text::{before_nul, is_space};

/// The options of a TAG field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TagOptions {
    /// SEPARATOR. The default is a comma for hashes. JSON strings are not split by default.
    pub separator: Option<u8>,
    /// CASESENSITIVE. Without this option, the case of letters is ignored.
    pub case_sensitive: bool,
}

impl TagOptions {
    /// Returns the tags in their original case, including empty tags. Redis trims and truncates
    /// tags only if the field has a separator.
    pub(crate) fn split(self, value: &[u8]) -> impl Iterator<Item = &[u8]> {
        let tags = before_nul(value).split(move |byte| Some(*byte) == self.separator);
        tags.map(move |tag| if self.separator.is_some() { trim(tag) } else { tag })
    }

    /// Returns `tag` in the form in which tags are compared.
    pub(crate) fn normalize(self, tag: &[u8]) -> Vec<u8> {
        if self.case_sensitive { tag.to_vec() } else { fold(tag) }
    }
}

fn trim(tag: &[u8]) -> &[u8] {
    let start = tag.iter().position(|byte| !is_space(*byte)).unwrap_or(0);
    let end = tag.iter().rposition(|byte| !is_space(*byte)).map_or(0, |last| last + 1);
    tag.get(start..end.min(start + TAG_BYTES_MAX)).unwrap_or_default()
}
