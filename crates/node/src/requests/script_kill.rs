//! SCRIPT KILL of a script that only reads. Such a script runs on its client's node, which may be
//! any member.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use quorate_api::{AdminReply, AdminRequest};
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use tokio::sync::oneshot;

use super::codec::encode_request;
use super::{ForwardedRequest, Requests};
use crate::local::LocalNode;
use crate::outcome::{Outcome, give, refused};

impl Requests {
    /// Called when the leader runs no script: passes the request to all other members. They kill
    /// their scripts and pass nothing on. A member of 0.2.0 only answers that it does not lead.
    pub(super) fn kill_elsewhere(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        asker: oneshot::Sender<Outcome>,
    ) {
        let (request, mut answers) = (encode_request(&AdminRequest::KillScript), Vec::new());
        let members = replica.members().iter().map(|(node, _)| node);
        for node in members.filter(|node| *node != replica.node()) {
            self.next_ask += 1;
            let frame = Frame::AdminAsk { number: self.next_ask, request: request.clone() };
            if replica.send_frame(node, LinkKind::Control, &frame) {
                let (asker, answer) = oneshot::channel();
                let asked = ForwardedRequest { asker, since: replica.now(), leaver: None };
                self.asked.insert(self.next_ask, asked);
                answers.push(answer);
            }
        }
        // A member that is silent for so long counts as down, and must not hold the reply back.
        let mut patience = local.env.clock.sleep(replica.election_timeout() * 2);
        let is_killed = poll_fn(move |cx| {
            let mut is_killed = false;
            answers.retain_mut(|answer| {
                let Poll::Ready(outcome) = Pin::new(answer).poll(cx) else { return true };
                is_killed |= matches!(outcome, Ok(Ok(AdminReply::Done)));
                false
            });
            let is_over = is_killed || answers.is_empty() || patience.as_mut().poll(cx).is_ready();
            if is_over { Poll::Ready(is_killed) } else { Poll::Pending }
        });
        local.env.tasks.spawn(Box::pin(async move {
            let none = || refused("no script is executed");
            give(asker, if is_killed.await { Ok(AdminReply::Done) } else { none() });
        }));
    }
}
