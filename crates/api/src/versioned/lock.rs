//! Implements distributed locks with etcd's algorithm (`docs/design/etcd.md`).
//!
//! Each contender writes the key `name/lease` and attaches it to its lease. The contender whose key
//! has the lowest create revision holds the lock, and every other contender waits until the
//! preceding key is deleted. These locks therefore interoperate with `etcdctl lock` and etcd's
//! client libraries.

use std::future::{pending, poll_fn};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::oneshot;

use super::client::{RetryTimeout, RetryingClient, first};
use super::watch::{WatchNotification, WatchRequest};
use super::{
    Client, Compare, CompareOp, CompareTarget, DeleteRange, Failure, KeyRange, KeyValue, Op,
    OpResponse, Put, RangeRequest, Refusal, SortOrder, SortTarget, Txn, TxnResponse, WatchReceiver,
};
use crate::Error;

/// A request for a lock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LockClaim {
    /// The name of the lock.
    pub name: Bytes,
    /// The lease whose expiry or revocation cancels the claim. A second claim with the same lease
    /// takes over the first claim's position in the queue, so a client can retry on any node.
    pub lease: i64,
    /// The value to store in the contender's key.
    pub value: Bytes,
    /// How long to wait for the lock, or `None` to wait indefinitely.
    pub wait: Option<Duration>,
}

/// A lock that was acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldLock {
    /// The holder's key.
    pub key: Bytes,
    /// The fencing token: the key's create revision. Each later holder has a higher one.
    pub token: i64,
    /// The revision at which the lock was seen to be held.
    pub revision: i64,
}

/// The result of an attempt to acquire a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AcquireResult {
    /// The lock was acquired.
    Held(HeldLock),
    /// The wait timed out while another contender was still ahead in the queue.
    TimedOut,
    /// The contender's key was deleted during the wait, either explicitly or because its lease
    /// ended.
    Lost,
}

/// The keys of all contenders for the lock `name`.
pub fn contenders(name: &[u8]) -> KeyRange {
    KeyRange::prefix([name, b"/"].concat())
}

/// The key of the contender with `lease`, as etcd's clients write it.
pub fn key(name: &[u8], lease: i64) -> Bytes {
    let sign = if lease < 0 { "-" } else { "" };
    [name, format!("/{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat().into()
}

/// Builds a request that reads the key of the holder of the lock `name`. The response's `count` is
/// the number of contenders.
pub fn holder(name: &[u8]) -> RangeRequest {
    RangeRequest {
        limit: 1,
        sort_order: SortOrder::Ascend,
        sort_target: SortTarget::Create,
        ..RangeRequest::new(contenders(name))
    }
}

/// Builds the condition that the create revision of `key` still equals the fencing `token`.
pub fn is_held(key: &Bytes, token: i64) -> Compare {
    equals(key, CompareTarget::Create(token))
}

/// Builds a transaction that releases a lock. The transaction succeeds if the lock is still held,
/// and never deletes the key of a later claim.
pub fn release(key: &Bytes, token: i64) -> Txn {
    Txn { compare: vec![is_held(key, token)], success: vec![delete(key)], failure: Vec::new() }
}

/// Spawns a task that acquires a lock. The task deletes the contender's key if the
/// [`AcquireFuture`] is dropped before completing, or if the result is not [`AcquireResult::Held`].
pub fn acquire<C: Client>(client: &C, claim: LockClaim) -> AcquireFuture {
    acquire_with(client, claim, None)
}

/// Acquires a lock like [`acquire`], and retries each failed request until `timeout`, if any.
pub fn acquire_with<C: Client>(
    client: &C,
    claim: LockClaim,
    timeout: Option<RetryTimeout>,
) -> AcquireFuture {
    let (sender, receiver) = oneshot::channel();
    let requester = RetryingClient { client: client.clone(), timeout };
    client.spawn(Box::pin(contend(requester, claim, sender)));
    AcquireFuture(receiver)
}

/// The result of an acquisition, and the channel on which the waiter confirms receiving it.
type LockHandoff = (Result<AcquireResult, Failure>, oneshot::Sender<()>);

/// The future returned by [`acquire`]. It can be awaited on any thread.
#[derive(Debug)]
#[must_use = "dropping it gives the claim up"]
pub struct AcquireFuture(oneshot::Receiver<LockHandoff>);

impl Future for AcquireFuture {
    type Output = Result<AcquireResult, Failure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Ok((result, receipt)) = ready!(Pin::new(&mut self.0).poll(cx)) else {
            return Poll::Ready(Err(
                Error::unknown("the node was shut down before it answered").into()
            ));
        };
        // Confirm that the result has arrived. Otherwise the acquiring task would assume that the
        // caller has left, and release the lock.
        receipt.send(()).unwrap_or_default();
        Poll::Ready(result)
    }
}

async fn contend<C: Client>(
    requester: RetryingClient<C>,
    claim: LockClaim,
    mut asker: oneshot::Sender<LockHandoff>,
) {
    let (receipt, received) = oneshot::channel();
    // Order matters: always wait for this write to finish, even if the caller leaves. Otherwise the
    // write could be applied after the request that deletes the key.
    let (entry, is_first) = match QueueEntry::write(&requester, &claim).await {
        Ok(taken) => taken,
        Err(failure) => return drop(asker.send((Err(failure), receipt))),
    };
    let result = if is_first {
        Some(Ok(entry.held_at(entry.written)))
    } else {
        let time_is_over = async {
            match claim.wait {
                Some(wait) => requester.client.sleep(wait).await,
                None => pending().await,
            }
            Ok(AcquireResult::TimedOut)
        };
        let waiting = first(entry.wait(&requester), time_is_over);
        let gone = async {
            asker.closed().await;
            None
        };
        first(async { Some(waiting.await) }, gone).await
    };
    let withdrawal = entry.withdrawal();
    let result = match result {
        // Delete the key before replying, because the reply tells the caller that it has no claim.
        Some(Ok(AcquireResult::TimedOut)) => {
            Some(requester.run(&withdrawal).await.map(|done| match done.responses.first() {
                // The key became the oldest in the queue just before the deletion, so the
                // transaction has kept the key and the lock is held.
                Some(OpResponse::Txn(it)) if it.succeeded => entry.held_at(done.revision),
                _ => AcquireResult::TimedOut,
            }))
        }
        result => result,
    };
    match result {
        Some(Ok(end @ (AcquireResult::Lost | AcquireResult::TimedOut))) => {
            return drop(asker.send((Ok(end), receipt)));
        }
        Some(result) => {
            let is_held = result.is_ok();
            if asker.send((result, receipt)).is_ok() && is_held && received.await.is_ok() {
                return;
            }
        }
        None => {}
    }
    // The caller has left, so a failure cannot be reported.
    drop(requester.withdraw(&withdrawal).await);
}

/// A claim's key in the queue of a lock's contenders.
struct QueueEntry {
    name: Bytes,
    key: Bytes,
    /// The key's create revision.
    token: i64,
    /// The revision at which this claim wrote the key. It is above the token if the key already
    /// existed.
    written: i64,
}

impl QueueEntry {
    /// Writes the contender's key. Also returns whether that key is the oldest in the queue.
    async fn write(
        requester: &RetryingClient<impl Client>,
        claim: &LockClaim,
    ) -> Result<(Self, bool), Failure> {
        if claim.lease == 0 {
            return Err(Refusal::LeaseNotFound.into());
        }
        let key = key(&claim.name, claim.lease);
        let put = Put { lease: claim.lease, ..Put::new(key.clone(), claim.value.clone()) };
        let own = RangeRequest { keys_only: true, ..RangeRequest::new(KeyRange::key(key.clone())) };
        let oldest = RangeRequest { keys_only: true, ..holder(&claim.name) };
        let success = vec![Op::Put(put), Op::Range(own), Op::Range(oldest)];
        let mut response = requester.run(&Txn { success, ..Txn::default() }).await?;
        let (Some(oldest), Some(own)) = (last_key(&mut response)?, last_key(&mut response)?) else {
            return Err(Refusal::UnexpectedReply.into());
        };
        let is_first = oldest.key == key;
        let (token, written) = (own.create_revision, own.mod_revision);
        Ok((Self { name: claim.name.clone(), key, token, written }, is_first))
    }

    fn held_at(&self, revision: i64) -> AcquireResult {
        AcquireResult::Held(HeldLock { key: self.key.clone(), token: self.token, revision })
    }

    /// Waits until no older key is left. The same read checks that this claim's key still exists.
    async fn wait(
        &self,
        requester: &RetryingClient<impl Client>,
    ) -> Result<AcquireResult, Failure> {
        let before = RangeRequest {
            keys_only: true,
            sort_order: SortOrder::Descend,
            max_create_revision: self.token - 1,
            ..holder(&self.name)
        };
        let compare = vec![is_held(&self.key, self.token)];
        let look = Txn { compare, success: vec![Op::Range(before)], failure: Vec::new() };
        let client = &requester.client;
        loop {
            let mut seen = requester.run(&look).await?;
            if !seen.succeeded {
                return Ok(AcquireResult::Lost);
            }
            let Some(before) = last_key(&mut seen)? else { return Ok(self.held_at(seen.revision)) };
            let own = deletion(client, self.key.clone(), seen.revision);
            first(deletion(client, before.key, seen.revision), own).await?;
        }
    }

    /// Builds a transaction that deletes this claim's key, unless another claim with the same lease
    /// may rely on the key: a later claim that has written the key again, or an earlier claim that
    /// may have been told that it holds the lock.
    fn withdrawal(&self) -> Txn {
        let mut withdraw = delete(&self.key);
        if self.written != self.token {
            let (range, target) = (contenders(&self.name), CompareTarget::Create(self.token - 1));
            let is_first = vec![Compare { range, target, op: CompareOp::Greater }];
            withdraw =
                Op::Txn(Txn { compare: is_first, success: Vec::new(), failure: vec![withdraw] });
        }
        let compare = vec![equals(&self.key, CompareTarget::Mod(self.written))];
        Txn { compare, success: vec![withdraw], failure: Vec::new() }
    }
}

/// Waits until `key` is deleted after `revision`, or until the watcher can no longer detect the
/// deletion.
async fn deletion(client: &impl Client, key: Bytes, revision: i64) -> Result<(), Failure> {
    let request = WatchRequest::new(KeyRange::key(key)).starting_at(revision + 1);
    let mut watcher = client.watch(WatchRequest { no_put: true, ..request }).await?;
    loop {
        match poll_fn(|cx| watcher.poll_notice(cx)).await {
            WatchNotification::Created { .. } | WatchNotification::Progress { .. } => {}
            // The caller reads the queue again. If the node has no Raft leader, that read fails,
            // and the client can try another node.
            WatchNotification::Events { .. }
            | WatchNotification::Compacted { .. }
            | WatchNotification::NoLeader => return Ok(()),
            WatchNotification::Cancelled { reason, .. } => {
                return Err(Error::not_applied(reason).into());
            }
            WatchNotification::Ended(error) => return Err(error.into()),
        }
    }
}

/// Removes the last response, which must be a range response, and returns its key.
fn last_key(response: &mut TxnResponse) -> Result<Option<KeyValue>, Refusal> {
    match response.responses.pop() {
        Some(OpResponse::Range(mut range)) => Ok(range.kvs.pop()),
        _ => Err(Refusal::UnexpectedReply),
    }
}

fn equals(key: &Bytes, target: CompareTarget) -> Compare {
    Compare { range: KeyRange::key(key.clone()), target, op: CompareOp::Equal }
}

fn delete(key: &Bytes) -> Op {
    Op::DeleteRange(DeleteRange { range: KeyRange::key(key.clone()), prev_kv: false })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lock_keys_match_those_of_etcd_clients() {
        assert_eq!(key(b"jobs", 0x694d_7e1f_0a2b), "jobs/694d7e1f0a2b");
        assert_eq!(key(b"jobs", -255), "jobs/-ff");
        assert!(contenders(b"jobs").contains(&key(b"jobs", i64::MIN)));
        assert!(!contenders(b"job").contains(&key(b"jobs", 1)));
    }
}
