//! Keeps unauthorized nodes (*strangers*) out of a cluster that has a password for clients, but no
//! cluster secret.
//!
//! The hash of the password then takes the role of the secret. Members can have different passwords
//! during a rotation, so they may instead prove that they know the random ID of a data directory,
//! which only members know. The hash or ID with which two nodes authenticate is their *key*. The
//! key also masks the data directory IDs in their handshake, so a program that listens on the
//! address of a stopped member learns no ID.
//!
//! Nodes of 0.6.0 and nodes without a password prove nothing, and send the IDs unmasked. A node
//! with a password does that too, but only while a member of 0.6.0 is connected to it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::nonce::Nonce;
use super::{Hello, NodeInfo, PeerAdmissionPolicy, Secret};

/// The reason with which a node refuses a connection from a stranger.
pub(super) const UNKNOWN_DIALLER: &str = "the peer admits only nodes that know its password: give \
    all nodes the same cluster secret or, if the user default has a password, start this node with \
    that password";
/// The reason with which a node refuses a stranger that it has connected to.
pub(super) const UNKNOWN_ACCEPTOR: &str = "the peer does not know this node's password: give both \
    nodes the same password or cluster secret, and upgrade the peer if it runs 0.6.0";

/// The reason with which a node refuses a stranger before it knows its own passwords.
pub(super) const LOADING: &str = "the peer is still loading its data";

/// The maximum number of passwords that a connecting node tries, because each attempt needs a new
/// connection. A rotation needs two passwords.
const TRIED_PASSWORDS_MAX: usize = 8;

/// The hashes of the passwords that admit a node to the cluster. Clones share their content,
/// because the passwords can change while the node runs.
#[derive(Clone, Default)]
pub struct Passwords(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    digests: Option<Vec<String>>,
    is_loading: bool,
    /// Has a strong reference while a member that runs 0.6.0 is connected.
    old_links: Weak<()>,
}

impl std::fmt::Debug for Passwords {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Passwords(..)")
    }
}

impl Passwords {
    /// Returns the passwords of a node that has yet to load its users, which may require a
    /// password. Until [`Passwords::set`], they admit only members and the hash `own`.
    pub fn loading(own: Option<String>) -> Self {
        let digests = Some(Vec::from_iter(own));
        Self(Arc::new(Mutex::new(State { digests, is_loading: true, old_links: Weak::new() })))
    }

    /// Replaces the password hashes, which this node tries in order when it connects to other
    /// nodes. `None` admits every node, and an empty list admits only the existing members.
    pub fn set(&self, digests: Option<Vec<String>>) {
        let mut state = self.state();
        (state.digests, state.is_loading) = (digests, false);
    }

    pub(super) fn is_loading(&self) -> bool {
        self.state().is_loading
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn is_required(&self) -> bool {
        self.state().digests.is_some()
    }

    /// Returns a key for each password, or `None` if no password is needed.
    fn keys(&self) -> Option<Vec<Secret>> {
        let state = self.state();
        Some(state.digests.as_ref()?.iter().map(|it| Secret::new(it.as_bytes())).collect())
    }

    /// Records that a member of 0.6.0 is connected, until the result is dropped.
    pub(super) fn hold_old_link(&self) -> Arc<()> {
        let mut state = self.state();
        let link = state.old_links.upgrade().unwrap_or_default();
        state.old_links = Arc::downgrade(&link);
        link
    }
}

/// The shared value with which two nodes authenticate each other in one handshake.
pub(super) enum Credential {
    /// The cluster secret, which may be empty.
    Secret,
    /// The hash of a password, or the ID of a data directory.
    Key(Secret),
}

impl Credential {
    /// Returns the credentials with which a node tries to send `hello`, in order.
    pub(super) fn for_dialler(secret: &Secret, hello: &Hello) -> Vec<Self> {
        let Some((passwords, keys)) = secret.passwords().and_then(|it| Some((it, it.keys()?)))
        else {
            return vec![Self::Secret];
        };
        let own = if hello.info.node.0 == 0 { 0 } else { hello.info.instance };
        // A new member does not know the other members' data directory IDs yet, so it uses the ID
        // of its own data directory.
        let id = id_keys([hello.to_instance, own]).take(1);
        // Also try the cluster secret while a member of 0.6.0 is connected, or while this node
        // accepts a second secret. Some peers may already use that secret instead of a password.
        let needs_secret = passwords.state().old_links.strong_count() > 0
            || secret.accepted().any(|other| !other.is_empty());
        let mut keys = keys.into_iter().take(TRIED_PASSWORDS_MAX);
        let keys = keys.next().into_iter().chain(id).chain(keys).map(Self::Key);
        keys.chain(needs_secret.then_some(Self::Secret)).collect()
    }

    /// Returns the credential with which the sender of `hello` must authenticate, or `None` if the
    /// sender must be rejected.
    pub(super) fn for_acceptor(
        secret: &Secret,
        admission: &dyn PeerAdmissionPolicy,
        (hello, nonce): (&Hello, &Nonce),
    ) -> Option<Self> {
        let Some(passwords) = secret.passwords() else { return Some(Self::Secret) };
        // A recovered node has a new member ID, so accept the data directory ID of any member.
        let (own, members) = (admission.info().instance, admission.instances());
        let keys = passwords.keys();
        let names_id = (own != 0 && own == hello.to_instance)
            || (hello.info.instance != 0 && members.contains(&hello.info.instance));
        let unproven = (keys.is_none() || names_id).then_some(Self::Secret);
        let mut keys = keys.into_iter().flatten().chain(id_keys(members)).chain(id_keys([own]));
        keys.find(|key| nonce.announces(key)).map(Self::Key).or(unproven)
    }

    /// Returns the key with which the handshake's authentication proofs are computed.
    pub(super) fn key<'a>(&'a self, secret: &'a Secret) -> &'a Secret {
        match self {
            Self::Secret => secret,
            Self::Key(key) => key,
        }
    }

    /// Masks the IDs of data directories in the message that contains `nonce`, or unmasks them.
    pub(super) fn mask<const N: usize>(&self, nonce: &Nonce, ids: [&mut u64; N]) {
        let Self::Key(key) = self else { return };
        for (id, pad) in ids.into_iter().zip(nonce.pad(key).as_chunks().0) {
            *id ^= u64::from_le_bytes(*pad);
        }
    }
}

/// Returns a key for each known ID of a data directory. An unknown ID is 0.
fn id_keys(ids: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Secret> {
    ids.into_iter().filter(|id| *id != 0).map(|id| Secret::new(id.to_string().as_bytes()))
}

/// Returns true if a connecting node with a password may trust the acceptor that `info` describes.
/// An attacker can relay the handshake to another member than the one that `hello` names.
pub(super) fn is_expected(hello: &Hello, info: &NodeInfo, credential: &Credential) -> bool {
    let is_in_cluster = info.cluster.0 != 0 && info.cluster == hello.info.cluster;
    if hello.to.0 == 0 {
        return is_in_cluster || matches!(credential, Credential::Key(_));
    }
    (is_in_cluster && info.node == hello.to) || info.instance == hello.to_instance
}
