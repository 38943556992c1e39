//! Decides which details of other clients' commands a user may see in diagnostics. A user only sees
//! information that the user's own permissions already give access to.
//!
//! | Information | Shown by | Required permissions |
//! | --- | --- | --- |
//! | Command arguments, except as listed in the next four rows | `SLOWLOG GET`, `MONITOR`, `FUNCTION STATS` | `%R~*` |
//! | Arguments of pub/sub commands | `SLOWLOG GET`, `MONITOR` | `%R~*` and `&*` |
//! | Arguments of `VKV.*` commands (values are never shown) | `SLOWLOG GET`, `MONITOR` | `%R~*` and `VKV.RANGE` |
//! | Arguments of `ACL`, `CONFIG` and `FUNCTION` (passwords are never shown) | `SLOWLOG GET`, `MONITOR` | `%R~*`, and `ACL USERS`, `CONFIG GET` or `FUNCTION LIST` respectively |
//! | Arguments of `CLIENT` and `HELLO` | `SLOWLOG GET`, `MONITOR` | `%R~*`, `CLIENT LIST` and `ACL USERS` |
//! | Client addresses and names | `SLOWLOG GET`, `MONITOR`, `ACL LOG` | `CLIENT LIST` |
//! | Names of other users | `CLIENT LIST`, `ACL LOG` | `ACL USERS` or `ACL LIST` |
//! | Name of a hot key | `HOTKEYS` | A read pattern that matches the key |
//! | Name of a key to which another user was denied access | `ACL LOG` | A read pattern that matches the key. For a versioned key: `VKV.RANGE` on all keys |
//! | Name of a channel to which another user was denied access | `ACL LOG` | A matching channel pattern, or `PUBSUB CHANNELS` |

use quorate_api::command::{self, Family};
use quorate_api::versioned::{KeyRange, RangeRequest, Request as _};
use quorate_api::{CommandId as Id, OwnedArgs, Spec};

use crate::access::AuthState;

/// Replaces a client address that the user may not see. Redis shows an unknown address in this
/// form, and tools expect a host and a port.
pub(crate) const HIDDEN_ADDR: &str = "?:0";

/// A category of information that diagnostics can reveal about the activity of all users.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DiagnosticKind {
    /// Key names together with their values, as they appear in command arguments.
    Keys,
    VersionedKeys,
    /// Pub/sub channel names together with their messages, as they appear in command arguments.
    Channels,
    ChannelNames,
    Users,
    /// The addresses and names of clients.
    Clients,
    Settings,
    Functions,
}

/// The set of information categories that a user may see, with one bit for each
/// `DiagnosticKind`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ViewPermissions(u16);

impl ViewPermissions {
    pub(crate) fn of(access: &AuthState) -> Self {
        let may = |id, args: OwnedArgs| {
            access.is_known() && access.denial(command::spec(id), args.as_args()).is_none()
        };
        let runs = |id, word| may(id, OwnedArgs::new([command::spec(id).name, word, "*"]));
        let kinds = [
            (DiagnosticKind::Keys, access.reads_all_keys()),
            (
                DiagnosticKind::VersionedKeys,
                may(Id::VkvRange, RangeRequest::new(KeyRange::all()).args()),
            ),
            (DiagnosticKind::Channels, access.hears_all_channels()),
            (DiagnosticKind::ChannelNames, runs(Id::Pubsub, "CHANNELS")),
            (DiagnosticKind::Users, runs(Id::Acl, "USERS") || runs(Id::Acl, "LIST")),
            (DiagnosticKind::Clients, runs(Id::Client, "LIST")),
            (DiagnosticKind::Settings, runs(Id::Config, "GET")),
            (DiagnosticKind::Functions, runs(Id::Function, "LIST")),
        ];
        Self(kinds.into_iter().map(|(kind, sees)| u16::from(sees) << kind as u8).sum())
    }

    pub(crate) fn has(self, kind: DiagnosticKind) -> bool {
        self.0 & (1 << kind as u8) != 0
    }

    /// Returns true if the user may see the arguments of another client's command. Any argument may
    /// be a key or a value.
    pub(crate) fn has_arguments_of(self, spec: &Spec) -> bool {
        self.has(DiagnosticKind::Keys)
            && match (spec.family, spec.id) {
                (Family::Versioned, _) => self.has(DiagnosticKind::VersionedKeys),
                (Family::PubSub, _) => self.has(DiagnosticKind::Channels),
                (_, Id::Acl) => self.has(DiagnosticKind::Users),
                // The viewer must be allowed to see user names too, as CLIENT KILL may name a user.
                (_, Id::Client | Id::Hello) => {
                    self.has(DiagnosticKind::Clients) && self.has(DiagnosticKind::Users)
                }
                (_, Id::Config) => self.has(DiagnosticKind::Settings),
                (_, Id::Function) => self.has(DiagnosticKind::Functions),
                _ => true,
            }
    }

    /// Returns another client's address, or a placeholder if the user may not see it.
    pub(crate) fn addr(self, addr: &str) -> &str {
        if self.has(DiagnosticKind::Clients) { addr } else { HIDDEN_ADDR }
    }

    /// Redacts the user name in a line of CLIENT LIST, unless the name is the viewer's `own` or the
    /// viewer may list users. No field of the line contains a space.
    pub(crate) fn client_line(self, line: String, own: &[u8]) -> String {
        let Some((before, rest)) = line.split_once(" user=") else { return line };
        let (user, after) = rest.split_once(' ').unwrap_or((rest, ""));
        if self.has(DiagnosticKind::Users) || user.as_bytes() == own {
            return line;
        }
        format!("{before} user=(redacted) {after}")
    }
}
