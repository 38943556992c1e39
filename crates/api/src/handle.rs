//! Provides access to a node from other threads, such as an HTTP handler or a program that embeds
//! the store.
//!
//! A [`Handle`] is `Send`, `Sync` and cheap to clone. It sends requests over a channel to the
//! node's thread, where [`serve`] executes each command in a separate session.

use std::rc::Rc;

use tokio::sync::{mpsc, oneshot};

use crate::acl::AclVersion;
use crate::api::reply_or_withdraw;
use crate::versioned::first;
use crate::versioned::watch::{self, WatchRequest, Watcher};
use crate::{
    AdminReply, AdminRequest, Answer, Api, Backup, Consistency, Error, Figures, OwnedCall, Session,
    Status, Transaction,
};

/// A message to the node's thread.
#[derive(Debug)]
pub enum Request {
    /// Execute a command.
    Call(OwnedCall, oneshot::Sender<Answer>),
    /// Execute a command that was authorized under the given ACL version.
    CallUnder(AclVersion, OwnedCall, oneshot::Sender<Answer>),
    /// Execute a transaction.
    Transact(Transaction, oneshot::Sender<Answer>),
    /// Return the member's status.
    Status(oneshot::Sender<Status>),
    /// Return the member's metrics.
    Figures(oneshot::Sender<Figures>),
    /// Wait until the member has applied all acknowledged changes to ACL users.
    CatchUp(oneshot::Sender<Result<(), Error>>),
    /// Make a backup.
    BackUp(Consistency, oneshot::Sender<Result<Backup, Error>>),
    /// Make a scheduled backup.
    BackUpOnSchedule(oneshot::Sender<Result<Backup, Error>>),
    /// Report the revision of the versioned keys.
    Revision(oneshot::Sender<i64>),
    /// Create a watcher of versioned keys that was authorized under the given ACL version.
    Watch(AclVersion, WatchRequest, oneshot::Sender<Result<Watcher, Error>>),
    /// Execute an administrative request.
    Administer(AdminRequest, oneshot::Sender<Result<AdminReply, Error>>),
}

/// The maximum number of requests that wait for the node's thread. Further callers wait too.
const QUEUE_MAX: usize = 16 * 1024;

/// A thread-safe handle for sending requests to a member.
#[derive(Clone, Debug)]
pub struct Handle {
    requests: mpsc::Sender<Request>,
}

/// The receiver from which the node reads the requests of a [`Handle`].
pub type Requests = mpsc::Receiver<Request>;

/// Creates a handle and the receiver for its requests.
pub fn channel() -> (Handle, Requests) {
    let (requests, receiver) = mpsc::channel(QUEUE_MAX);
    (Handle { requests }, receiver)
}

/// The error for a request that was in progress when the node's thread ended.
const LOST: Error = Error::Unknown {
    reason: std::borrow::Cow::Borrowed("the node was shut down before it answered"),
};

impl Handle {
    async fn send(&self, request: Request) -> Result<(), Error> {
        let sent = self.requests.send(request).await;
        sent.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Executes a command.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn call(&self, call: OwnedCall) -> Answer {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::Call(call, sender)).await?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// Executes a command that was authorized under `acl_version`.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn call_under(&self, acl_version: AclVersion, call: OwnedCall) -> Answer {
        let (sender, receiver) = oneshot::channel();
        let request = Request::CallUnder(acl_version, call, sender);
        self.send(request).await?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// Executes a transaction.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn transact(&self, transaction: Transaction) -> Answer {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Transact(transaction, sender);
        self.send(request).await?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// The member's status.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn status(&self) -> Result<Status, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::Status(sender)).await?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Returns the member's metrics.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn figures(&self) -> Result<Figures, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::Figures(sender)).await?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Waits until this member has applied all previously acknowledged changes to ACL users.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn catch_up(&self) -> Result<(), Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::CatchUp(sender)).await?;
        receiver
            .await
            .unwrap_or(Err(Error::Stopped { reason: "this node has been shut down".into() }))
    }

    /// Starts a backup. See [`Api::back_up`].
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn back_up(&self, consistency: Consistency) -> Result<Backup, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::BackUp(consistency, sender);
        self.send(request).await?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// Starts a linearizable backup for the scheduler. The backup is not counted as successful
    /// until it has been verified.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn back_up_on_schedule(&self) -> Result<Backup, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::BackUpOnSchedule(sender)).await?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// The revision of the versioned keys that this member has applied.
    ///
    /// # Errors
    /// [`Error::Stopped`].
    pub async fn revision(&self) -> Result<i64, Error> {
        let (sender, receiver) = oneshot::channel();
        self.send(Request::Revision(sender)).await?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Creates a watcher of versioned keys for a request that was authorized under `acl_version`.
    ///
    /// # Errors
    /// Fails like [`Api::watch`], or with the message of a [`WatchRefusal`](watch::WatchRefusal).
    pub async fn watch(
        &self,
        acl_version: AclVersion,
        request: WatchRequest,
    ) -> Result<Watcher, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Watch(acl_version, request, sender);
        self.send(request).await?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// Executes an administrative request.
    ///
    /// # Errors
    /// The node could not complete the request. The [`Error`] variant indicates whether a retry is
    /// safe.
    pub async fn administer(&self, request: AdminRequest) -> Result<AdminReply, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Administer(request, sender);
        self.send(request).await?;
        receiver.await.unwrap_or(Err(LOST))
    }
}

/// Serves `requests` on the node's thread until all handles have been dropped. `spawn` must start a
/// task on that thread.
pub async fn serve<S>(api: Rc<dyn Api>, mut requests: Requests, spawn: S)
where
    S: Fn(std::pin::Pin<Box<dyn Future<Output = ()>>>),
{
    while let Some(request) = requests.recv().await {
        match request {
            Request::Call(call, sender) => {
                let mut session = api.open();
                session.submit(call.as_call());
                spawn(Box::pin(answer(session, sender)));
            }
            Request::CallUnder(acl_version, call, sender) => {
                let mut session = api.open();
                session.act_under(acl_version);
                session.submit(call.as_call());
                spawn(Box::pin(answer(session, sender)));
            }
            Request::Transact(transaction, sender) => {
                let mut session = api.open();
                session.transact(transaction);
                spawn(Box::pin(answer(session, sender)));
            }
            Request::Status(sender) => drop(sender.send(api.status())),
            Request::Figures(sender) => drop(sender.send(api.figures())),
            Request::CatchUp(sender) => {
                let catching_up = api.catch_up();
                spawn(Box::pin(async move { drop(sender.send(catching_up.await)) }));
            }
            Request::BackUp(consistency, sender) => {
                let backing = api.back_up(consistency);
                spawn(Box::pin(async move { drop(sender.send(backing.await)) }));
            }
            Request::BackUpOnSchedule(sender) => {
                let backing = api.back_up_on_schedule();
                spawn(Box::pin(async move { drop(sender.send(backing.await)) }));
            }
            Request::Revision(sender) => drop(sender.send(api.revision())),
            Request::Watch(acl_version, request, sender) => {
                spawn(Box::pin(watch::serve(api.watch(acl_version), request, sender)));
            }
            Request::Administer(request, sender) => {
                let administering = api.administer(request);
                spawn(Box::pin(async move { drop(sender.send(administering.await)) }));
            }
        }
    }
}

/// Sends the session's reply. If the caller leaves first, a command that has not started is
/// cancelled, as for a closed connection.
async fn answer(mut session: Box<dyn Session>, mut sender: oneshot::Sender<Answer>) {
    let reply = async { Some(reply_or_withdraw(&mut *session).await) };
    let departure = async {
        sender.closed().await;
        None
    };
    if let Some(answer) = first(reply, departure).await {
        drop(sender.send(answer));
    }
}
