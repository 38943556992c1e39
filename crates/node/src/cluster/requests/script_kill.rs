//! Implements SCRIPT KILL for read-only scripts. Such a script runs on the node to which its client
//! is connected, which can be any member.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::Poll;

use quorate_api::{AdminReply, AdminRequest};
use quorate_consensus::peers::LinkKind;
use quorate_replica::Replica;
use quorate_replica::frames::Frame;
use tokio::sync::oneshot;

use super::codec::encode_request;
use super::{AdminRequests, ForwardedRequest};
use crate::context::local::LocalNode;
use crate::context::outcome::{AdminResult, refused, respond};

impl AdminRequests {
    /// Forwards SCRIPT KILL to all other members when no script is running on the leader. Each
    /// member kills its own scripts and does not forward the request.
    pub(super) fn broadcast_script_kill(
        &mut self,
        local: &LocalNode,
        replica: &Replica,
        reply_to: oneshot::Sender<AdminResult>,
    ) {
        let request = encode_request(&AdminRequest::KillScript);
        let mut responses = Vec::new();
        let members = replica.members().iter().map(|(node, _)| node);
        for node in members.filter(|node| *node != replica.node()) {
            self.last_request_id += 1;
            let frame = Frame::AdminAsk { number: self.last_request_id, request: request.clone() };
            if replica.send_frame(node, LinkKind::Control, &frame) {
                let (reply_to, response) = oneshot::channel();
                let forwarded =
                    ForwardedRequest { reply_to, since: replica.now(), removed_leader: None };
                let previous = self.forwarded.insert(self.last_request_id, forwarded);
                assert!(previous.is_none(), "the IDs of forwarded requests are never reused");
                responses.push(response);
            }
        }
        // Stop waiting after two election timeouts, so that a failed member does not block the
        // reply.
        let mut timeout = local.env.clock.sleep(replica.election_timeout() * 2);
        let is_killed = poll_fn(move |cx| {
            let mut is_killed = false;
            responses.retain_mut(|response| {
                let Poll::Ready(outcome) = Pin::new(response).poll(cx) else { return true };
                is_killed |= matches!(outcome, Ok(Ok(AdminReply::Done)));
                false
            });
            let is_over = is_killed || responses.is_empty() || timeout.as_mut().poll(cx).is_ready();
            if is_over { Poll::Ready(is_killed) } else { Poll::Pending }
        });
        local.env.tasks.spawn(Box::pin(async move {
            let outcome = if is_killed.await {
                Ok(AdminReply::Done)
            } else {
                refused("no script is running")
            };
            respond(reply_to, outcome);
        }));
    }
}
