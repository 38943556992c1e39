//! Detaches a connection from one thread, and attaches the connection to another thread.

use std::rc::Rc;
use std::sync::Arc;

use quorate_api::Span;
use quorate_env::Stream;

use super::Connection;
use crate::access::AuthUser;
use crate::buffers::BufferAccounting;
use crate::commands::sync::state::SyncOptions;
use crate::decode::Decoder;
use crate::fronts::placement::MigrationPolicy;
use crate::input::{DetachedInput, InputBuffer};
use crate::output::DetachedOutput;
use crate::registry::ClientInfo;
use crate::server::PerThreadServer;
use crate::session::Session;
use crate::transaction::QueuedTransaction;
use crate::watches::WatchedKeys;

/// A connection that is moving between two threads. The node has responded to all its commands.
pub(crate) struct DetachedConnection {
    /// The connection's entry in the client registry, which also carries the selected database, the
    /// protocol version and the read consistency.
    pub(crate) profile: Arc<ClientInfo>,
    stream: Box<dyn Stream>,
    input: DetachedInput,
    /// The unsent replies and the connection's memory accounting. The replies move too: waiting for
    /// the client to read them could deadlock, because some clients send a whole pipeline first.
    output: (DetachedOutput, BufferAccounting),
    decoder: Decoder,
    spans: Vec<Span>,
    is_at_end: bool,
    user: AuthUser,
    multi: Option<QueuedTransaction>,
    watches: WatchedKeys,
    transaction_bytes: usize,
    sync_options: SyncOptions,
    placement: MigrationPolicy,
}

impl Connection {
    /// Returns the connection's state, and its session with the node, which cannot change threads.
    pub(crate) fn detach(self) -> (Box<DetachedConnection>, Box<dyn quorate_api::Session>) {
        let Self { stream, session, input, decoder, spans, is_at_end, .. } = self;
        assert_eq!(session.node.outstanding(), 0, "a connection moves only between requests");
        let detached = DetachedConnection {
            profile: session.profile,
            stream,
            input: input.detach(),
            output: session.replies.detach(),
            decoder,
            spans,
            is_at_end,
            user: session.access.into_user(),
            multi: session.multi,
            watches: session.watches,
            transaction_bytes: session.transaction_bytes,
            sync_options: session.sync_options,
            placement: session.placement,
        };
        (Box::new(detached), session.node)
    }

    /// Resumes a connection on the calling thread. The first poll checks the user's permissions
    /// again, and notices a CLIENT KILL that ran during the move.
    pub(crate) fn attach(
        server: Rc<PerThreadServer>,
        mut detached: DetachedConnection,
        node: Box<dyn quorate_api::Session>,
    ) -> Self {
        if let Err(error) = detached.stream.move_to_this_thread() {
            tracing::debug!(%error, "the previous thread keeps polling a moved socket");
        }
        let names = detached.stream.certified_names().to_vec();
        let mut session = Session::new(Rc::clone(&server), detached.profile, names, node);
        session.set_db(session.profile.db.get());
        session.set_protocol(session.profile.protocol.get());
        session.set_consistency(session.profile.consistency.get());
        session.replies.attach(detached.output);
        session.access = detached.user.into();
        session.multi = detached.multi;
        session.watches = detached.watches;
        session.transaction_bytes = detached.transaction_bytes;
        session.sync_options = detached.sync_options;
        session.placement = detached.placement.moved(server.is_front());
        Self {
            input: InputBuffer::attach(server, detached.input),
            decoder: detached.decoder,
            spans: detached.spans,
            is_at_end: detached.is_at_end,
            ..Self::with_session(session, detached.stream)
        }
    }
}
