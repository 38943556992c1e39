//! Tracks the connections in MONITOR mode, and formats the lines that they receive.

use std::io::Write as _;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_api::{Args, Spec};

use super::sight::ViewPermissions;
use super::{REDACTED, secrets_from};
use crate::atomic::ThreadSafeCell;
use crate::registry::ClientInfo;

/// The maximum number of MONITOR clients. Every command is copied once for each of these clients.
pub(crate) const MONITORS_MAX: usize = 8;
/// The node disconnects a MONITOR client whose queued lines exceed this many bytes.
const UNREAD_BYTES_MAX: usize = 8 * 1024 * 1024;
/// A MONITOR line is truncated at approximately this many bytes.
const LINE_BYTES_MAX: usize = 4096;

/// The unsent lines of one MONITOR client. Dropping the feed ends the monitoring.
#[derive(Debug)]
pub(crate) struct MonitorFeed {
    profile: Arc<ClientInfo>,
    pub(crate) view_permissions: ViewPermissions,
    pub(crate) lines: Mutex<Vec<u8>>,
}

impl Drop for MonitorFeed {
    fn drop(&mut self) {
        self.profile.is_monitor.set(false);
    }
}

#[derive(Debug, Default)]
pub(crate) struct MonitorRegistry {
    feeds: Mutex<Vec<Weak<MonitorFeed>>>,
    /// Lets commands skip the lock on `feeds` while there is no monitor.
    has_feeds: ThreadSafeCell<bool>,
}

impl MonitorRegistry {
    #[inline]
    pub(crate) fn may_be_any(&self) -> bool {
        self.has_feeds.get()
    }

    /// Registers a MONITOR client. Returns `None` if the node already has the maximum number.
    pub(crate) fn add(
        &self,
        profile: &Arc<ClientInfo>,
        view_permissions: ViewPermissions,
    ) -> Option<Arc<MonitorFeed>> {
        let mut feeds = self.feeds.lock();
        feeds.retain(|feed| feed.strong_count() > 0);
        (feeds.len() < MONITORS_MAX).then(|| {
            let feed = Arc::new(MonitorFeed {
                profile: Arc::clone(profile),
                view_permissions,
                lines: Mutex::default(),
            });
            profile.is_monitor.set(true);
            feeds.push(Arc::downgrade(&feed));
            self.has_feeds.set(true);
            feed
        })
    }

    /// Appends a command to every monitor's feed. Returns the number of monitors that were closed
    /// because they read too slowly.
    pub(crate) fn show(
        &self,
        wall_us: u64,
        client: &ClientInfo,
        spec: &Spec,
        args: Args<'_>,
    ) -> u64 {
        let mut closed = 0;
        let mut feeds = self.feeds.lock();
        feeds.retain(|feed| {
            let Some(feed) = feed.upgrade() else { return false };
            let mut lines = feed.lines.lock();
            if lines.len() > UNREAD_BYTES_MAX {
                tracing::warn!(addr = %feed.profile.addr, "closed: the monitor reads too slowly");
                feed.profile.kill();
                closed += 1;
                return false;
            }
            lines.extend_from_slice(&line(wall_us, client, (spec, args), feed.view_permissions));
            feed.profile.wake();
            true
        });
        self.has_feeds.set(!feeds.is_empty());
        closed
    }
}

fn line(
    wall_us: u64,
    client: &ClientInfo,
    (spec, args): (&Spec, Args<'_>),
    view_permissions: ViewPermissions,
) -> Vec<u8> {
    let (seconds, us, db) = (wall_us / 1_000_000, wall_us % 1_000_000, client.db.get());
    let mut line =
        format!("+{seconds}.{us:06} [{db} {}]", view_permissions.addr(&client.addr)).into_bytes();
    let secrets_from =
        if view_permissions.has_arguments_of(spec) { secrets_from(spec.id, args) } else { 1 };
    for (at, word) in args.iter_from(0).enumerate() {
        let space = LINE_BYTES_MAX.saturating_sub(line.len());
        line.extend(b" \"");
        if space == 0 {
            line.extend(format!("... ({} more arguments)\"", args.len() - at).bytes());
            break;
        }
        let word = if at < secrets_from { word } else { REDACTED };
        word.iter().take(space).for_each(|byte| put_escaped(&mut line, *byte));
        if word.len() > space {
            line.extend(format!("... ({} more bytes)", word.len() - space).bytes());
        }
        line.push(b'"');
    }
    line.extend(b"\r\n");
    line
}

/// Appends `byte` to `line`, escaped as in the MONITOR output of Redis.
fn put_escaped(line: &mut Vec<u8>, byte: u8) {
    match byte {
        b'\\' | b'"' => line.extend([b'\\', byte]),
        b'\n' => line.extend(b"\\n"),
        b'\r' => line.extend(b"\\r"),
        b'\t' => line.extend(b"\\t"),
        7 => line.extend(b"\\a"),
        8 => line.extend(b"\\b"),
        b' '..=b'~' => line.push(byte),
        _ => write!(line, "\\x{byte:02x}").expect("a vector takes all bytes"),
    }
}
