//! Makes blocking calls to etcd's API, and reconnects after a failure.

use std::future::pending;
use std::time::Duration;

use quorate::Bytes;
use quorate_api::versioned::{KeyRange, KeyValue, first};
use quorate_client::advice;
use quorate_client::cause::ConnectionFailure;
use quorate_client::halt::{Outcome, StepError};
use quorate_client::redis::connection::{Endpoint, SILENCE_MAX};
use quorate_client::shown;
use quorate_env::real::Executor;
use quorate_env::tasks::Task;
use quorate_etcd::messages::{
    Empty, LeaseLeasesResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Message,
    RangeRequest, RangeResponse,
};
use quorate_etcd::{Client, Code, Method, Status};

/// The number of attempts per call, and the pause between attempts.
const ATTEMPTS: u32 = 3;
const PAUSE: Duration = Duration::from_secs(1);

pub(super) struct Source<'a> {
    endpoint: &'a Endpoint,
    /// The client, and the task that drives its connection.
    connection: Option<(Client, Task)>,
    /// Declared last, so that the connection is dropped before the executor.
    executor: Executor,
}

fn all_from(key: Bytes) -> RangeRequest {
    RangeRequest { key, range_end: KeyRange::all().range_end, ..RangeRequest::default() }
}

impl<'a> Source<'a> {
    pub(super) fn new(endpoint: &'a Endpoint) -> Outcome<Self> {
        let executor = Executor::new().map_err(|error| StepError::Failed(error.to_string()))?;
        Ok(Self { endpoint, connection: None, executor })
    }

    /// Returns etcd's current revision, and the number of keys at that revision.
    pub(super) fn count(&mut self) -> Outcome<(i64, i64)> {
        let request = RangeRequest { count_only: true, ..all_from(KeyRange::all().key) };
        let found: RangeResponse = self.call(Method::Range, &request)?;
        Ok((found.header.unwrap_or_default().revision, found.count))
    }

    /// Returns up to `limit` keys starting at `from`, and whether more keys follow.
    pub(super) fn page(
        &mut self,
        from: Bytes,
        limit: usize,
        revision: i64,
    ) -> Outcome<(Vec<KeyValue>, bool)> {
        let limit = i64::try_from(limit).unwrap_or(i64::MAX);
        let found: RangeResponse =
            self.call(Method::Range, &RangeRequest { limit, revision, ..all_from(from) })?;
        let kvs = found.kvs.into_iter().map(|kv| KeyValue {
            key: kv.key,
            value: kv.value,
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
        });
        Ok((kvs.collect(), found.more))
    }

    pub(super) fn leases(&mut self) -> Outcome<Vec<i64>> {
        let found: LeaseLeasesResponse = self.call(Method::LeaseLeases, &Empty {})?;
        Ok(found.leases.into_iter().map(|lease| lease.id).collect())
    }

    /// Returns the granted TTL of a lease in seconds, or 0 if the lease no longer exists.
    pub(super) fn granted_ttl(&mut self, id: i64) -> Outcome<i64> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        Ok(self.call::<LeaseTimeToLiveResponse>(Method::LeaseTimeToLive, &request)?.granted_ttl)
    }

    fn call<R: Message>(&mut self, method: Method, request: &impl Message) -> Outcome<R> {
        self.ask(method, request).map_err(|status| self.failure(&status))
    }

    /// Makes an idempotent call, and retries it after a transient failure.
    pub(super) fn ask<R: Message>(
        &mut self,
        method: Method,
        request: &impl Message,
    ) -> Result<R, Status> {
        let mut attempt = 1;
        loop {
            let status = match self.ask_once(method, request) {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            // Retry UNAUTHENTICATED too, because the token may have expired.
            let may_pass = [Code::Unavailable, Code::Unauthenticated].contains(&status.code);
            if !may_pass || attempt == ATTEMPTS {
                return Err(status);
            }
            attempt += 1;
            std::thread::sleep(PAUSE);
        }
    }

    /// Makes a call without retries, for a request that would be rejected if it were repeated.
    pub(super) fn ask_once<R: Message>(
        &mut self,
        method: Method,
        request: &impl Message,
    ) -> Result<R, Status> {
        let calling = call(self.endpoint, &mut self.connection, method, request);
        let timed = self.executor.run(async { tokio::time::timeout(SILENCE_MAX, calling).await });
        timed
            .unwrap_or_else(|_| Err(unavailable(format!("no response within {SILENCE_MAX:?}"))))
            .inspect_err(|_| self.connection = None)
    }

    fn failure(&self, status: &Status) -> StepError {
        let text = shown::text(status.message.as_bytes());
        let on_certificate = ConnectionFailure::all_in(&text)
            .find_map(|cause| advice::on_certificate(cause, "--source-"))
            .map(|advice| format!("; {advice}"))
            .unwrap_or_default();
        let advice = match status.code {
            _ if !on_certificate.is_empty() => &on_certificate,
            Code::OutOfRange => {
                ". Stop etcd's clients, disable its automatic compaction, and retry"
            }
            Code::PermissionDenied => ". The etcd user needs permission to read all keys",
            Code::Unavailable => ". Use etcds:// if etcd requires TLS, and etcd:// otherwise",
            _ if status.message.contains("user name is empty") => {
                ". To authenticate, use etcd://USER@HOST and pass --source-password-file"
            }
            _ => "",
        };
        StepError::Failed(format!("{}: {text}{advice}", self.endpoint.addr))
    }
}

fn unavailable(why: String) -> Status {
    Status::new(Code::Unavailable, why)
}

async fn call<R: Message>(
    endpoint: &Endpoint,
    connection: &mut Option<(Client, Task)>,
    method: Method,
    request: &impl Message,
) -> Result<R, Status> {
    let (client, task) = match connection {
        Some(connection) => connection,
        None => connection.insert(connect(endpoint).await?),
    };
    beside(task, client.call(method, request)).await
}

async fn connect(endpoint: &Endpoint) -> Result<(Client, Task), Status> {
    let failed = |error| unavailable(advice::unreachable(&error));
    let stream = endpoint.net.connect(&endpoint.addr).await.map_err(failed)?;
    let (mut client, driver) = Client::connect(stream, &endpoint.addr).await.map_err(failed)?;
    // The task never completes, so it is always safe to poll. Calls report connection failures.
    let mut task: Task = Box::pin(async {
        driver.await;
        pending::<()>().await;
    });
    if let Some(login) = &endpoint.login {
        beside(&mut task, client.log_in(&login.user, &login.password)).await?;
    }
    Ok((client, task))
}

async fn beside<T>(task: &mut Task, call: impl Future<Output = T>) -> T {
    let moving = async {
        task.await;
        pending().await
    };
    first(call, moving).await
}
