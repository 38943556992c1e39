//! Tests which failures the library, the etcd API and the HTTP locks retry. The front-ends are
//! real, and the node is a fake that returns scripted failures.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::ready;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quorate_api::acl::AclVersion;
use quorate_api::api::AdminFuture;
use quorate_api::audit::Sender;
use quorate_api::delivery::{BlockingPop, UndeliveredPops, is_return};
use quorate_api::error::{DISK_FULL, LEADER_SILENT};
use quorate_api::stub::Stub;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::versioned::{LeaseResponse, Response as _};
use quorate_api::{
    AdminReply, Answer, Api, Call, CommandId, Consistency, Error, OwnedArgs, Reply, Session,
    Transaction, command, handle,
};
use quorate_env::{Env, Net as _};
use quorate_etcd::{ClientInfo, gateway};
use quorate_http::MountRequest;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::LONG;
use crate::end::SharedStopReason;
use crate::requests;
use crate::versioned::local::InProcessClient;
use crate::{Builder, ErrorKind, Network, Store};

/// The error text that the fake node replies with after its scripted failures. It is an error
/// reply, because an error ends a request of any type.
const EXECUTED: &str = "the fake node has executed the request";

/// The failures with which the fake node responds to the next submissions.
#[derive(Default)]
struct ScriptedFailures {
    failures: VecDeque<Error>,
    submissions: usize,
}

impl ScriptedFailures {
    fn next_failure(&mut self) -> Option<Error> {
        self.submissions += 1;
        self.failures.pop_front()
    }
}

struct ScriptedSession {
    script: Rc<RefCell<ScriptedFailures>>,
    answers: VecDeque<Answer>,
}

impl ScriptedSession {
    fn follow_script(&mut self, reply: Reply) {
        let failure = self.script.borrow_mut().next_failure();
        self.answers.push_back(failure.map_or(Ok(reply), Err));
    }
}

impl Session for ScriptedSession {
    fn submit(&mut self, call: Call<'_>) {
        // The library grants itself a lease before it requests a lock.
        if call.spec.id == CommandId::VkvLease {
            let granted = LeaseResponse { revision: 1, id: 7, ttl: 3600 };
            return self.answers.push_back(Ok(granted.into_reply()));
        }
        self.follow_script(if is_return(call.spec.id) { Reply::Ok } else { Reply::err(EXECUTED) });
    }
    fn transact(&mut self, _: Transaction) {
        self.follow_script(Reply::err(EXECUTED));
    }
    fn poll_answer(&mut self, _: &mut Context<'_>) -> Poll<Answer> {
        self.answers.pop_front().map_or(Poll::Pending, Poll::Ready)
    }
    fn outstanding(&self) -> usize {
        self.answers.len()
    }
    fn set_consistency(&mut self, _: Option<Consistency>) {}
    fn act_under(&mut self, _: AclVersion) {}
    fn act_as(&mut self, _: Sender) {}
    fn seen_index(&self) -> u64 {
        0
    }
    fn execution_time(&self, _: u64) -> Duration {
        Duration::ZERO
    }
    fn is_waiting(&self) -> bool {
        false
    }
    fn may_be_served(&self) -> bool {
        false
    }
    fn cut_short(&mut self) {}
    fn track(&mut self, _: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        panic!("no request tracks keys")
    }
}

fn fake_node(script: &Rc<RefCell<ScriptedFailures>>) -> Rc<dyn Api> {
    let (of_sessions, of_administration) = (Rc::clone(script), Rc::clone(script));
    let open = move || -> Box<dyn Session> {
        Box::new(ScriptedSession { script: Rc::clone(&of_sessions), answers: VecDeque::new() })
    };
    let administer = move |_| -> AdminFuture {
        let failure = of_administration.borrow_mut().next_failure();
        Box::pin(ready(failure.map_or_else(|| Ok(AdminReply::Refused(EXECUTED.to_owned())), Err)))
    };
    Rc::new(Stub { open: Box::new(open), administer: Box::new(administer), ..Stub::default() })
}

/// The library, and an HTTP server with etcd's JSON gateway, in front of one node.
struct FrontEnds {
    env: Env,
    store: Store,
    http: Arc<quorate_http::Server>,
}

impl FrontEnds {
    fn start(node: Rc<dyn Api>) -> Self {
        let plan = Builder::new("n1").in_memory().plan().unwrap();
        let env = plan.env.clone();
        let (handle, of_handle) = handle::channel();
        let tasks = Arc::clone(&env.tasks);
        let spawn = move |task| tasks.spawn(task);
        env.tasks.spawn(Box::pin(handle::serve(Rc::clone(&node), of_handle, spawn)));

        let (requests, of_store) = requests::channel();
        let local = InProcessClient { env: env.clone(), handle: handle.clone() };
        let serving =
            requests::serve(local, Rc::clone(&node), Weak::new(), Duration::ZERO, of_store);
        env.tasks.spawn(Box::pin(serving));
        let store =
            Store::new(requests, "client".into(), SharedStopReason::default(), &plan).timeout(LONG);

        let etcd = quorate_etcd::Server::new(node, env.clone(), quorate_etcd::Options::default());
        let (mount, mut of_gateway) = crate::etcd::mount();
        env.tasks.spawn(Box::pin(async move {
            while let Some(MountRequest { head, body, respond, .. }) = of_gateway.recv().await {
                let read = async |most| Ok(body.read(most).await.ok().unwrap());
                gateway::serve(Rc::clone(&etcd), (head, ClientInfo::default()), read, respond)
                    .await;
            }
        }));
        let mut options = quorate_http::Options::new("1.2.3");
        options.mount = Some(mount);
        options.env = Some(env.clone());
        Self { env, store, http: Arc::new(quorate_http::Server::new(handle, options)) }
    }

    /// Returns the complete HTTP response.
    async fn post(&self, path: &str, body: &str) -> String {
        let host = Network::new().host("n1");
        let mut listener = host.listen("n1:1").unwrap();
        let mut client = host.connect("n1:1").await.unwrap();
        let accepted = std::future::poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();
        self.env.tasks.spawn(Box::pin(quorate_http::serve(Arc::clone(&self.http), accepted)));
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\
             Content-Length: {}\r\n\r\n{body}",
            body.len()
        );
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    /// Sends `request`, and returns the text of its error.
    async fn send(&self, request: Request) -> String {
        let store = &self.store;
        let error = match request {
            Request::Get => store.get("k").await.unwrap_err(),
            Request::Set => store.set("k", "v").await.unwrap_err(),
            Request::Transaction => {
                let transaction = crate::Transaction::new().command(["INCR", "k"]);
                store.transaction(transaction).await.unwrap_err()
            }
            Request::BlockingPop => store.command(["BLPOP", "k", "1"]).await.unwrap_err(),
            Request::Promote => store.promote_member("n2").await.unwrap_err(),
            Request::Lock => store.versioned().lock("k", LONG).await.unwrap_err(),
            Request::EtcdPut => return self.post("/v3/kv/put", r#"{"key":"aw=="}"#).await,
            Request::EtcdLock => {
                return self.post("/v3/lock/lock", r#"{"name":"aw==","lease":"7"}"#).await;
            }
            Request::HttpLock => return self.post("/v1/versioned/locks/k?lease=7", "").await,
        };
        error.to_string()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Request {
    Get,
    Set,
    Transaction,
    BlockingPop,
    Promote,
    Lock,
    EtcdPut,
    EtcdLock,
    HttpLock,
}

impl Request {
    const ALL: [Self; 9] = [
        Self::Get,
        Self::Set,
        Self::Transaction,
        Self::BlockingPop,
        Self::Promote,
        Self::Lock,
        Self::EtcdPut,
        Self::EtcdLock,
        Self::HttpLock,
    ];
}

/// Runs `client` against a node that fails the first submissions with `failures`. Also returns the
/// number of submissions.
fn with_failures<T>(failures: &[Error], client: impl AsyncFnOnce(FrontEnds) -> T) -> (T, usize) {
    let failures = failures.iter().cloned().collect();
    let script = Rc::new(RefCell::new(ScriptedFailures { failures, submissions: 0 }));
    let node = fake_node(&script);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let result = tokio::task::LocalSet::new()
        .block_on(&runtime, async move { client(FrontEnds::start(node)).await });
    (result, script.take().submissions)
}

/// Checks that exactly the requests in `retried` are submitted again after `failure`.
fn assert_retried(failure: &Error, retried: impl Fn(Request) -> bool) {
    let mut wrong = Vec::new();
    for request in Request::ALL {
        let failures = std::slice::from_ref(failure);
        let (response, submissions) = with_failures(failures, async |it| it.send(request).await);
        let expected = if retried(request) { (2, true) } else { (1, false) };
        if (submissions, response.contains(EXECUTED)) != expected {
            wrong.push(format!("{request:?} was submitted {submissions} times: {response}"));
        }
    }
    assert!(wrong.is_empty(), "after `{failure}`:\n{}", wrong.join("\n"));
}

#[test]
fn a_request_that_may_have_crashed_the_leader_is_submitted_once() {
    assert_retried(&Error::not_applied(LEADER_SILENT), |_| false);
}

#[test]
fn a_request_is_retried_after_loading_busy_moved_and_not_applied_errors() {
    for failure in [Error::loading(), Error::busy(), Error::moved(), Error::not_applied("other")] {
        assert_retried(&failure, |_| true);
    }
}

#[test]
fn etcd_reports_a_full_disk_and_an_overload_without_a_retry() {
    for failure in [Error::not_applied(DISK_FULL), Error::Overloaded { reason: "full".into() }] {
        assert_retried(&failure, |request| request != Request::EtcdPut);
    }
}

#[test]
fn after_an_unknown_outcome_only_reads_and_writes_with_an_idempotency_key_are_retried() {
    let without_key = [Request::BlockingPop, Request::Promote, Request::EtcdPut];
    assert_retried(&Error::unknown("lost"), |request| !without_key.contains(&request));
}

#[test]
fn no_request_is_retried_on_a_stopped_node() {
    assert_retried(&Error::Stopped { reason: "shut down".into() }, |_| false);
}

#[test]
fn an_unknown_outcome_is_reported_although_a_later_attempt_was_not_applied() {
    let failures = [Error::unknown("lost"), Error::not_applied(LEADER_SILENT)];
    let (error, submissions) =
        with_failures(&failures, async |it| it.store.set("k", "v").await.unwrap_err());
    assert_eq!((error.kind(), submissions), (ErrorKind::Unknown, 2));
    let (response, submissions) =
        with_failures(&failures, async |it| it.send(Request::HttpLock).await);
    assert!(response.contains(r#""outcome":"unknown""#) && submissions == 2, "{response}");
}

#[test]
fn acquiring_a_lock_gets_four_attempts_remotely_and_the_whole_timeout_in_process() {
    let failures = vec![Error::not_applied("no leader is known"); 6];
    for (request, expected) in [(Request::HttpLock, 4), (Request::EtcdLock, 4), (Request::Lock, 7)]
    {
        let (response, submissions) = with_failures(&failures, async |it| it.send(request).await);
        assert_eq!(submissions, expected, "{request:?}: {response}");
    }
}

#[test]
fn restoring_a_popped_element_is_retried_if_not_applied_but_not_if_unknown() {
    let submissions_after = |failure: Error| {
        let script =
            ScriptedFailures { failures: [failure.clone(), failure].into(), submissions: 0 };
        let script = Rc::new(RefCell::new(script));
        let args = OwnedArgs::new(["BLPOP", "jobs", "0"]);
        let pop = BlockingPop::of(0, command::spec(CommandId::Blpop), args.as_args()).unwrap();
        let reply = Reply::Array(vec![Reply::bulk(b"jobs"), Reply::bulk(b"job")]);
        let popped = pop.popped(&reply).into_iter().collect();
        let mut session = fake_node(&script).open();
        let undelivered = UndeliveredPops { popped, outstanding: None };
        super::run(undelivered.reclaim(&mut *session, |_| ready(())));
        script.take().submissions
    };
    assert_eq!(submissions_after(Error::not_applied(LEADER_SILENT)), 3);
    assert_eq!(submissions_after(Error::unknown("lost")), 1);
}
