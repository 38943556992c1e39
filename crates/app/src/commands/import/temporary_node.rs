//! Runs a private node in this process, as the destination of an import or of a check.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::thread::JoinHandle;

use quorate::{End, Listen, Server, ServerConfig};
use quorate_api::Status;
use quorate_api::audit::Audit;
use quorate_client::Login;
use quorate_client::redis::connection::Endpoint;
use quorate_env::mux::Protocol;
use tokio::sync::oneshot;

use crate::serve::advice;

use crate::settings::secret;

/// A node on its own thread.
pub(crate) struct TemporaryNode {
    /// The network and the login for the node.
    pub(crate) cluster: Endpoint,
    pub(crate) addrs: Vec<String>,
    dir: PathBuf,
    shut_down: oneshot::Sender<()>,
    thread: JoinHandle<Result<Status, String>>,
}

impl TemporaryNode {
    /// Starts a node with `config` and with its data in `dir`. A random password makes its port
    /// private. A Unix socket would not work with long paths, or on some shared volumes.
    pub(crate) fn start(mut config: ServerConfig, dir: &Path) -> Result<Self, String> {
        let password = secret::random();
        config.password = Some(password.clone());
        config.listeners = vec![Listen::only("127.0.0.1:0", [Protocol::Resp])];
        config.connections_max = quorate_api::limits::CONNECTIONS_MAX;
        let node = &mut config.node;
        dir.clone_into(&mut node.data_dir);
        node.unix_socket = None;
        node.metrics_addr = None;
        node.backups = None;
        let (listening, addresses) = mpsc::channel();
        let (shut_down, shutdown) = oneshot::channel();
        let serve = move || quorate_env::real::run(serve(config, listening, shutdown));
        let thread = std::thread::Builder::new().name("import-node".to_owned());
        let thread = thread.spawn(move || serve().map_err(|error| error.to_string())?);
        let thread = thread.map_err(|error| format!("can't start a thread: {error}"))?;
        let login = Some(Login { user: "default".to_owned(), password });
        let net = quorate::env::real::env().net;
        let cluster = Endpoint { addr: String::new(), net, login, flags: "--" };
        let mut node = Self { cluster, addrs: Vec::new(), dir: dir.to_owned(), shut_down, thread };
        match addresses.recv() {
            Ok(addrs) => node.addrs = addrs,
            Err(error) => return node.discard().and(Err(error.to_string())),
        }
        Ok(node)
    }

    /// Returns true if the node has failed.
    pub(crate) fn has_ended(&self) -> bool {
        self.thread.is_finished()
    }

    /// Stops the node, and returns its last status, or the reason why it has failed.
    pub(crate) fn stop(self) -> Result<Status, String> {
        drop(self.shut_down);
        self.thread.join().map_err(|_| "the node has panicked")?
    }

    /// Like [`TemporaryNode::stop`], and deletes the node's data.
    pub(crate) fn discard(self) -> Result<Status, String> {
        let dir = self.dir.clone();
        let (stopped, removed) = (self.stop(), fs::remove_dir_all(&dir));
        let status = stopped?;
        removed.map_err(|error| format!("can't remove {}: {error}", dir.display()))?;
        Ok(status)
    }
}

async fn serve(
    config: ServerConfig,
    listening: mpsc::Sender<Vec<String>>,
    shutdown: oneshot::Receiver<()>,
) -> Result<Status, String> {
    let server =
        Server::start_in_binary(&quorate::env::real::env(), config, Audit::default()).await;
    let server = server.map_err(|error| advice::text(&error))?;
    drop(listening.send(server.addrs().to_vec()));
    let mut status = Status::default();
    let asked = async {
        shutdown.await.unwrap_or_default();
        status = server.api().status();
    };
    match server.run(asked).await {
        End::ShutDown => Ok(status),
        End::Stopped(why) => Err(why),
    }
}
