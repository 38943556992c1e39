//! The interface for callers on other threads: an HTTP handler, a program that embeds the store.
//!
//! A [`Handle`] is `Send`, `Sync` and cheap to clone; requests travel as messages to the node's
//! thread, where [`serve`] executes each in a session of its own.

use std::rc::Rc;

use tokio::sync::{mpsc, oneshot};

use crate::acl::AclVersion;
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
    /// Execute a command that was checked under these rights.
    CallUnder(AclVersion, OwnedCall, oneshot::Sender<Answer>),
    /// Execute a transaction.
    Transact(Transaction, oneshot::Sender<Answer>),
    /// Report the status.
    Status(oneshot::Sender<Status>),
    /// Report the figures.
    Figures(oneshot::Sender<Figures>),
    /// Wait until the users are current.
    CatchUp(oneshot::Sender<Result<(), Error>>),
    /// Make a backup.
    BackUp(Consistency, oneshot::Sender<Result<Backup, Error>>),
    /// Make a scheduled backup.
    BackUpOnSchedule(oneshot::Sender<Result<Backup, Error>>),
    /// Report the revision of the versioned keys.
    Revision(oneshot::Sender<i64>),
    /// Watch versioned keys for somebody who has these rights.
    Watch(AclVersion, WatchRequest, oneshot::Sender<Result<Watcher, Error>>),
    /// Administer.
    Administer(AdminRequest, oneshot::Sender<Result<AdminReply, Error>>),
}

/// Requests that wait for the node's thread; beyond it callers are told [`Error::Overloaded`].
const QUEUE_MAX: usize = 16 * 1024;

/// A member, as seen from any thread.
#[derive(Clone, Debug)]
pub struct Handle {
    requests: mpsc::Sender<Request>,
}

/// The node's end of a [`Handle`].
pub type Requests = mpsc::Receiver<Request>;

/// A handle and its other end.
pub fn channel() -> (Handle, Requests) {
    let (requests, receiver) = mpsc::channel(QUEUE_MAX);
    (Handle { requests }, receiver)
}

fn refused(error: &mpsc::error::TrySendError<Request>) -> Error {
    match error {
        mpsc::error::TrySendError::Full(_) => {
            Error::Overloaded { reason: "this node's request queue is full; retry later".into() }
        }
        mpsc::error::TrySendError::Closed(_) => {
            Error::Stopped { reason: "this node has been shut down".into() }
        }
    }
}

/// The node's thread ended while a request was with it.
const LOST: Error = Error::Unknown {
    reason: std::borrow::Cow::Borrowed("the node was shut down before it answered"),
};

impl Handle {
    /// Executes a command.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn call(&self, call: OwnedCall) -> Answer {
        let (sender, receiver) = oneshot::channel();
        self.requests.try_send(Request::Call(call, sender)).map_err(|error| refused(&error))?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// Executes a command that was checked under these rights.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn call_under(&self, acl_version: AclVersion, call: OwnedCall) -> Answer {
        let (sender, receiver) = oneshot::channel();
        let request = Request::CallUnder(acl_version, call, sender);
        self.requests.try_send(request).map_err(|error| refused(&error))?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// Executes a transaction.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn transact(&self, transaction: Transaction) -> Answer {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Transact(transaction, sender);
        self.requests.try_send(request).map_err(|error| refused(&error))?;
        receiver.await.unwrap_or(Err(LOST))
    }

    /// The member's status.
    ///
    /// # Errors
    /// [`Error::Stopped`] or [`Error::Overloaded`].
    pub async fn status(&self) -> Result<Status, Error> {
        let (sender, receiver) = oneshot::channel();
        self.requests.try_send(Request::Status(sender)).map_err(|error| refused(&error))?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// The member's figures.
    ///
    /// # Errors
    /// [`Error::Stopped`] or [`Error::Overloaded`].
    pub async fn figures(&self) -> Result<Figures, Error> {
        let (sender, receiver) = oneshot::channel();
        self.requests.try_send(Request::Figures(sender)).map_err(|error| refused(&error))?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Waits until this member has every change of users that was answered before.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn catch_up(&self) -> Result<(), Error> {
        let (sender, receiver) = oneshot::channel();
        self.requests.try_send(Request::CatchUp(sender)).map_err(|error| refused(&error))?;
        receiver
            .await
            .unwrap_or(Err(Error::Stopped { reason: "this node has been shut down".into() }))
    }

    /// Makes a backup; see [`Api::back_up`].
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn back_up(&self, consistency: Consistency) -> Result<Backup, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::BackUp(consistency, sender);
        self.requests.try_send(request).map_err(|error| refused(&error))?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// A linearizable backup that does not count as made until it is verified.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn back_up_on_schedule(&self) -> Result<Backup, Error> {
        let (sender, receiver) = oneshot::channel();
        self.requests
            .try_send(Request::BackUpOnSchedule(sender))
            .map_err(|error| refused(&error))?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// The revision of the versioned keys that this member has applied.
    ///
    /// # Errors
    /// [`Error::Stopped`] or [`Error::Overloaded`].
    pub async fn revision(&self) -> Result<i64, Error> {
        let (sender, receiver) = oneshot::channel();
        self.requests.try_send(Request::Revision(sender)).map_err(|error| refused(&error))?;
        receiver.await.map_err(|_| Error::Stopped { reason: "this node has been shut down".into() })
    }

    /// Creates one watcher of versioned keys, which was checked under these rights.
    ///
    /// # Errors
    /// As for [`Api::watch`], or the text of a [`WatchRefusal`](watch::WatchRefusal).
    pub async fn watch(
        &self,
        acl_version: AclVersion,
        request: WatchRequest,
    ) -> Result<Watcher, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Watch(acl_version, request, sender);
        self.requests.try_send(request).map_err(|error| refused(&error))?;
        let gone = Error::Stopped { reason: "this node has been shut down".into() };
        receiver.await.unwrap_or(Err(gone))
    }

    /// Administers.
    ///
    /// # Errors
    /// As [`Error`] says.
    pub async fn administer(&self, request: AdminRequest) -> Result<AdminReply, Error> {
        let (sender, receiver) = oneshot::channel();
        let request = Request::Administer(request, sender);
        self.requests.try_send(request).map_err(|error| refused(&error))?;
        receiver.await.unwrap_or(Err(LOST))
    }
}

/// Serves `requests` on the node's thread until every handle is gone. `spawn` starts a task there.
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

/// Sends the session's answer. If the caller has gone, it is dropped, as for a closed connection.
async fn answer(mut session: Box<dyn Session>, sender: oneshot::Sender<Answer>) {
    let answer = std::future::poll_fn(|cx| session.poll_answer(cx)).await;
    drop(sender.send(answer));
}
