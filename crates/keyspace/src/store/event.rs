//! Defines the class and name with which the store records a keyspace event in the change stream.

use quorate_api::key_events::Class;

/// The class and the name of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct KeyspaceEvent(pub(crate) Class, pub(crate) &'static str);

impl KeyspaceEvent {
    pub(crate) const NEW: Self = Self(Class::New, "new");
    pub(crate) const DEL: Self = Self::generic("del");
    pub(crate) const EXPIRE: Self = Self::generic("expire");
    pub(crate) const PERSIST: Self = Self::generic("persist");
    pub(crate) const EXPIRED: Self = Self(Class::Expired, "expired");
    pub(crate) const OVERWRITTEN: Self = Self(Class::Overwritten, "overwritten");
    pub(crate) const TYPE_CHANGED: Self = Self(Class::TypeChanged, "type_changed");

    pub(crate) const fn generic(name: &'static str) -> Self {
        Self(Class::Generic, name)
    }

    pub(crate) const fn string(name: &'static str) -> Self {
        Self(Class::String, name)
    }

    pub(crate) const fn list(name: &'static str) -> Self {
        Self(Class::List, name)
    }

    pub(crate) const fn set(name: &'static str) -> Self {
        Self(Class::Set, name)
    }

    pub(crate) const fn hash(name: &'static str) -> Self {
        Self(Class::Hash, name)
    }

    pub(crate) const fn sorted_set(name: &'static str) -> Self {
        Self(Class::SortedSet, name)
    }

    pub(crate) const fn json(name: &'static str) -> Self {
        Self(Class::Module, name)
    }

    pub(crate) const fn stream(name: &'static str) -> Self {
        Self(Class::Stream, name)
    }
}
