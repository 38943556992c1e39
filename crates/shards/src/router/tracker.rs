//! Client tracking: every member tracks its own keys, and the router passes its invalidations on.

use std::collections::BTreeMap;
use std::rc::{Rc, Weak};

use bytes::Bytes;
use quorate_api::shards::ShardId;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Error, OwnedArgs};

use super::exchange::{Other, SessionId};
use super::sessions::Sessions;
use super::shared::Shared;

struct RoutedTracker {
    shared: Rc<Shared>,
    id: SessionId,
    queue: Weak<Invalidations>,
    /// It has no keys, but refuses prefixes at once where a member would refuse them later.
    root: Box<dyn Tracker>,
}

fn admit_all(shared: &Shared) -> Result<(), Error> {
    let links = shared.links.borrow();
    links.shards().try_for_each(|shard| links.admit(shard))
}

impl Sessions {
    pub(super) fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        self.shared.layout()?;
        admit_all(&self.shared)?;
        let (weak, root) = (Rc::downgrade(&queue), self.root.track(queue)?);
        if let Some(inbox) = self.shared.links.borrow_mut().inbox(self.id) {
            inbox.invalidations = Weak::clone(&weak);
        }
        let shards = self.shared.links.borrow().shards();
        shards.for_each(|shard| self.tell(shard, Other::BeginTracking));
        let shared = Rc::clone(&self.shared);
        Ok(Box::new(RoutedTracker { shared, id: self.id, queue: weak, root }))
    }

    /// The keys that the tracker has announced for the submission under way.
    pub(super) fn take_tracked(&self) -> Option<OwnedArgs> {
        self.shared.links.borrow_mut().inbox(self.id)?.tracked.take()
    }

    /// Has each of `keys` tracked by its member. The read must follow.
    pub(super) fn track_keys(&mut self, keys: &OwnedArgs, shard_of: impl Fn(&[u8]) -> ShardId) {
        let mut by_shard: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for key in keys.as_args().iter_from(0) {
            by_shard.entry(shard_of(key)).or_default().push(key);
        }
        by_shard.remove(&ShardId::ROOT);
        for (shard, keys) in by_shard {
            self.tell(shard, Other::TrackKeys(OwnedArgs::new(keys)));
        }
    }
}

impl RoutedTracker {
    /// Tells all members, unless the session has ended or has another tracker by now.
    fn tell(&self, other: impl Fn() -> Other) {
        // The links are borrowed here only during a panic.
        let Ok(mut links) = self.shared.links.try_borrow_mut() else { return };
        if links.inbox(self.id).is_some_and(|inbox| inbox.invalidations.ptr_eq(&self.queue)) {
            links.shards().for_each(|shard| links.tell(shard, self.id, other()));
        }
    }
}

impl Tracker for RoutedTracker {
    fn read(&mut self, keys: &[&[u8]]) {
        // Only the submission tells their database, and so their members.
        if let Some(inbox) = self.shared.links.borrow_mut().inbox(self.id) {
            inbox.tracked = Some(OwnedArgs::new(keys));
        }
    }

    fn add_prefixes(&mut self, prefixes: &[Bytes]) -> Result<(), Error> {
        admit_all(&self.shared)?;
        self.root.add_prefixes(prefixes)?;
        self.tell(|| Other::TrackPrefixes(prefixes.to_vec()));
        Ok(())
    }

    fn hear_own_writes(&mut self, hears: bool) {
        self.tell(|| Other::HearOwnWrites(hears));
    }
}

impl Drop for RoutedTracker {
    fn drop(&mut self) {
        self.tell(|| Other::EndTracking);
    }
}
