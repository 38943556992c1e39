//! Disconnects before the replies have arrived. A job that was popped for a client that has left
//! must return to its queue.

use super::{Session, queues};

const WRITES_MAX: u64 = 40;

pub(super) async fn step(session: &mut Session) -> Option<()> {
    let tag = session.tag();
    let queue = queues::list(session, &tag);
    let mut producer = session.sibling();
    if session.one_in(3) {
        session.post(session.push(&session.log(&tag)));
    } else if session.one_in(4) {
        // The pop still waits for the session's earlier writes when the client leaves.
        for _ in 0..session.below(WRITES_MAX) {
            session.post(session.push(&session.log(&tag)));
        }
        session.post(queues::pop(session, &queue, "0"));
    } else {
        session.post(queues::pop(session, &queue, "0"));
        session.exchange(session.moment(400)).await;
        // The client leaves at about the time at which the leader pops this job.
        producer.post(producer.push(&queue));
        producer.exchange(session.moment(10)).await;
    }
    if !session.exchange(session.moment(10)).await {
        session.count("swarm: a client left before its reply");
    }
    session.disconnect("the client left");
    producer.settle().await;
    Some(())
}
