//! Merges one `KV.LIST` page from each shard into a single page of keys in byte order.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::{Args, Reply};

use super::scatter_gather::into_array;

/// The `KV.LIST` arguments that are needed to merge the shards' pages.
pub(super) struct ListOptions {
    prefix_bytes: usize,
    separator: Vec<u8>,
    limit: usize,
}

impl ListOptions {
    pub(super) fn parse(args: Args<'_>) -> Self {
        // An invalid limit needs no error here, because the shards reject the command.
        let limit = str::from_utf8(args.at(5)).ok().and_then(|text| text.parse().ok());
        let prefix_bytes = args.at(1).len();
        let separator = args.at(2).to_vec();
        Self { prefix_bytes, separator, limit: limit.unwrap_or(1) }
    }

    /// Returns whether `name` is a common prefix, such as `dir/`, that represents a group of keys.
    /// A page that ends at a common prefix has covered all keys that start with it.
    fn is_common_prefix(&self, name: &[u8]) -> bool {
        let rest = name.get(self.prefix_bytes..).unwrap_or_default();
        let length = self.separator.len();
        if length == 0 {
            return false;
        }
        let first_separator = rest.windows(length).position(|window| window == self.separator);
        first_separator.is_some_and(|start| start + length == rest.len())
    }

    pub(super) fn merge(&self, pages: Vec<Vec<Reply>>) -> Option<Reply> {
        // Maps each key to its details, and each common prefix to `None`. The map removes
        // duplicates, because several shards can list the same prefix.
        let mut items = BTreeMap::new();
        let mut ends = Vec::new();
        for page in pages {
            let [keys, prefixes, end] = <[Reply; 3]>::try_from(page).ok()?;
            for key in into_array(keys)?.into_iter().map(into_array) {
                let key = key?;
                items.insert(name(key.first()?)?, Some(key));
            }
            for prefix in into_array(prefixes)? {
                items.insert(name(&prefix)?, None);
            }
            ends.extend(name(&end));
        }
        // The merged page must stop where the earliest shard page stops, because that shard may
        // have more keys. A page that ends at `dir/` extends further than one that ends at `dir/x`.
        let covers_other_end = |end: &Bytes| {
            self.is_common_prefix(end)
                && ends.iter().any(|other| other != end && other.starts_with(end))
        };
        let mut end = ends.iter().filter(|end| !covers_other_end(end)).min().cloned();
        items.retain(|name, _| end.as_ref().is_none_or(|end| name <= end));
        let is_truncated = items.len() > self.limit;
        let items = Vec::from_iter(items.into_iter().take(self.limit));
        // Continue after the last item if the page was truncated, or if the cursor lies inside a
        // common prefix on this page. Otherwise the next page would list that prefix again.
        if let Some((last, details)) = items.last()
            && (is_truncated
                || details.is_none() && end.as_ref().is_some_and(|end| end.starts_with(last)))
        {
            end = Some(last.clone());
        }
        let mut keys = Vec::new();
        let mut prefixes = Vec::new();
        for (name, details) in items {
            match details {
                Some(key) => keys.push(Reply::Array(key)),
                None => prefixes.push(Reply::Bulk(name)),
            }
        }
        Some(Reply::Array(vec![
            Reply::Array(keys),
            Reply::Array(prefixes),
            Reply::bulk_or_nil(end),
        ]))
    }
}

fn name(reply: &Reply) -> Option<Bytes> {
    if let Reply::Bulk(name) = reply { Some(name.clone()) } else { None }
}

#[cfg(test)]
mod tests {
    use quorate_api::OwnedArgs;

    use super::*;

    /// Parses a test page in the format `names > cursor`. A name that ends with a slash is a common
    /// prefix.
    fn page(text: &str) -> Vec<Reply> {
        let (names, end) = text.split_once('>').unwrap();
        let bulk = |name: &str| Reply::bulk(name.as_bytes());
        let (prefixes, keys): (Vec<_>, Vec<_>) =
            names.split_whitespace().partition(|name| name.ends_with('/'));
        let keys = keys.into_iter().map(|key| Reply::Array(vec![bulk(key)])).collect();
        let end = end.split_whitespace().next().map_or(Reply::Nil, bulk);
        vec![Reply::Array(keys), Reply::Array(prefixes.into_iter().map(bulk).collect()), end]
    }

    #[test]
    fn a_merged_page_skips_nothing_and_the_next_one_repeats_nothing() {
        let listing =
            ListOptions::parse(OwnedArgs::new(["KV.LIST", "", "/", "*", "*", "3"]).as_args());
        let cases = [
            (["a d/ >", "b d/ >"], "a b d/ >"),
            (["a c >", "b d >"], "a b c > c"),
            (["a > b", "c d >"], "a > b"),
            (["> d/x", "d/ e >"], "d/ > d/"),
            (["> d/", "> d/x"], "> d/x"),
            (["a b d/ > d/", "> d/x"], "a b d/ > d/"),
        ];
        for (pages, merged) in cases {
            assert_eq!(listing.merge(pages.map(page).into()), Some(Reply::Array(page(merged))));
        }
    }
}
