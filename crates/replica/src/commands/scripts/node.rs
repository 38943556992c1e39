//! Exposes node information (subscribers and INFO) to scripts, and collects the node's script
//! statistics.

use std::cell::{Cell, RefCell};
use std::fmt::Write;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use quorate_api::channels::PubSubQuery;
use quorate_api::scope::{DataAccess, Scope};
use quorate_api::status::{REDIS_VERSION, ScriptCalls};
use quorate_api::traffic::{ObservedAccess, ScriptRun, TrafficTap};
use quorate_api::{Args, Call, CommandId, Consistency, OwnedArgs, Reply, Spec, command};
use quorate_keyspace::Keyspace;
use quorate_script::{CompiledLibraries, Flags, QUESTION_STEPS, StopReason};

use crate::commands::cross_slot::{
    CrossSlotCommand, CrossSlotStats, example, keys_of, name_of_script,
};
use crate::commands::scripts::code::{LuaCode, LuaCodeRef};
use crate::commands::scripts::context::ScriptContext;
use crate::commands::scripts::lane_lua::LuaVmHandle;
use crate::commands::scripts::running_functions::RunningFunctions;
use crate::context::listeners::{PubSubQueryFn, SubscriberCounts};
use crate::context::local::ReplicaContext;

/// The script state that a node's event loop and worker threads share.
#[derive(Clone, Debug, Default)]
pub(crate) struct SharedScriptState {
    pub(crate) counts: ScriptCommandCounts,
    pub(crate) cross_slots: CrossSlotStats,
    pub(crate) libraries: CompiledLibraries,
    pub(crate) running: RunningFunctions,
    pub(crate) lane_lua: LuaVmHandle,
    pub(crate) tap: TrafficTap,
}

/// How often scripts have called each command, and how many calls have failed, on all threads.
#[derive(Clone, Debug)]
pub(crate) struct ScriptCommandCounts(Arc<[[AtomicU64; 2]]>);

impl Default for ScriptCommandCounts {
    fn default() -> Self {
        let commands = command::all().map(|spec| spec.id as usize + 1).max().unwrap_or_default();
        Self(std::iter::repeat_with(Default::default).take(commands).collect())
    }
}

impl ScriptCommandCounts {
    /// Returns the counts for each command that a script has called at least once.
    pub(crate) fn all(&self) -> Vec<ScriptCalls> {
        let of = |(id, [calls, failed]): (u16, &[AtomicU64; 2])| {
            let (calls, failed) = (calls.load(Ordering::Relaxed), failed.load(Ordering::Relaxed));
            let spec = (calls > 0).then(|| command::by_id(id))??;
            Some(ScriptCalls { command: spec.id, calls, failed })
        };
        (0..).zip(self.0.iter()).filter_map(of).collect()
    }
}

/// The node information that scripts see, captured when the scripts of an entry or a read began. It
/// can be sent to a worker thread.
pub(crate) struct ScriptNodeInfo {
    inquirer: PubSubQueryFn,
    /// The steps of work on PUBSUB queries since the last check of whether the script may continue.
    steps: Cell<usize>,
    is_leader: bool,
    used_bytes: u64,
    max_bytes: u64,
    policy: quorate_api::EvictionPolicy,
    /// The commands that scripts have called in the current execution of an entry or read. They are
    /// added to the shared counts only when the execution ends, so that a restarted one is not
    /// counted twice.
    calls: RefCell<Vec<ScriptCalls>>,
    /// During the cross-slot check of a script in an unsharded cluster: the scope that the script
    /// would have with shards. `None` once the script has accessed a key outside that scope.
    scope: Cell<Option<Scope>>,
    /// The keys of the first call that was outside the checked script's scope.
    foreign_keys: RefCell<Vec<Vec<u8>>>,
    /// The scripts that a sharded cluster would reject, each with the number of runs that its
    /// sample represents. Like `calls`, they are published when the run ends.
    refused: RefCell<Vec<(CrossSlotCommand, u64)>>,
    /// The name and keys of the running script, if command traffic was being monitored when it
    /// started.
    tapped: RefCell<Option<Box<(String, ScriptRun)>>>,
    pub(crate) shared: SharedScriptState,
}

/// True if the command calls a script or function that exists and has the flag `no-writes`.
pub(crate) fn is_read_only(keyspace: &Keyspace, spec: &Spec, args: Args<'_>) -> bool {
    let found = LuaCodeRef::of(spec, args).map(|it| it.find(keyspace.code()));
    let reads = |code: LuaCode<'_>| code.flags().is_ok_and(|it| it.has(Flags::NO_WRITES));
    found.and_then(|found| found.ok()?.ok()).is_some_and(reads)
}

impl ScriptNodeInfo {
    /// Captures the current information about this node.
    pub(crate) fn of(on: &ReplicaContext, shared: &SharedScriptState) -> Self {
        Self {
            is_leader: on.is_elected(),
            used_bytes: on.keyspace().engine().stats().memory_bytes,
            max_bytes: on.memory_limit,
            policy: on.keyspace().eviction_policy(),
            ..Self::new(&*on.listeners, shared.clone())
        }
    }

    /// True if this node is a follower, and a script has called TIME or INFO since the last
    /// [`ScriptNodeInfo::end_run`]. Scripts that may write rely on the leader's replies to both.
    pub(crate) fn has_asked_follower(&self) -> bool {
        let asks = |it: &ScriptCalls| matches!(it.command, CommandId::Time | CommandId::Info);
        !self.is_leader && self.calls.borrow().iter().any(asks)
    }

    /// Returns node information for a follower without data.
    pub(crate) fn new(listeners: &dyn SubscriberCounts, shared: SharedScriptState) -> Self {
        Self {
            inquirer: listeners.frozen(),
            steps: Cell::new(0),
            is_leader: false,
            used_bytes: 0,
            max_bytes: u64::MAX,
            policy: quorate_api::EvictionPolicy::NoEviction,
            calls: RefCell::new(Vec::with_capacity(16)),
            scope: Cell::new(None),
            foreign_keys: RefCell::default(),
            refused: RefCell::default(),
            tapped: RefCell::default(),
            shared,
        }
    }

    #[cold]
    fn tap_call(&self, db: u8, spec: &'static Spec, words: &[Bytes]) {
        if let Some((name, run)) = self.tapped.borrow().as_deref() {
            let args = OwnedArgs::new(words);
            let consistency = Consistency::Configured;
            let call = Call { spec, db, args: args.as_args(), consistency, idempotency: None };
            self.shared.tap.report(ObservedAccess::ScriptCall(name, run, call));
        }
    }

    /// Call this before every script, so that the script's calls can be reported to the traffic
    /// monitor ([`TrafficTap`]). If the run is sampled for the
    /// [cross-slot check](crate::commands::cross_slot), returns the number of runs that the sample
    /// represents. The caller must then call [`ScriptNodeInfo::end_judging`].
    #[inline]
    pub(crate) fn begin_script(
        &self,
        context: &ScriptContext,
        spec: &Spec,
        args: Args<'_>,
    ) -> Option<u64> {
        let db = context.db;
        let describe = || Box::new((name_of_script(spec, args), ScriptRun::of(db, spec, args)));
        self.tapped.replace(self.shared.tap.is_active().then(describe));
        if context.scope.is_some() {
            return None;
        }
        let count = self.shared.cross_slots.sample_script(args.at(1))?;
        self.scope.set(match DataAccess::of(db, spec, args) {
            Ok(DataAccess::One(scope)) => Some(scope),
            Ok(DataAccess::Nothing) => Some(Scope::Root),
            _ => None,
        });
        Some(count)
    }

    /// Reports a script's call of a data command to the traffic monitor, and checks the call for
    /// cross-slot keys.
    #[inline]
    pub(crate) fn judge_call(&self, db: u8, spec: &'static Spec, words: &[Bytes]) {
        if self.shared.tap.is_active() {
            self.tap_call(db, spec, words);
        }
        if let Some(scope) = self.scope.get()
            && scope.admit_call(db, spec, OwnedArgs::new(words).as_args()).is_err()
        {
            self.leave_scope(spec, words);
        }
    }

    #[cold]
    fn leave_scope(&self, spec: &Spec, words: &[Bytes]) {
        self.scope.set(None);
        let args = OwnedArgs::new(words);
        self.foreign_keys.replace(keys_of(spec, args.as_args()).map(Vec::from).collect());
    }

    pub(crate) fn end_judging(&self, spec: &Spec, args: Args<'_>, count: u64, time_us: u64) {
        if self.scope.take().is_none() {
            self.shared.cross_slots.on_script_crossed(args.at(1));
            let foreign_keys = self.foreign_keys.take();
            let keys = keys_of(spec, args).chain(foreign_keys.iter().map(Vec::as_slice));
            let kind = CrossSlotCommand {
                name: name_of_script(spec, args),
                last_ms: time_us / 1000,
                example: example(keys, None),
            };
            self.refused.borrow_mut().push((kind, count));
        }
    }

    /// Answers a script's PUBSUB query. Calls `go_on`, which may halt the script, as often as Lua
    /// would for the same amount of work.
    pub(crate) fn inquire(
        &self,
        pubsub_query: &PubSubQuery,
        mut go_on: impl FnMut() -> Result<(), StopReason>,
    ) -> Result<Reply, StopReason> {
        let mut halt = None;
        let reply = (self.inquirer)(pubsub_query, &mut |more| {
            let steps = self.steps.get().saturating_add(more);
            self.steps.set(steps % QUESTION_STEPS);
            halt = (0..steps / QUESTION_STEPS).try_for_each(|_| go_on()).err();
            halt.is_none().then_some(())
        });
        reply.ok_or_else(|| halt.unwrap_or(StopReason::TooLong))
    }

    /// Implements INFO for scripts. Omits most fields, because they describe the node's
    /// connections, which a script does not see.
    pub(crate) fn info(&self, wanted: &[Bytes], time_us: u64) -> Reply {
        // In Redis, 0 means that there is no limit.
        let max = if self.max_bytes == u64::MAX { 0 } else { self.max_bytes };
        let role = if self.is_leader { "master" } else { "slave" };
        let server = format!(
            "redis_version:{REDIS_VERSION}\r\nserver_name:quorate\r\nredis_mode:standalone\r\n\
             server_time_usec:{time_us}"
        );
        let (used, policy) = (self.used_bytes, self.policy.name());
        let memory = format!("used_memory:{used}\r\nmaxmemory:{max}\r\nmaxmemory_policy:{policy}");
        let sections = [
            ("Server", server),
            ("Memory", memory),
            ("Replication", format!("role:{role}")),
            ("Cluster", "cluster_enabled:0".to_owned()),
        ];
        let has = |name: &str| wanted.iter().any(|word| word.eq_ignore_ascii_case(name.as_bytes()));
        let wants_all = wanted.is_empty() || ["all", "everything", "default"].into_iter().any(has);
        let mut text = String::new();
        for (name, lines) in sections.iter().filter(|(name, _)| wants_all || has(name)) {
            let gap = if text.is_empty() { "" } else { "\r\n" };
            let _infallible = write!(text, "{gap}# {name}\r\n{lines}\r\n");
        }
        Reply::Verbatim(*b"txt", text.into())
    }

    /// Counts a script's call of the command `words`, and whether the call has failed.
    pub(crate) fn note(&self, words: &[Bytes], reply: &Reply) {
        let Some(spec) = words.first().and_then(|name| command::lookup(name)) else { return };
        let (mut calls, failed) = (self.calls.borrow_mut(), u64::from(reply.is_error()));
        match calls.iter_mut().find(|calls| calls.command == spec.id) {
            Some(calls) => (calls.calls, calls.failed) = (calls.calls + 1, calls.failed + failed),
            None => calls.push(ScriptCalls { command: spec.id, calls: 1, failed }),
        }
    }

    /// Ends the current execution of an entry's or a read's scripts. Adds its statistics to the
    /// shared counts only if `has_result` is true.
    pub(crate) fn end_run(&self, has_result: bool) {
        for (kind, count) in self.refused.take().into_iter().filter(|_| has_result) {
            self.shared.cross_slots.add_to_count(count);
            self.shared.cross_slots.history().record(&kind.name, kind.last_ms, || kind.example);
        }
        for noted in self.calls.borrow_mut().drain(..).filter(|_| has_result) {
            if let Some([calls, failed]) = self.shared.counts.0.get(noted.command as usize) {
                calls.fetch_add(noted.calls, Ordering::Relaxed);
                failed.fetch_add(noted.failed, Ordering::Relaxed);
            }
        }
    }
}
