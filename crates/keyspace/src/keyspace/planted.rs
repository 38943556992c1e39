//! Deliberate bugs that the simulator must detect. Only a test can make a replica call this code.

use quorate_api::{Args, CommandId, OwnedArgs, Reply, Spec, command};
use quorate_engine::EngineError;

use super::Keyspace;

impl Keyspace {
    /// Applies a command while the search indexes are hidden.
    #[doc(hidden)]
    pub fn apply_unindexed(
        &mut self,
        db: u8,
        spec: &'static Spec,
        args: Args<'_>,
    ) -> Result<Reply, EngineError> {
        let indexes = std::mem::take(&mut self.store.system.databases.change().indexes);
        let reply = self.apply(db, spec, args);
        self.store.system.databases.change().indexes = indexes;
        reply
    }

    /// Applies an EVICT while the entire database is on the cache list.
    #[doc(hidden)]
    pub fn evict_unlisted(&mut self, db: u8, args: Args<'_>) -> Result<Reply, EngineError> {
        let [add, evict, remove] =
            [CommandId::CacheAdd, CommandId::Evict, CommandId::CacheRemove].map(command::spec);
        let caches = self.caches();
        if caches.is_empty() || args.iter_from(2).all(|key| caches.contains(db, key)) {
            return self.apply(db, evict, args);
        }
        let number = db.to_string();
        self.apply(db, add, OwnedArgs::new([add.name, &number, ""]).as_args())?;
        let reply = self.apply(db, evict, args)?;
        self.apply(db, remove, OwnedArgs::new([remove.name, "SAFE", &number, ""]).as_args())?;
        Ok(reply)
    }
}
