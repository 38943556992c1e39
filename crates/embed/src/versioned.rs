//! Provides access to the versioned keys: the key space that etcd clients use, which is separate
//! from the Redis keys and retains a history of revisions.
//!
//! The API supports range reads at a past revision, transactions, watches, leases, locks and leader
//! elections.
//!
//! ```
//! # quorate::blocking::run(async {
//! use quorate::versioned::{KeyRange, WatchRequest};
//!
//! let node = quorate::Builder::new("n1").in_memory().start().await?;
//! let keys = node.versioned();
//! keys.put("config/colour", "red").await?;
//!
//! // List the keys, and then watch for all later changes.
//! let list = keys.list("config/").await?;
//! let request = WatchRequest::new(KeyRange::prefix("config/")).starting_at(list.revision + 1);
//! let mut watch = keys.watch(request).await?;
//! keys.put("config/colour", "blue").await?;
//! assert_eq!(watch.next().await?.events[0].kv.value, "blue");
//! # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
//! ```

mod lease;
pub(crate) mod local;
mod lock;
mod watch;

use std::time::Duration;

use bytes::Bytes;
use quorate_api::versioned::Failure;
pub use quorate_api::versioned::election::Observed;
pub use quorate_api::versioned::watch::WatchRequest;
pub use quorate_api::versioned::{
    Compact, Compare, CompareOp, CompareTarget, DeleteRange, DeleteRangeResponse, Event, EventKind,
    Header, KeyRange, KeyValue, LeaseGrant, LeaseKeepAlive, LeaseList, LeaseListResponse,
    LeaseResponse, LeaseRevoke, LeaseTimeToLive, LeaseTimeToLiveResponse, Op, OpResponse, Put,
    PutResponse, RangeRequest, RangeResponse, Refusal, Request, SortOrder, SortTarget, Txn,
    TxnResponse,
};
use quorate_api::{ErrorCode, Reply, ReplyError};

pub use self::lease::Lease;
use self::local::InProcessClient;
pub use self::lock::{Lock, Observer};
pub use self::watch::{Batch, Watch};
use crate::requests;
use crate::{Error, Node, Store};

/// A handle for the versioned (etcd) key space. The handle is cheap to clone and works on any
/// thread.
///
/// The handle inherits the options and guarantees of the [`Store`] that created it, including
/// exactly-once writes. If a request is rejected, [`Error::refusal`] returns the reason.
#[derive(Clone, Debug)]
pub struct Versioned {
    store: Store,
}

impl Store {
    /// Returns a handle for the versioned (etcd) key space that inherits this handle's options. The
    /// database option is ignored, because versioned keys do not belong to a logical database.
    pub fn versioned(&self) -> Versioned {
        Versioned { store: self.database(0) }
    }
}

impl Node {
    /// Returns a handle for the versioned (etcd) key space, with default options.
    pub fn versioned(&self) -> Versioned {
        self.store().versioned()
    }
}

fn owned(bytes: impl AsRef<[u8]>) -> Bytes {
    Bytes::copy_from_slice(bytes.as_ref())
}

impl Versioned {
    /// Executes a request, such as a [`RangeRequest`], [`Put`], [`Txn`] or [`Compact`], and returns
    /// the corresponding response.
    ///
    /// ```
    /// # quorate::blocking::run(async {
    /// # let node = quorate::Builder::new("n1").in_memory().start().await?;
    /// # let keys = node.versioned();
    /// use quorate::versioned::{Compare, CompareOp, CompareTarget, KeyRange, Op, Put, Txn};
    ///
    /// let (range, target) = (KeyRange::key("owner"), CompareTarget::Version(0));
    /// let create = Txn {
    ///     compare: vec![Compare { range, target, op: CompareOp::Equal }],
    ///     success: vec![Op::Put(Put::new("owner", "ann"))],
    ///     failure: Vec::new(),
    /// };
    /// assert!(keys.execute(&create).await?.succeeded);
    /// assert!(!keys.execute(&create).await?.succeeded);
    /// # Ok::<(), Box<dyn std::error::Error>>(()) }).unwrap();
    /// ```
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn execute<R: Request>(&self, request: &R) -> Result<R::Response, Error> {
        Ok(R::parse(self.store.send(request.call()).await?)?)
    }

    /// Returns the value and revisions of `key`, or `None` if the key does not exist.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        Ok(self.execute(&RangeRequest::new(KeyRange::key(owned(key)))).await?.kvs.pop())
    }

    /// Returns all keys that start with `prefix`, in byte order, and the revision at which they
    /// were read. To paginate, pass a [`RangeRequest`] to [`Versioned::execute`].
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn list(&self, prefix: impl AsRef<[u8]>) -> Result<RangeResponse, Error> {
        self.execute(&RangeRequest::new(KeyRange::prefix(owned(prefix)))).await
    }

    /// Sets `key` to `value`, without a lease. Returns the revision of the write.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Result<i64, Error> {
        Ok(self.execute(&Put::new(owned(key), owned(value))).await?.revision)
    }

    /// Deletes `key`. Returns true if the key existed.
    ///
    /// # Errors
    /// See [`Error`] for the possible failures.
    pub async fn delete(&self, key: impl AsRef<[u8]>) -> Result<bool, Error> {
        let request = DeleteRange { range: KeyRange::key(owned(key)), prev_kv: false };
        Ok(self.execute(&request).await?.deleted > 0)
    }

    /// Runs `work` on the node's thread, and cancels it if the caller drops the returned future.
    async fn on_node<T: Send + 'static, F: Future<Output = Result<T, Error>> + 'static>(
        &self,
        work: impl FnOnce(InProcessClient, Duration) -> F + Send + 'static,
    ) -> Result<T, Error> {
        let timeout = self.store.request_timeout();
        let request = |mut answer| {
            requests::StoreRequest::Run(Box::new(move |local| {
                Box::pin(async move {
                    let result =
                        requests::unless_cancelled(&mut answer, work(local, timeout)).await;
                    drop(result.map(|result| answer.send(result)));
                })
            }))
        };
        self.store.ask(request).await?
    }
}

impl Error {
    /// Returns the reason why a request on versioned keys was rejected, or `None` if this error is
    /// not an [`Error::Rejected`].
    pub fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Rejected(error) => Some(error.clone().into()),
            _ => None,
        }
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let message = refusal.to_string().into();
        match Reply::from(refusal) {
            Reply::Error(error) => Self::Rejected(error),
            _ => Self::Rejected(ReplyError { code: ErrorCode::Err, message }),
        }
    }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Node(error) => error.into(),
            Failure::Refused(refusal) => refusal.into(),
        }
    }
}
