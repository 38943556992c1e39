//! Reads request bodies. A body is not read until the node's buffer pool has memory for it, so TCP
//! slows the client down.

use std::sync::Arc;

use axum::body::{Body, HttpBody};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt;
use quorate_api::buffers::{Account, Charge, reservation};
use quorate_api::limits::{COMMAND_BYTES_MAX, UNREAD_BYTES_FREE};
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::client::Client;
use crate::error::{Problem, ProblemKind};

/// A lock for request bodies that are piped into the Redis front-end. Only one such body at a time
/// may wait for memory or exceed the buffer pool's limit.
pub(crate) type OverdraftLock = Arc<Mutex<()>>;

/// A request body, which is charged to its connection until it is dropped.
#[derive(Debug)]
pub(crate) struct ChargedBody {
    /// The contents of the body.
    pub(crate) bytes: Bytes,
    charge: Charge,
    overdraft_lock: Option<OwnedMutexGuard<()>>,
}

impl ChargedBody {
    /// Lets another request exceed the buffer pool's limit, which only one request at a time may
    /// do, while this body stays charged. A handler must call this before it waits for other
    /// clients.
    pub(crate) fn release_overdraft(&mut self) {
        if self.charge.is_overdrawn() {
            self.charge = self.charge.account().charge(self.charge.bytes());
        }
    }

    async fn grow(&mut self, bytes: usize, overdraft_lock: Option<&OverdraftLock>) {
        if bytes <= self.charge.bytes() {
            return;
        }
        let pool = self.charge.account().pool();
        match overdraft_lock.filter(|_| self.overdraft_lock.is_none()) {
            None => self.charge.grow(bytes).await,
            // A body that clearly fits must not wait for a slow client that holds the lock.
            Some(_) if bytes <= UNREAD_BYTES_FREE || pool.used() + bytes <= pool.limit() / 2 => {
                self.charge.set(bytes);
            }
            Some(turn) => {
                let turn = Arc::clone(turn).lock_owned().await;
                self.charge.grow(bytes).await;
                self.overdraft_lock = self.charge.is_overdrawn().then_some(turn);
            }
        }
    }
}

/// Waits for memory and reads `body`, which may have at most `bytes_max` bytes.
///
/// # Errors
/// The body is too large, or the client disconnected.
pub(crate) async fn read(
    client: &Client,
    body: Body,
    bytes_max: usize,
) -> Result<ChargedBody, Problem> {
    read_charged(client.account(), body, bytes_max, None).await
}

/// Like [`read`], for commands that are piped into the Redis front-end. That front-end may need the
/// pool's overdraft (the permission for one request to exceed the limit) to receive the commands,
/// so the body holds the [`OverdraftLock`] instead.
pub(crate) async fn read_for_pipe(client: &Client, body: Body) -> Result<ChargedBody, Problem> {
    let turn = Some(&client.overdraft_lock);
    let mut held = read_charged(client.account(), body, COMMAND_BYTES_MAX, turn).await?;
    held.release_overdraft();
    Ok(held)
}

/// Like [`read`], but charges `account`.
pub(crate) async fn read_charged(
    account: &Account,
    mut body: Body,
    bytes_max: usize,
    overdraft_lock: Option<&OverdraftLock>,
) -> Result<ChargedBody, Problem> {
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > bytes_max {
        return Err(too_large(bytes_max));
    }
    let mut held =
        ChargedBody { bytes: Bytes::new(), charge: account.charge(0), overdraft_lock: None };
    held.grow(reservation(announced, 0), overdraft_lock).await;
    let mut pieces = BodyChunks::None;
    let mut length = 0_usize;
    while let Some(frame) = body.frame().await {
        let frame = frame
            .map_err(|_| Problem::bad("The request body is incomplete. Send the request again."))?;
        let Ok(data) = frame.into_data() else { continue };
        length = length.saturating_add(data.len());
        if length > bytes_max {
            return Err(too_large(bytes_max));
        }
        held.grow(reservation(announced, length).max(length), overdraft_lock).await;
        pieces = pieces.with(data);
    }
    Ok(ChargedBody { bytes: pieces.join(), ..held })
}

fn too_large(bytes_max: usize) -> Problem {
    let detail = format!(
        "The request body exceeds the limit of {bytes_max} bytes. Split the data across several \
         keys or requests."
    );
    Problem::new(ProblemKind::TooLarge, detail)
}

/// The parts of a body. A body in one part is not copied.
enum BodyChunks {
    None,
    One(Bytes),
    Many(BytesMut),
}

impl BodyChunks {
    fn with(self, data: Bytes) -> Self {
        match self {
            Self::None => Self::One(data),
            Self::One(first) => {
                let mut many = BytesMut::from(first);
                many.extend_from_slice(&data);
                Self::Many(many)
            }
            Self::Many(mut many) => {
                many.extend_from_slice(&data);
                Self::Many(many)
            }
        }
    }

    fn join(self) -> Bytes {
        match self {
            Self::None => Bytes::new(),
            Self::One(bytes) => bytes,
            Self::Many(bytes) => bytes.freeze(),
        }
    }
}
