//! Implements the client-side caching commands: CLIENT TRACKING, CACHING, GETREDIR and
//! TRACKINGINFO.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;

use bytes::Bytes;
use quorate_api::limits::KEY_BYTES_MAX;
use quorate_api::tracking::{Invalidation, TRACKED_PREFIXES_MAX};
use quorate_api::{Args, Error, Reply};

use crate::commands::pubsub::within_transaction;
use crate::decode::integer;
use crate::session::Session;
use crate::tracking::{
    ClientCachingState, LastRequestKind, TrackingMode, TrackingOptions, TrackingState,
};
use crate::words::{is, shown};

/// The options of CLIENT TRACKING ON.
#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "as many words as CLIENT TRACKING knows")]
struct TrackingArgs<'a> {
    redirect: Option<u64>,
    prefixes: Vec<&'a [u8]>,
    broadcast: bool,
    opt_in: bool,
    opt_out: bool,
    no_loop: bool,
}

impl TrackingArgs<'_> {
    /// Returns the requested tracking mode, or an error if the options conflict with each other or
    /// with the `present` mode.
    fn mode(&self, present: Option<TrackingMode>) -> Result<TrackingMode, Reply> {
        let again = "before disabling tracking for this client, and then re-enabling it with a \
            different mode.";
        let wrong = if !self.broadcast && !self.prefixes.is_empty() {
            "PREFIX option requires BCAST mode to be enabled".to_owned()
        } else if present.is_some_and(|mode| (mode == TrackingMode::Broadcast) != self.broadcast) {
            format!("You can't switch BCAST mode on/off {again}")
        } else if self.broadcast && (self.opt_in || self.opt_out) {
            "OPTIN and OPTOUT are not compatible with BCAST".to_owned()
        } else if self.opt_in && self.opt_out {
            "You can't specify both OPTIN mode and OPTOUT mode".to_owned()
        } else if (self.opt_in && present == Some(TrackingMode::OptOut))
            || (self.opt_out && present == Some(TrackingMode::OptIn))
        {
            format!("You can't switch OPTIN/OPTOUT mode {again}")
        } else {
            return Ok(match self {
                Self { broadcast: true, .. } => TrackingMode::Broadcast,
                Self { opt_in: true, .. } => TrackingMode::OptIn,
                Self { opt_out: true, .. } => TrackingMode::OptOut,
                _ => TrackingMode::Default,
            });
        };
        Err(Reply::err(wrong))
    }

    /// Validates the requested BCAST prefixes, and returns the prefixes to add to `present`.
    fn new_prefixes(&self, present: &BTreeSet<Bytes>) -> Result<Vec<Bytes>, Reply> {
        if self.broadcast && self.prefixes.is_empty() {
            return Ok(Vec::from_iter((!present.contains(&b""[..])).then(Bytes::new)));
        }
        if present.len() + self.prefixes.len() > TRACKED_PREFIXES_MAX
            || self.prefixes.iter().any(|prefix| prefix.len() > KEY_BYTES_MAX)
        {
            return Err(Reply::err(format!(
                "a connection can track at most {TRACKED_PREFIXES_MAX} prefixes, each of at most \
                 {KEY_BYTES_MAX} bytes"
            )));
        }
        let collision = |one: &[u8], what: &str, other: &[u8]| {
            let (one, other) = (shown(one), shown(other));
            Reply::err(format!(
                "Prefix '{one}' overlaps with {what} prefix '{other}'. Prefixes for a single \
                 client must not overlap."
            ))
        };
        let mut new = BTreeSet::new();
        for prefix in &self.prefixes {
            if let Some(other) = overlapping(present, prefix) {
                return Err(collision(prefix, "an existing", other));
            }
            if let Some(other) = overlapping(&new, prefix) {
                return Err(collision(other, "another provided", prefix));
            }
            new.insert(Bytes::copy_from_slice(prefix));
        }
        Ok(new.into_iter().collect())
    }
}

/// Finds a prefix in `all` that starts with `prefix`, or that `prefix` starts with. Except for the
/// empty prefix, the members of `all` don't overlap each other, so the only candidates are the
/// empty prefix and the two neighbours of `prefix` in sort order.
fn overlapping<'a>(all: &'a BTreeSet<Bytes>, prefix: &[u8]) -> Option<&'a Bytes> {
    let before = all.range::<[u8], _>((Bound::Unbounded, Bound::Included(prefix))).next_back();
    let after = all.range::<[u8], _>((Bound::Included(prefix), Bound::Unbounded)).next();
    let mut near = [all.first(), before, after].into_iter().flatten();
    near.find(|other| other.starts_with(prefix) || prefix.starts_with(other))
}

impl Session {
    /// CLIENT TRACKING <ON | OFF> [REDIRECT id] [PREFIX prefix ...] [BCAST] [OPTIN] [OPTOUT]
    /// [NOLOOP].
    pub(crate) fn client_tracking(&mut self, args: Args<'_>) -> Result<Reply, Reply> {
        let request = self.parse_tracking(args)?;
        if is(args.at(2), "ON") {
            self.begin_tracking(&request)?;
        } else if is(args.at(2), "OFF") {
            self.end_tracking();
        } else {
            return Err(Reply::syntax());
        }
        Ok(Reply::Ok)
    }

    fn parse_tracking<'a>(&self, args: Args<'a>) -> Result<TrackingArgs<'a>, Reply> {
        let (mut request, mut rest) = (TrackingArgs::default(), args.iter_from(3));
        while let Some(word) = rest.next() {
            match () {
                () if is(word, "BCAST") => request.broadcast = true,
                () if is(word, "OPTIN") => request.opt_in = true,
                () if is(word, "OPTOUT") => request.opt_out = true,
                () if is(word, "NOLOOP") => request.no_loop = true,
                () if is(word, "PREFIX") => {
                    request.prefixes.push(rest.next().ok_or_else(Reply::syntax)?);
                }
                () if is(word, "REDIRECT") => {
                    let id = rest.next().ok_or_else(Reply::syntax)?;
                    if request.redirect.is_some() {
                        return Err(Reply::err(
                            "A client can only redirect to a single other client",
                        ));
                    }
                    let id = integer(id).ok_or_else(Reply::not_an_integer)?;
                    self.server.shared.registry.check_id(id)?;
                    let id = u64::try_from(id).ok();
                    let missing =
                        || Reply::err("The client ID you want redirect to does not exist");
                    let id = id.filter(|id| self.server.shared.registry.get(*id).is_some());
                    request.redirect = Some(id.ok_or_else(missing)?);
                }
                () => return Err(Reply::syntax()),
            }
        }
        Ok(request)
    }

    /// Enables tracking, or changes its options. A refused request changes nothing.
    fn begin_tracking(&mut self, request: &TrackingArgs<'_>) -> Result<(), Reply> {
        let mode = request.mode(self.tracking.as_ref().map(|it| it.options.mode))?;
        let none = BTreeSet::new();
        let prefixes =
            request.new_prefixes(self.tracking.as_ref().map_or(&none, |it| &it.prefixes))?;
        let TrackingArgs { redirect, no_loop, .. } = *request;
        let options = TrackingOptions { mode, no_loop, redirect, is_broken: false };
        let mut new = None;
        let tracking = match &mut self.tracking {
            Some(tracking) => tracking,
            None => {
                new.insert(self.new_tracking(options).map_err(|it| within_transaction(Err(it)))?)
            }
        };
        tracking.tracker.add_prefixes(&prefixes).map_err(|it| within_transaction(Err(it)))?;
        tracking.tracker.hear_own_writes(!no_loop);
        tracking.prefixes.extend(prefixes);
        tracking.options = options;
        // Invalidate the client's whole cache, because the node executed this transaction's reads
        // before they could be tracked.
        if self.executed == LastRequestKind::MultiWithReads {
            tracking.queue.push(Invalidation::All);
        }
        self.tracking = self.tracking.take().or(new);
        self.profile.tracking.set(Some(options));
        if let Some(target) = redirect.and_then(|id| self.server.shared.registry.get(id)) {
            target.is_redirect_target.set(true);
            target.wake();
        }
        Ok(())
    }

    fn new_tracking(&mut self, options: TrackingOptions) -> Result<Box<TrackingState>, Error> {
        let queue = self.server.new_invalidations();
        let tracker = self.node.track(Rc::clone(&queue))?;
        // Pass the limit to the node again, because it may have been set before the node had
        // loaded.
        self.server.api().limit_tracking(self.server.tracked_keys_max.get());
        let (prefixes, caching) = (BTreeSet::new(), ClientCachingState::Unsaid);
        Ok(Box::new(TrackingState { tracker, queue, options, prefixes, caching }))
    }

    /// CLIENT CACHING <YES | NO>.
    pub(crate) fn client_caching(&mut self, word: &[u8]) -> Result<Reply, Reply> {
        let Some(tracking) = &mut self.tracking else {
            return Err(Reply::err(
                "CLIENT CACHING can be called only when the client is in tracking mode with OPTIN \
                 or OPTOUT mode enabled",
            ));
        };
        let (word, needed, name) = match () {
            () if is(word, "YES") => ("YES", TrackingMode::OptIn, "OPTIN"),
            () if is(word, "NO") => ("NO", TrackingMode::OptOut, "OPTOUT"),
            () => return Err(Reply::syntax()),
        };
        if tracking.options.mode != needed {
            return Err(Reply::err(format!(
                "CLIENT CACHING {word} is only valid when tracking is enabled in {name} mode."
            )));
        }
        // Only a CLIENT CACHING outside a transaction applies to the next command. Within a
        // transaction, it has already been applied to that transaction's reads.
        if self.executed == LastRequestKind::Command {
            tracking.caching = ClientCachingState::Said;
        }
        Ok(Reply::Ok)
    }

    /// Builds the reply to CLIENT GETREDIR.
    pub(crate) fn redirection(&self) -> Reply {
        Reply::Int(self.profile.redirection())
    }

    /// Builds the reply to CLIENT TRACKINGINFO.
    pub(crate) fn tracking_info(&self) -> Reply {
        let flags = self.tracking.as_ref().map_or(vec!["off"], |tracking| {
            let TrackingOptions { mode, no_loop, is_broken, .. } = tracking.options;
            let is_said = tracking.caching == ClientCachingState::Said;
            let flags = [
                (true, "on"),
                (mode == TrackingMode::Broadcast, "bcast"),
                (mode == TrackingMode::OptIn, "optin"),
                (mode == TrackingMode::OptIn && is_said, "caching-yes"),
                (mode == TrackingMode::OptOut, "optout"),
                (mode == TrackingMode::OptOut && is_said, "caching-no"),
                (no_loop, "noloop"),
                (is_broken, "broken_redirect"),
            ];
            flags.into_iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name).collect()
        });
        let flags = flags.into_iter().map(|flag| Reply::bulk(flag.as_bytes()));
        let prefixes = self.tracking.iter().flat_map(|it| &it.prefixes).cloned().map(Reply::Bulk);
        Reply::Map(vec![
            (Reply::bulk(b"flags"), Reply::Set(flags.collect())),
            (Reply::bulk(b"redirect"), self.redirection()),
            (Reply::bulk(b"prefixes"), Reply::Array(prefixes.collect())),
        ])
    }
}
