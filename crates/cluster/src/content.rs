//! Lists everything that a cluster stores for its users.
//!
//! Each tool that copies or displays a cluster matches on [`Content`] without a wildcard. A new
//! variant therefore does not compile until each tool handles that content, or reports the content
//! as omitted. The tests of this module fail if a stored record belongs to no variant.

#[cfg(test)]
mod tests;

use quorate_api::Kind;

/// Defines the enum together with the list of its variants, so that the list can't be incomplete.
macro_rules! contents {
    ($($(#[$doc:meta])* $variant:ident => $name:literal,)*) => {
        /// One kind of content that a cluster stores.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Content {
            /// The Redis keys of one data type, with their expiry times.
            Keys(Kind),
            $($(#[$doc])* $variant,)*
        }

        impl Content {
            /// Returns all kinds of content, in the order in which messages list them.
            pub fn all() -> impl Iterator<Item = Self> {
                Kind::ALL.into_iter().map(Self::Keys).chain([$(Self::$variant),*])
            }

            /// Returns the name that messages use. The name is plural if the content is countable.
            pub fn name(self) -> &'static str {
                match self {
                    Self::Keys(kind) => name_of_keys(kind),
                    $(Self::$variant => $name,)*
                }
            }
        }
    };
}

contents! {
    /// The keys of etcd clients, with their history.
    VersionedKeys => "versioned keys",
    /// The leases of versioned keys.
    Leases => "leases",
    /// The indexes that FT.CREATE defines.
    SearchIndexes => "search indexes",
    /// The libraries that FUNCTION LOAD stores.
    Functions => "function libraries",
    /// The scripts that EVAL and SCRIPT LOAD store.
    Scripts => "cached scripts",
    /// ACL users, with their passwords and rules.
    Users => "users",
    /// The roles that etcd clients grant to users.
    Roles => "etcd roles",
    /// The prefixes whose keys may be evicted.
    Caches => "cache list entries",
    /// The memory quotas of namespaces.
    Quotas => "quotas",
    /// The settings in the replicated state: eviction, keyspace notifications and the topology
    /// defaults.
    ReplicatedSettings => "replicated settings",
    /// The values of `quorate config set`, which each node stores outside of the replicated state.
    NodeSettings => "node settings",
    /// The members, with their addresses, roles and zones.
    Members => "members",
    /// The policy that assigns and replaces voters automatically.
    MemberPolicy => "the member policy",
    /// The shards and namespaces.
    ShardLayout => "the shard layout",
}

fn name_of_keys(kind: Kind) -> &'static str {
    match kind {
        Kind::String => "strings",
        Kind::List => "lists",
        Kind::Set => "sets",
        Kind::Zset => "sorted sets",
        Kind::Hash => "hashes",
        Kind::Stream => "streams",
        Kind::Json => "JSON documents",
    }
}

/// Whether a tool copies one kind of content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ToolSupport {
    /// The tool copies the content.
    Included,
    /// The tool copies the content only if the user passes this flag.
    WithFlag(&'static str),
    /// The tool does not copy the content, and tells the user so.
    Omitted,
}

/// Names the selected kinds of content for a negative sentence, as in `users, quotas or members`.
pub fn alternatives(is_selected: impl Fn(Content) -> bool) -> String {
    let selected = Content::all().filter(|content| is_selected(*content));
    let names = Vec::from_iter(selected.map(Content::name));
    match names.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} or {last}", others.join(", ")),
        _ => names.concat(),
    }
}
