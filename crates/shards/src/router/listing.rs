//! KV.LIST: one page of keys in byte order, from a page of each shard.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_api::{Args, Reply};

use super::scatter_gather::list;

/// The arguments that matter for that.
pub(super) struct Listing {
    prefix_bytes: usize,
    separator: Vec<u8>,
    limit: usize,
}

impl Listing {
    pub(super) fn of(args: Args<'_>) -> Self {
        // The shards refuse any other limit.
        let limit = str::from_utf8(args.at(5)).ok().and_then(|text| text.parse().ok());
        let (prefix_bytes, separator) = (args.at(1).len(), args.at(2).to_vec());
        Self { prefix_bytes, separator, limit: limit.unwrap_or(1) }
    }

    /// True if a page that ends with `name` has dealt with all keys that begin with it.
    fn is_rolled_up(&self, name: &[u8]) -> bool {
        let (rest, length) =
            (name.get(self.prefix_bytes..).unwrap_or_default(), self.separator.len());
        length > 0
            && rest.windows(length).position(|it| it == self.separator).map(|at| at + length)
                == Some(rest.len())
    }

    pub(super) fn merge(&self, pages: Vec<Vec<Reply>>) -> Option<Reply> {
        // A prefix has no details. Several shards may list it.
        let (mut items, mut ends) = (BTreeMap::new(), Vec::new());
        for page in pages {
            let [keys, prefixes, end] = <[Reply; 3]>::try_from(page).ok()?;
            for key in list(keys)?.into_iter().map(list) {
                let key = key?;
                items.insert(name(key.first()?)?, Some(key));
            }
            for prefix in list(prefixes)? {
                items.insert(name(&prefix)?, None);
            }
            ends.extend(name(&end));
        }
        // Nothing is known of the keys after the earliest end.
        let is_passed = |end: &Bytes| {
            self.is_rolled_up(end) && ends.iter().any(|it| it != end && it.starts_with(end))
        };
        let mut end = ends.iter().filter(|end| !is_passed(end)).min().cloned();
        items.retain(|name, _| end.as_ref().is_none_or(|end| name <= end));
        let is_cut = items.len() > self.limit;
        let items = Vec::from_iter(items.into_iter().take(self.limit));
        // The next page must not begin among the keys of a prefix, or it would list that again.
        if let Some((last, details)) = items.last()
            && (is_cut || details.is_none() && end.as_ref().is_some_and(|it| it.starts_with(last)))
        {
            end = Some(last.clone());
        }
        let (mut keys, mut prefixes) = (Vec::new(), Vec::new());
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

    /// Pages are written as `names > end`, and a name that ends with a slash is a prefix.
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
        let listing = Listing::of(OwnedArgs::new(["KV.LIST", "", "/", "*", "*", "3"]).as_args());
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
