//! Eviction: the cluster's settings, and the command that deletes what the leader has chosen
//! (`docs/decisions/0038`).
//!
//! Only these two are replicated. How keys are used ([`Usage`]) and which of them are chosen
//! ([`Victims`]) is each node's own knowledge, and no entry depends on it.

mod candidates;
mod choice;
#[cfg(test)]
mod fairness;
#[cfg(test)]
mod tests;
mod usage;

use std::sync::Arc;

use quorate_api::key_events::Class;
use quorate_api::{
    Args, CommandId as Id, EvictionOrder, EvictionPolicy, EvictionSettings, Reply, Spec, command,
};
use quorate_engine::{EngineError, Reader};

pub use self::choice::Victims;
pub(crate) use self::usage::KeyHash;
pub use self::usage::Usage;
use crate::applying::Applying;
use crate::database::{Database, Databases};
use crate::events::Event;
use crate::keyspace::Keyspace;
use crate::reading::Met;
use crate::space::damaged;
use crate::stop::Outcome;
use crate::store::Elements;
use crate::{commands, number, system};

/// Below this memory limit an evicted key leaves no tombstone (see [`crate::watch`]), because those
/// of one database take megabytes, and would push the keys out.
const TOMBSTONES_FROM_BYTES: u64 = 64 << 20;

/// In EVICTION.SET and in the record: the policy that the leader was started with.
const CONFIGURED: &str = "configured";

/// What a store keeps about eviction.
#[derive(Clone, Debug, Default)]
pub(crate) struct Eviction {
    pub(crate) settings: EvictionSettings,
    /// The policy that the last leader was started with. CONFIG SET lasts until a leader has
    /// another one.
    configured: EvictionPolicy,
    /// `None` unless the policy needs it. Trials, read-only copies and frozen states share it.
    pub(crate) usage: Option<Arc<Usage>>,
    /// Keys that were evicted since the process started.
    pub(crate) evicted: u64,
}

impl Eviction {
    /// The settings of a state, without a table of uses.
    pub(crate) fn load(reader: &dyn Reader) -> Result<Self, EngineError> {
        let mut eviction = Self::default();
        if let Some(stored) = reader.get(system::eviction_key().as_slice())? {
            let words = stored.split(|byte| *byte == b' ');
            eviction.set(words).ok_or_else(|| damaged("settings of eviction"))?;
        }
        Ok(eviction)
    }

    /// Takes names and their values; `None` if one of them is not possible.
    #[expect(single_use_lifetimes, reason = "a lifetime can't be left out within `impl Trait`")]
    fn set<'a>(&mut self, mut words: impl Iterator<Item = &'a [u8]>) -> Option<()> {
        while let Some(name) = words.next() {
            match (str::from_utf8(name).ok()?, words.next()?) {
                (CONFIGURED, value) => self.configured = EvictionPolicy::parse(value)?,
                (name, value) => self.settings.set(name, str::from_utf8(value).ok()?).ok()?,
            }
        }
        Some(())
    }

    fn encode(&self) -> String {
        let pairs = self.settings.pairs().map(|(name, value)| format!("{name} {value}"));
        format!("{} {CONFIGURED} {}", pairs.join(" "), self.configured.name())
    }

    /// Keeps the table of uses if it suits the policy. Otherwise begins the one that does, if any.
    pub(crate) fn fit_usage(&mut self) {
        let counts = match self.settings.policy.order() {
            Some(EvictionOrder::Lru) => Some(false),
            Some(EvictionOrder::Lfu) => Some(true),
            _ => None,
        };
        if self.usage.as_ref().map(|usage| usage.counts()) != counts {
            self.usage = counts.map(|counts| Arc::new(Usage::new(counts)));
        }
        self.usage.iter().for_each(|usage| usage.tune(&self.settings));
    }

    /// How many keys of a database the policy allows to evict.
    fn candidates(&self, row: &Database) -> u64 {
        if self.settings.policy.is_volatile() { row.expiring } else { row.keys }
    }

    /// A command uses its keys. Order matters: call it before a write, which may remove them.
    #[inline]
    pub(crate) fn note(&self, databases: &Databases, db: u8, spec: &Spec, args: Args<'_>) {
        if let Some(usage) = &self.usage {
            note(usage, databases.row(db).physical, spec, args);
        }
    }

    /// The same for a read, unless it has found no key.
    #[inline]
    pub(crate) fn note_read(
        &self,
        met: &Met,
        databases: &Databases,
        db: u8,
        spec: &Spec,
        args: Args<'_>,
    ) {
        if self.usage.is_some() && met.hits.get() > 0 {
            self.note(databases, db, spec, args);
        }
    }

    /// A key was created in the `physical` database.
    #[inline]
    pub(crate) fn note_new(&self, physical: u32, key: &[u8]) {
        if let Some(usage) = &self.usage {
            usage.begin(KeyHash::of(physical, key));
        }
    }

    /// A key was removed from it.
    #[inline]
    pub(crate) fn note_gone(&self, physical: u32, key: &[u8]) {
        if let Some(usage) = &self.usage {
            usage.forget(KeyHash::of(physical, key));
        }
    }
}

#[inline(never)]
fn note(usage: &Usage, physical: u32, spec: &Spec, args: Args<'_>) {
    use Id::{Exists, Expiretime, Memory, Object, Pexpiretime, Pttl, Revisions, Ttl, Type};
    // As in Redis, asking about a key is no use of it.
    let asks = matches!(
        spec.id,
        Exists | Type | Ttl | Pttl | Expiretime | Pexpiretime | Object | Memory | Revisions
    );
    if !asks && !matches!(spec.id, Id::Del | Id::Unlink | Id::KvDelete | Id::Evict) {
        // Every member applies a write, but only this one knows of a read.
        let is_news = spec.is_read();
        let hashes = spec.key_positions(args).map(|at| KeyHash::of(physical, args.at(at)));
        hashes.for_each(|hash| usage.note(hash, is_news));
    }
}

/// EVICTION.SET name value [name value ...].
pub(crate) fn set(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let mut eviction = on.store.eviction.clone();
    eviction.set(args.iter_from(1)).ok_or_else(Reply::syntax)?;
    on.store.put_copy(system::eviction_key().as_slice(), eviction.encode().as_bytes())?;
    eviction.fit_usage();
    on.store.eviction = eviction;
    Ok(Reply::Ok)
}

/// EVICT revision key [key ...]: deletes the keys that were chosen in the state of `revision`. It
/// spares those that were written since, and those that the present policy does not allow to evict.
pub(crate) fn evict(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let seen = number::parse_u64(args.at(1)).ok_or_else(Reply::not_an_integer)?;
    let (policy, mut evicted) = (on.store.eviction.settings.policy, 0);
    let buries = on.store.memory_limit >= TOMBSTONES_FROM_BYTES;
    for key in args.iter_from(2).filter(|_| policy.evicts()) {
        let place = on.place(key);
        let Some((old, revision)) = on.find_revision(&place)? else { continue };
        if revision > seen || (policy.is_volatile() && old.expire_ms().is_none()) {
            continue;
        }
        on.store.remove(&place, &old, Elements::Drop, if buries { on.revision } else { 0 })?;
        on.notify(&place, Event(Class::Evicted, "evicted"));
        evicted += 1;
    }
    if evicted > 0 && !buries {
        // Without tombstones, any absent key that is watched may have been there meanwhile.
        on.store.housekeeping.change().floor = on.revision;
    }
    on.store.eviction.evicted += evicted;
    Ok(Reply::Int(evicted.cast_signed()))
}

/// The write within KV.USED, if it is one of those that RESTORE becomes, and of the same key.
pub(crate) fn restoring(args: Args<'_>) -> Option<(&'static Spec, Args<'_>)> {
    let inner = args.inner(4);
    let spec = [Id::Set, Id::KvRestore, Id::KvLoad]
        .map(command::spec)
        .into_iter()
        .find(|spec| spec.name.as_bytes() == inner.at(0))?;
    (spec.arity_fits(inner.len()) && inner.at(1) == args.at(1)).then_some((spec, inner))
}

/// KV.USED key seconds frequency command key arg [arg ...]: RESTORE with IDLETIME or FREQ, of which
/// one is empty. They change no state, but every member must hear of them.
pub(crate) fn restore(on: &mut Applying<'_>, args: Args<'_>) -> Outcome {
    let (spec, inner) = restoring(args).ok_or_else(Reply::syntax)?;
    on.name = spec.name;
    let reply = commands::write(on, spec.id, inner)?;
    if let Some(usage) = on.store.eviction.usage.as_ref().filter(|_| reply == Reply::Ok) {
        let hash = KeyHash::of(on.store.databases.get().row(on.db).physical, args.at(1));
        let [seconds, frequency] = [2, 3].map(|at| number::parse_u64(args.at(at)));
        usage.restore(hash, seconds, frequency.and_then(|it| u8::try_from(it).ok()));
    }
    Ok(reply)
}

impl Keyspace {
    /// The cluster's `maxmemory-policy`.
    #[inline]
    pub fn eviction_policy(&self) -> EvictionPolicy {
        self.store.eviction.settings.policy
    }

    /// The policy with the settings that tune it.
    pub fn eviction_settings(&self) -> EvictionSettings {
        self.store.eviction.settings
    }

    /// The arguments of EVICTION.SET for a leader that was started with `policy`; `None` if the
    /// last leader had the same.
    pub fn eviction_to_store(&self, policy: EvictionPolicy) -> Option<[&'static str; 4]> {
        let args = || [EvictionSettings::POLICY, policy.name(), CONFIGURED, policy.name()];
        (policy != self.store.eviction.configured).then(args)
    }

    /// True when there are keys that the policy allows to evict.
    #[inline]
    pub fn can_evict(&self) -> bool {
        let eviction = &self.store.eviction;
        eviction.settings.policy.evicts()
            && self.store.databases.get().rows().any(|(_, row)| eviction.candidates(row) > 0)
    }

    /// How keys are used, if the policy needs to know.
    pub fn usage(&self) -> Option<&Arc<Usage>> {
        self.store.eviction.usage.as_ref()
    }

    /// Goes on with what `old` knew of uses, which this state from a snapshot replaces.
    pub fn take_usage(&mut self, old: &Self) {
        let eviction = &mut self.store.eviction;
        eviction.usage.clone_from(&old.store.eviction.usage);
        eviction.evicted = old.store.eviction.evicted;
        eviction.fit_usage();
    }

    /// Puts `new` in the place of `old`, unless the policy has replaced that.
    pub fn replace_usage(&mut self, old: &Arc<Usage>, new: Usage) {
        if let Some(usage) = self.store.eviction.usage.as_mut().filter(|it| Arc::ptr_eq(it, old)) {
            new.succeed(old);
            *usage = Arc::new(new);
        }
    }
}
