//! Accepts connections, detects the protocol of each connection, and passes the connection to the
//! Redis, HTTP, etcd or peer server.

use std::cell::Cell;
use std::future::poll_fn;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use quorate_api::Api as _;
use quorate_api::audit::{Actor, Audit, Category, Outcome, Record};
use quorate_env::io_threads::IoThreads;
use quorate_env::mux::{DetectedStream, Protocol, detect};
use quorate_env::tasks::Task;
use quorate_env::{Env, Listener, Stream, timeout};
use quorate_http::{Pipe, Refusal};
use quorate_node::Node;
use tokio::sync::mpsc;

use crate::keep_alive::TcpKeepAliveSetting;
use crate::member::NodeApiProxy;
use crate::pacer::TaskThrottle;
use crate::places::{CROWDED_TIME, ConnectionLimits};

/// The configuration of a listener: its address and the protocols that it accepts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listen {
    /// The listen address, as `host:port`. Port 0 selects a free port.
    pub addr: String,
    /// The protocols that the listener accepts.
    pub protocols: Vec<Protocol>,
}

impl Listen {
    /// Configures a listener for Redis, etcd and HTTP clients and for other members. The node
    /// detects the protocol from the first bytes of each connection.
    pub fn all(addr: impl Into<String>) -> Self {
        Self::only(addr, [Protocol::Resp, Protocol::Http, Protocol::Peer])
    }

    /// Configures a listener that accepts only `protocols`.
    pub fn only(addr: impl Into<String>, protocols: impl IntoIterator<Item = Protocol>) -> Self {
        Self { addr: addr.into(), protocols: protocols.into_iter().collect() }
    }

    /// Returns true if the listener accepts `protocol`.
    pub fn takes(&self, protocol: Protocol) -> bool {
        self.protocols.contains(&protocol)
    }
}

/// The Redis, HTTP and etcd servers, and the state that their connections share.
#[derive(Clone)]
pub(crate) struct ProtocolServers {
    pub(crate) member: NodeApiProxy,
    pub(crate) resp: Rc<quorate_resp::PerThreadServer>,
    pub(crate) http: Arc<quorate_http::Server>,
    pub(crate) etcd: Rc<quorate_etcd::Server>,
    /// The number of open HTTP connections, including gRPC connections.
    pub(crate) http_open: Rc<Cell<usize>>,
    pub(crate) keep_alive: TcpKeepAliveSetting,
    pub(crate) capacity: Rc<ConnectionLimits>,
    pub(crate) throttle: Rc<TaskThrottle>,
    pub(crate) io_threads: Rc<IoThreads>,
    pub(crate) audit: Audit,
    /// True if this copy of the struct belongs to the listener that serves only health checks and
    /// metrics.
    pub(crate) is_for_probes: bool,
}

/// The pause after a failed accept, for example because no file descriptor is free. Without the
/// pause, the accept loop would spin.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// How long a new connection may take to complete its handshake and send its first bytes.
const FIRST_BYTES_TIME: Duration = Duration::from_secs(60);
/// How long a new client connection waits for the node to load its data. Most nodes finish loading
/// within this time, so their first clients see no loading error. The wait is short because health
/// checks time out after 1 s.
const START_TIME: Duration = Duration::from_millis(300);
/// How long a connection from another member waits for the node to load its data. The other member
/// waits equally long for a response.
const MEMBER_TIME: Duration = Duration::from_secs(3);
/// The time limit for serving a short-lived connection: a connection that the node rejects, a
/// health check, or an HTTP request that another member has forwarded.
const GOODBYE_TIME: Duration = Duration::from_secs(10);

/// Accepts connections indefinitely, and spawns a task for each connection.
pub(crate) async fn accept(
    env: Env,
    listen: Listen,
    mut listener: Box<dyn Listener>,
    protocol_servers: ProtocolServers,
) {
    loop {
        match poll_fn(|cx| listener.poll_accept(cx)).await {
            Ok(stream) => {
                if let Err(error) = stream.keep_alive(protocol_servers.keep_alive.idle()) {
                    tracing::debug!(
                        %error,
                        "this connection will not be missed when its client vanishes"
                    );
                }
                let connection =
                    serve(env.clone(), listen.clone(), stream, protocol_servers.clone());
                env.tasks.spawn(Box::pin(connection));
            }
            Err(error) => {
                if let Some(times) = protocol_servers.capacity.not_accepted.due(env.clock.now()) {
                    tracing::warn!(
                        %error, addr = listen.addr, times,
                        "a connection could not be accepted"
                    );
                }
                env.clock.sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn serve(
    env: Env,
    listen: Listen,
    stream: Box<dyn Stream>,
    protocol_servers: ProtocolServers,
) {
    let throttle = Rc::clone(&protocol_servers.throttle);
    let Some(place) = protocol_servers.capacity.take(env.clock.now()) else {
        // Box this rarely needed future, so that it does not enlarge every connection's task.
        return Box::pin(turn_away(env, listen, stream, protocol_servers)).await;
    };
    let opened = {
        let opening =
            pin!(timeout(&env, FIRST_BYTES_TIME, open(&listen, stream, &protocol_servers.audit)));
        protocol_servers
            .capacity
            .unopened
            .keep(place, env.clock.now(), throttle.pace(opening))
            .await
    };
    let Some((Some(Some(client)), _place)) = opened else { return };
    if client.protocol == Protocol::Peer {
        // Box the future of a member's connection too. It is three times as large as the future of
        // a Redis connection.
        let peer = Box::pin(serve_peer(&env, &protocol_servers.member, client.stream));
        if let Some(stream) = peer.await {
            let serving = timeout(&env, GOODBYE_TIME, protocol_servers.http.serve_relayed(stream));
            throttle.pace(Box::pin(serving).as_mut()).await;
        }
        return;
    }
    throttle.pace(pin!(serve_client(&env, client, &protocol_servers))).await;
}

async fn serve_client(env: &Env, client: DetectedStream, protocol_servers: &ProtocolServers) {
    let DetectedStream { protocol, is_http2, stream } = client;
    if protocol_servers.member.node().is_none() || protocol_servers.member.is_held() {
        timeout(env, START_TIME, protocol_servers.member.admits_clients()).await;
    }
    if protocol_servers.is_for_probes {
        Box::pin(timeout(env, GOODBYE_TIME, serve_probe(protocol_servers.clone(), stream))).await;
        return;
    }
    if protocol == Protocol::Resp {
        // A sharded node does not offload socket I/O to the I/O threads, because it moves whole
        // Redis connections to other threads instead (see `front_threads.rs`).
        let has_shards = protocol_servers.member.machine().is_some();
        let stream = if has_shards { stream } else { protocol_servers.io_threads.take(stream) };
        return quorate_resp::serve(Rc::clone(&protocol_servers.resp), stream).await;
    }
    if protocol_servers.member.is_loading() && !is_http2 {
        let refusing =
            quorate_http::turn_away(Arc::clone(&protocol_servers.http), stream, Refusal::Loading);
        Box::pin(timeout(env, GOODBYE_TIME, refusing)).await;
        return;
    }
    let open = &protocol_servers.http_open;
    open.set(open.get() + 1);
    if is_http2 {
        Box::pin(quorate_etcd::serve(Rc::clone(&protocol_servers.etcd), stream)).await;
    } else {
        quorate_http::serve(Arc::clone(&protocol_servers.http), stream).await;
    }
    open.set(open.get() - 1);
}

async fn serve_probe(protocol_servers: ProtocolServers, stream: Box<dyn Stream>) {
    quorate_http::serve_probe(protocol_servers.http, stream, protocol_servers.member.is_loading())
        .await;
}

/// Serves the in-process Redis connections (pipes) on which HTTP requests execute their commands.
pub(crate) fn accept_pipes(
    env: &Env,
    mut pipes: mpsc::Receiver<Pipe>,
    protocol_servers: &ProtocolServers,
) -> Task {
    let (tasks, resp) = (Arc::clone(&env.tasks), Rc::clone(&protocol_servers.resp));
    let throttle = Rc::clone(&protocol_servers.throttle);
    Box::pin(async move {
        while let Some(pipe) = pipes.recv().await {
            let (caller, throttle) = (pipe.caller().clone(), Rc::clone(&throttle));
            let serving = quorate_resp::serve_caller(Rc::clone(&resp), Box::new(pipe), caller);
            tasks.spawn(Box::pin(async move { throttle.pace(pin!(serving)).await }));
        }
    })
}

/// Opens connections to other members when the HTTP server needs to forward a request.
pub(crate) fn dial_members(env: &Env, protocol_servers: &ProtocolServers) -> Task {
    let (tasks, member) = (Arc::clone(&env.tasks), protocol_servers.member.clone());
    let mut dials = protocol_servers.http.dials();
    Box::pin(async move {
        while let Some((name, asker)) = dials.recv().await {
            // The node does not forward requests while it is loading its data.
            let Some(node) = member.node().cloned() else { continue };
            tasks.spawn(Box::pin(async move { drop(asker.send(node.relay_to(&name).await)) }));
        }
    })
}

/// Copies the HTTP server's permission denials into the Redis server's `ACL LOG`.
pub(crate) fn note_denials(protocol_servers: &ProtocolServers) -> Task {
    let (resp, mut denials) = (Rc::clone(&protocol_servers.resp), protocol_servers.http.denials());
    Box::pin(async move {
        while let Some(record) = denials.recv().await {
            resp.note_denial(record);
        }
    })
}

/// Completes a connection's TLS handshake, if any, and detects the connection's protocol.
async fn open(
    listen: &Listen,
    mut stream: Box<dyn Stream>,
    audit: &Audit,
) -> Option<DetectedStream> {
    // Complete the handshake here, because the protocol servers query the client's certificate
    // before their first read.
    if let Err(error) = poll_fn(|cx| stream.poll_handshake(cx)).await {
        if error.kind() == io::ErrorKind::InvalidData {
            audit.note(Outcome::Failed, || {
                let actor = Actor { protocol: "tls", addr: stream.peer_addr(), user: None };
                Record::new(Category::Login, "handshake").with(error.to_string()).by(actor)
            });
        }
        return None;
    }
    match listen.protocols.as_slice() {
        // The Redis and peer servers time out idle unauthenticated connections themselves.
        [only @ (Protocol::Resp | Protocol::Peer)] => {
            Some(DetectedStream { protocol: *only, is_http2: false, stream })
        }
        _ => first_bytes(listen, stream).await,
    }
}

/// Serves a connection from another member. If the member opened the connection to forward an HTTP
/// request, returns the connection for the caller to serve.
async fn serve_peer(
    env: &Env,
    member: &NodeApiProxy,
    stream: Box<dyn Stream>,
) -> Option<Box<dyn Stream>> {
    let node = node_within(env, member, MEMBER_TIME).await?;
    match member.machine() {
        Some(machine) => Box::pin(machine.serve_peer(stream)).await,
        None => node.serve_peer(stream).await,
    }
}

/// Waits up to `time` for the node to load its data. Returns `None` if the node is still loading.
async fn node_within<'a>(env: &Env, member: &'a NodeApiProxy, time: Duration) -> Option<&'a Node> {
    if member.node().is_none() {
        timeout(env, time, member.started()).await;
    }
    member.node()
}

/// Handles a connection that exceeds the node's connection limit. Other members may use a reserve
/// of connections, and the port for health checks and metrics still responds. HTTP/2 clients are
/// disconnected, and all other clients receive an error.
async fn turn_away(
    env: Env,
    listen: Listen,
    stream: Box<dyn Stream>,
    protocol_servers: ProtocolServers,
) {
    let capacity = &protocol_servers.capacity;
    if let Some(times) = capacity.refused.due(env.clock.now()) {
        tracing::warn!(
            times,
            "connections are refused: {} are open, and the limit on open files allows no more",
            capacity.all.taken()
        );
    }
    let speaking = timeout(&env, CROWDED_TIME, first_bytes(&listen, stream));
    let Some(DetectedStream { protocol, is_http2, stream }) =
        capacity.silent.keep(speaking).await.flatten().flatten()
    else {
        return;
    };
    if protocol == Protocol::Peer {
        if let Some(_place) = capacity.members.take() {
            // The reserve of member connections is for Raft traffic, so close the connection if the
            // member opened it to forward an HTTP request.
            drop(serve_peer(&env, &protocol_servers.member, stream).await);
        }
        return;
    }
    // Close without a response, so that the gRPC client uses other nodes. The client sends calls to
    // every node that completes the HTTP/2 handshake, and does not retry a failed write.
    if is_http2 {
        return;
    }
    let told: Pin<Box<dyn Future<Output = ()>>> = if protocol_servers.is_for_probes {
        Box::pin(serve_probe(protocol_servers.clone(), stream))
    } else if protocol == Protocol::Http {
        Box::pin(quorate_http::turn_away(protocol_servers.http, stream, Refusal::Full))
    } else {
        Box::pin(quorate_resp::turn_away(protocol_servers.resp, stream))
    };
    // The client may keep the connection open after the response, so the node closes the connection
    // when too many newer connections exceed the limit.
    capacity.told.keep(timeout(&env, GOODBYE_TIME, told)).await;
}

/// Detects a connection's protocol from its first bytes. Returns `None` if the connection was
/// closed, or if the listener does not accept the protocol.
async fn first_bytes(listen: &Listen, stream: Box<dyn Stream>) -> Option<DetectedStream> {
    let only = if let [only] = listen.protocols.as_slice() { Some(*only) } else { None };
    let detected = detect(stream, only).await.ok()?;
    let protocol = detected.protocol;
    if !listen.takes(protocol) {
        tracing::debug!(?protocol, addr = listen.addr, "not a protocol of this port");
        return None;
    }
    Some(detected)
}
