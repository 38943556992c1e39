//! Serves the lock endpoints. This node runs the locking algorithm on behalf of the client, with
//! the client's permissions.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::Request;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use bytes::Bytes;
use quorate_api::versioned::lock::{self, AcquireResult, LockClaim};
use quorate_api::versioned::watch::{WatchRequest, Watcher};
use quorate_api::versioned::{
    self, Changes, DeleteRange, Failure, KeyRange, RangeRequest, Request as _,
};
use quorate_api::{Answer, OwnedCall, limits};
use quorate_env::Env;
use quorate_env::tasks::Task;
use serde::Serialize;
use serde_json::json;

use super::shapes::{Key, StringInt};
use super::{open_ended, write, written};
use crate::binary::JsonBytes;
use crate::client::{Client, ClientExtractor};
use crate::error::{Problem, ProblemKind};
use crate::query::{self, Parameters};
use crate::{answer, body, duration, path};

const PREFIX: &str = "/v1/versioned/locks/";

#[derive(Serialize)]
struct LockStatus {
    holder: Option<Key>,
    revision: StringInt,
    waiting: i64,
}

#[derive(Clone)]
struct LockClient {
    client: Arc<Client>,
    env: Env,
}

impl versioned::Client for LockClient {
    type Watcher = Watcher;

    async fn call(&self, call: OwnedCall) -> Answer {
        self.client.execute(call).await.unwrap_or_else(|problem| match problem.into() {
            Failure::Node(error) => Err(error),
            Failure::Refused(refusal) => Ok(refusal.into()),
        })
    }

    async fn watch(&self, request: WatchRequest) -> Result<Watcher, Failure> {
        Ok(self.client.watch(request).await?)
    }

    async fn sleep(&self, duration: Duration) {
        self.env.clock.sleep(duration).await;
    }

    fn spawn(&self, task: Task) {
        self.env.tasks.spawn(task);
    }

    fn random(&self) -> u64 {
        self.env.rng.next_u64()
    }
}

fn lease(given: &Parameters) -> Result<i64, Problem> {
    given.number("lease", i64::MIN..=i64::MAX)?.ok_or_else(|| {
        Problem::bad("A lock requires ?lease=ID. Create a lease with POST /v1/versioned/leases.")
    })
}

pub(super) async fn acquire(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let name = Bytes::from(path::rest(&head.uri, PREFIX)?);
    let given = Parameters::of(&head.uri, &["lease", "wait"])?;
    let lease = lease(&given)?;
    let wait = match given.bytes("wait").map(String::from_utf8_lossy).as_deref() {
        None => None,
        Some(text) => Some(duration::from(Duration::ZERO, "wait", text)?),
    };
    // Check the permission to watch the lock's keys now. Otherwise a missing permission would
    // surface only when the lock is contended.
    client.may_execute(&Changes { range: lock::contenders(&name), ..Changes::default() })?;
    let mut held = body::read(&client, body, limits::VALUE_BYTES_MAX).await?;
    held.release_overdraft();
    let (env, _open_ended) = open_ended(&client, &head)?;
    let claim = LockClaim { name, lease, value: held.bytes.clone(), wait };
    let detail = match lock::acquire(&LockClient { client, env }, claim).await? {
        AcquireResult::Held(it) => {
            let (token, revision) = (StringInt(it.token), StringInt(it.revision));
            return Ok(written(
                &json!({"key": JsonBytes(it.key), "token": token, "revision": revision}),
            ));
        }
        AcquireResult::TimedOut => {
            "Timed out waiting for the lock, which another client holds. Retry with a longer \
             ?wait=."
        }
        AcquireResult::Lost => {
            "The request was removed from the lock's queue, because its lease expired or was \
             revoked, or its key was deleted. Retry with a valid lease, and renew the lease while \
             you wait."
        }
    };
    Err(Problem::new(ProblemKind::Locked, detail))
}

pub(super) async fn release(
    ClientExtractor(client): ClientExtractor,
    request: Request,
) -> Result<Response, Problem> {
    let (head, _) = request.into_parts();
    let given = Parameters::of(&head.uri, &["lease", "token"])?;
    let key = lock::key(&path::rest(&head.uri, PREFIX)?, lease(&given)?);
    let existed = match given.number("token", 1..=i64::MAX)? {
        Some(token) => write(&client, &head, &lock::release(&key, token)).await?.succeeded,
        None => {
            let delete = DeleteRange { range: KeyRange::key(key), prev_kv: false };
            write(&client, &head, &delete).await?.deleted > 0
        }
    };
    let detail = "No holder or waiter of the lock matches this request: the lock was already \
                  released or lost.";
    let done = existed.then(|| answer::empty(StatusCode::NO_CONTENT));
    done.ok_or_else(|| Problem::new(ProblemKind::KeyNotFound, detail))
}

pub(super) async fn describe(
    ClientExtractor(client): ClientExtractor,
    uri: Uri,
) -> Result<Response, Problem> {
    let request = lock::holder(&path::rest(&uri, PREFIX)?);
    let reply = client.versioned_reply(request.call(), query::consistency(&uri)?, None).await?;
    let shape = |reply| {
        let mut found = RangeRequest::parse(reply)?;
        let (holder, waiting) = (found.kvs.pop().map(Key::from), (found.count - 1).max(0));
        Ok(LockStatus { holder, revision: StringInt(found.revision), waiting })
    };
    answer::json_of(&client, reply, shape).await
}
