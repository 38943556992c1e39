//! Creates the node's etcd API server, and mounts the etcd JSON gateway in the HTTP server.

use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use quorate_api::Api;
use quorate_env::Env;
use quorate_env::tasks::Task;
use quorate_etcd::{ClientInfo, Code, Options, Server, Status, gateway};
use quorate_http::{BodyError, MountRequest, MountedService};
use quorate_node::Config;
use tokio::sync::mpsc;

use crate::listen::ProtocolServers;

/// The capacity of the JSON gateway's request queue. HTTP connections wait while it is full.
const REQUESTS_MAX: usize = 1024;

/// Creates the etcd server, which shares the HTTP server's listeners, users and shutdown signal.
pub(crate) fn server(
    api: Rc<dyn Api>,
    env: &Env,
    node: &Config,
    http: &quorate_http::Options,
    http_port: Option<u16>,
) -> Rc<Server> {
    let options = Options {
        password: http.password.clone(),
        is_unlocked: node.unlock,
        token_keys: match node.secret.is_empty() {
            true => Vec::new(),
            false => node.secret.keys_for("quorate etcd token 1"),
        },
        consistency: node.consistency,
        txn_limits: http.txn_limits,
        http_port,
        buffers: node.buffers.clone(),
        audit: http.audit.clone(),
        shutdown: http.shutdown.clone(),
    };
    Server::new(api, env.clone(), options)
}

/// Returns the `MountedService` through which the HTTP server hands over requests for the etcd JSON
/// gateway's paths, and the receiver of these requests.
pub(crate) fn mount() -> (MountedService, mpsc::Receiver<MountRequest>) {
    let (requests, arriving) = mpsc::channel(REQUESTS_MAX);
    let mount = MountedService {
        takes: gateway::takes,
        is_open_ended: gateway::is_open_ended,
        unavailable: gateway::unavailable,
        requests,
    };
    (mount, arriving)
}

/// Returns a task that serves each request to the etcd JSON gateway in a separate task.
pub(crate) fn serve_gateway(
    env: &Env,
    mut all: mpsc::Receiver<MountRequest>,
    protocol_servers: &ProtocolServers,
) -> Task {
    let (tasks, etcd) = (Arc::clone(&env.tasks), Rc::clone(&protocol_servers.etcd));
    let throttle = Rc::clone(&protocol_servers.throttle);
    Box::pin(async move {
        while let Some(MountRequest { head, peer, body, respond }) = all.recv().await {
            let origin = ClientInfo {
                addr: peer.addr.clone(),
                certified_names: peer.certified_names.clone(),
                is_encrypted: peer.is_encrypted,
                account: peer.account.clone(),
            };
            let read = async |most| body.read(most).await.map_err(|error| refusal(error, most));
            let serving = gateway::serve(Rc::clone(&etcd), (head, origin), read, respond);
            let throttle = Rc::clone(&throttle);
            tasks.spawn(Box::pin(async move { throttle.pace(pin!(serving)).await }));
        }
    })
}

fn refusal(error: BodyError, bytes_max: usize) -> Status {
    match error {
        BodyError::TooLarge => Status::too_large(bytes_max),
        BodyError::Broken => Status::new(Code::InvalidArgument, "the request body is incomplete"),
    }
}
