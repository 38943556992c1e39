//! Tests how many bytes of a large frame are processed per event loop iteration, and how often they
//! are copied.

use std::pin::pin;
use std::sync::Mutex;
use std::task::{Context, Poll, Waker};

use bytes::{Buf as _, Bytes};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::super::beat::KeepaliveTimer;
use super::super::frame::TURN_BYTES_MAX;
use super::*;

const TURNS: usize = 5;
const ENTRY_BYTES: usize = TURNS * TURN_BYTES_MAX + 1000;

/// A fake stream that accepts writes and returns its unread data without delay. It records the
/// memory address and size of each read and write.
#[derive(Clone, Default)]
struct AlwaysReadyStream(Arc<Mutex<RecordedTraffic>>);

#[derive(Default)]
struct RecordedTraffic {
    written: Vec<u8>,
    unread: Bytes,
    places: Vec<(usize, usize)>,
}

impl AlwaysReadyStream {
    /// Polls `task` repeatedly, and returns the number of bytes that each poll has read or written.
    fn turns(&self, task: impl Future) -> Vec<usize> {
        let mut task = pin!(task);
        let moved = || self.0.lock().unwrap().places.iter().map(|(_, bytes)| bytes).sum::<usize>();
        let turn = |_| {
            let before = moved();
            assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
            moved() - before
        };
        (0..3 * TURNS).map(turn).collect()
    }

    /// Returns how many bytes the stream transferred directly to or from the buffer `bytes`.
    fn moved_in_place(&self, bytes: &[u8]) -> usize {
        let range = bytes.as_ptr().addr()..bytes.as_ptr().addr() + bytes.len();
        let traffic = self.0.lock().unwrap();
        traffic.places.iter().filter(|(at, _)| range.contains(at)).map(|(_, bytes)| bytes).sum()
    }
}

impl AsyncRead for AlwaysReadyStream {
    fn poll_read(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let traffic = &mut *self.0.lock().unwrap();
        // The last read of the large frame is short, as it may be on any network.
        let short_of_the_end = traffic.unread.len().saturating_sub(1000).max(1);
        let count = buffer.remaining().min(short_of_the_end).min(traffic.unread.len());
        if count == 0 {
            return Poll::Pending;
        }
        buffer.put_slice(&traffic.unread[..count]);
        traffic.unread.advance(count);
        traffic.places.push((buffer.filled().as_ptr().addr(), count));
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for AlwaysReadyStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let traffic = &mut *self.0.lock().unwrap();
        traffic.written.extend_from_slice(bytes);
        traffic.places.push((bytes.as_ptr().addr(), bytes.len()));
        Poll::Ready(Ok(bytes.len()))
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

impl Stream for AlwaysReadyStream {
    fn peer_addr(&self) -> String {
        "far:1".to_owned()
    }
    fn local_addr(&self) -> String {
        "near:1".to_owned()
    }
}

#[test]
fn a_large_entry_is_checked_sent_and_received_in_pieces_and_never_copied() {
    Executor::new().unwrap().run(async {
        let keepalive = || KeepaliveTimer::new(&env(), Duration::from_hours(1));
        let entry = Bytes::from(b"0123456789a".repeat(ENTRY_BYTES / 11));
        let (addr, link_kind) = (String::new(), LinkKind::Bulk);
        let to = link::LinkTarget { node: NodeId(2), instance: 1, addr, link_kind };
        let link = link::PeerLink::new(to, crate::ResourceShare::WHOLE);
        link.up.set(true);
        for tail in [Bytes::from_static(b"before"), entry.clone(), Bytes::from_static(b"after")] {
            assert!(link.push(FrameKind::Raft, |out| out.push(b'>'), Some(&tail)));
        }
        let sender = AlwaysReadyStream::default();
        let sent = sender.turns(link::pump(&link, Box::new(sender.clone()), keepalive(), &|| 1));
        assert!(sent[..TURNS].iter().all(|bytes| *bytes < 100), "checking takes turns: {sent:?}");
        assert!(sent.iter().all(|bytes| *bytes <= TURN_BYTES_MAX), "{sent:?}");
        assert_eq!(sender.moved_in_place(&entry), entry.len());

        let (receiver, inbox) = (AlwaysReadyStream::default(), Inbox::default());
        receiver.0.lock().unwrap().unread = sender.0.lock().unwrap().written.clone().into();
        let (hello, stream) =
            (Hello::to_anyone(AdmitAllPeers.info(), ConnectionPurpose::Bulk), receiver.clone());
        let reading =
            incoming::read_frames(&AdmitAllPeers, &inbox, &hello, keepalive(), Box::new(stream));
        let received = receiver.turns(reading);
        assert!(received.iter().all(|bytes| *bytes <= TURN_BYTES_MAX), "{received:?}");
        let payloads = Vec::from_iter(std::iter::from_fn(|| match inbox.pop()? {
            PeerEvent::Frame { payload, .. } => Some(payload),
            other => panic!("{other:?}"),
        }));
        assert!(payloads == [b">before", &[b">", &*entry].concat()[..], b">after"]);
        // Only the first read comes before the frame's size is known.
        assert!(receiver.moved_in_place(&payloads[1]) >= entry.len() - 64 * 1024);
    });
}
