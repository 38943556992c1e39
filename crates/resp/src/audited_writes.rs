//! Records a connection's writes in the audit log. The recorder wraps the node's session, so it
//! sees every write, and adds no overhead if writes are not audited.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use quorate_api::acl::AclVersion;
use quorate_api::audit::{Audit, Outcome, PendingRecord, Record, Sender};
use quorate_api::delivery::Recipient;
use quorate_api::tracking::{Invalidations, Tracker};
use quorate_api::{Answer, Call, CommandId, Consistency, Error, Reply, Session, Transaction};

use crate::registry::ClientInfo;
use crate::server::PerThreadServer;

/// Opens a connection's session with the node, and wraps the session if writes are audited.
pub(crate) fn open(server: &PerThreadServer, profile: &Arc<ClientInfo>) -> Box<dyn Session> {
    let mut node = server.open_session();
    node.accept_encoded();
    if !server.audit.wants_writes() {
        return node;
    }
    let (audit, profile) = (server.audit.clone(), Arc::clone(profile));
    Box::new(AuditedSession { node, audit, profile, unanswered: VecDeque::new() })
}

struct AuditedSession {
    node: Box<dyn Session>,
    audit: Audit,
    profile: Arc<ClientInfo>,
    /// The audit records of each request that the node has not responded to yet, oldest first.
    unanswered: VecDeque<PendingAudit>,
}

enum PendingAudit {
    Command(PendingRecord),
    Multi(Vec<PendingRecord>),
}

impl AuditedSession {
    fn begin(&self, Call { spec, db, args, .. }: Call<'_>) -> PendingRecord {
        let has_own_record = matches!(
            spec.id,
            CommandId::AclPut
                | CommandId::AclDelete
                | CommandId::KeyEvents
                | CommandId::EvictionSet
        );
        if has_own_record || !spec.asked_for(args).is_write() {
            return PendingRecord::default();
        }
        self.audit.begin_write(|| Record::of_write(spec, db, args).by(self.profile.actor()))
    }
}

/// The outcome of the command at position `at` of a transaction.
fn outcome_in_transaction(answer: &Answer, at: usize) -> Outcome {
    match answer {
        Ok(Reply::Array(replies)) => replies.get(at).map_or(Outcome::Unknown, Outcome::of_reply),
        Ok(_) => Outcome::Failed,
        Err(error) => Outcome::of_error(error),
    }
}

impl Session for AuditedSession {
    fn submit(&mut self, call: Call<'_>) {
        self.unanswered.push_back(PendingAudit::Command(self.begin(call)));
        self.node.submit(call);
    }

    fn transact(&mut self, transaction: Transaction) {
        let records = transaction.calls.iter().map(|call| self.begin(call.as_call())).collect();
        self.unanswered.push_back(PendingAudit::Multi(records));
        self.node.transact(transaction);
    }

    fn poll_answer(&mut self, cx: &mut Context<'_>) -> Poll<Answer> {
        let answer = ready!(self.node.poll_answer(cx));
        match self.unanswered.pop_front() {
            Some(PendingAudit::Command(record)) => record.end(Outcome::of(&answer)),
            Some(PendingAudit::Multi(records)) => {
                for (at, record) in records.into_iter().enumerate() {
                    record.end(outcome_in_transaction(&answer, at));
                }
            }
            None => unreachable!("an answer without a submission"),
        }
        Poll::Ready(answer)
    }

    fn outstanding(&self) -> usize {
        self.node.outstanding()
    }

    fn set_consistency(&mut self, consistency: Option<Consistency>) {
        self.node.set_consistency(consistency);
    }

    fn act_as(&mut self, sender: Sender) {
        self.node.act_as(sender);
    }

    fn act_under(&mut self, acl_version: AclVersion) {
        self.node.act_under(acl_version);
    }

    fn track(&mut self, queue: Rc<Invalidations>) -> Result<Box<dyn Tracker>, Error> {
        self.node.track(queue)
    }

    fn execution_time(&self, answers_ago: u64) -> std::time::Duration {
        self.node.execution_time(answers_ago)
    }

    fn seen_index(&self) -> u64 {
        self.node.seen_index()
    }

    fn is_waiting(&self) -> bool {
        self.node.is_waiting()
    }

    fn may_be_served(&self) -> bool {
        self.node.may_be_served()
    }

    fn is_for_worker(&self) -> bool {
        self.node.is_for_worker()
    }

    fn resume(&mut self) {
        self.node.resume();
    }

    fn set_recipient(&mut self, recipient: Arc<dyn Recipient>) {
        self.node.set_recipient(recipient);
    }

    fn withdraw(&mut self) {
        self.node.withdraw();
    }

    fn discard(&mut self) {
        self.node.discard();
    }

    fn cut_short(&mut self) {
        self.node.cut_short();
    }
}
