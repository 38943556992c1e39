//! Implements a minimal client for etcd's gRPC API that can put, read and watch keys.

use std::future::poll_fn;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use prost::Message;

use crate::fault::{BenchError, Context};

/// The size of a gRPC message's prefix, which holds a compression flag and the length.
const PREFIX_BYTES: usize = 5;
/// A window so large that flow control never makes a server wait.
const WINDOW_BYTES: u32 = 64 << 20;

#[derive(Message)]
pub(super) struct Put {
    #[prost(string, tag = 1)]
    pub(super) key: String,
    #[prost(bytes = "vec", tag = 2)]
    pub(super) value: Vec<u8>,
}

#[derive(Message)]
pub(super) struct Range {
    #[prost(string, tag = 1)]
    pub(super) key: String,
    #[prost(string, tag = 2)]
    pub(super) range_end: String,
    #[prost(uint64, tag = 3)]
    pub(super) limit: u64,
}

#[derive(Message)]
pub(super) struct RangeResponse {
    #[prost(message, repeated, tag = 2)]
    pub(super) pairs: Vec<KeyValue>,
}

#[derive(Message)]
pub(super) struct KeyValue {
    #[prost(bytes = "bytes", tag = 5)]
    pub(super) value: Bytes,
}

#[derive(Message)]
struct Watch {
    /// A watch request's key fields have the same numbers as those of a range request.
    #[prost(message, tag = 1)]
    create: Option<Range>,
}

#[derive(Message)]
pub(super) struct WatchResponse {
    #[prost(bool, tag = 3)]
    is_created: bool,
    #[prost(message, repeated, tag = 11)]
    pub(super) events: Vec<Event>,
}

#[derive(Message)]
pub(super) struct Event {
    #[prost(message, tag = 2)]
    pub(super) pair: Option<KeyValue>,
}

/// One connection. Clones share it.
#[derive(Clone)]
pub(super) struct Client(SendRequest<Bytes>, u16);

impl Client {
    pub(super) async fn connect(port: u16) -> Result<Self, BenchError> {
        let socket =
            tokio::net::TcpStream::connect(("127.0.0.1", port)).await.context("connect")?;
        socket.set_nodelay(true).context("connect")?;
        let mut builder = h2::client::Builder::new();
        builder.initial_window_size(WINDOW_BYTES).initial_connection_window_size(WINDOW_BYTES);
        let (sender, connection) = builder.handshake(socket).await.context("begin HTTP/2")?;
        // If the connection fails, its calls report the error.
        tokio::spawn(connection);
        Ok(Self(sender, port))
    }

    pub(super) async fn call<R: Message + Default>(
        &self,
        method: &str,
        request: &impl Message,
    ) -> Result<R, BenchError> {
        let mut responses = self.open(method, request, true).await?;
        let response = responses.next().await?;
        while responses.body.data().await.transpose().context(method)?.is_some() {}
        responses.status().await.map(|()| response)
    }

    /// Starts a watch, and returns once the server has confirmed it.
    pub(super) async fn watch(&self, keys: Range) -> Result<Responses, BenchError> {
        let mut responses = self.open("Watch/Watch", &Watch { create: Some(keys) }, false).await?;
        let is_created = responses.next::<WatchResponse>().await?.is_created;
        is_created.then_some(responses).ok_or_else(|| BenchError::new("the watch was not created"))
    }

    async fn open(
        &self,
        method: &str,
        message: &impl Message,
        is_last: bool,
    ) -> Result<Responses, BenchError> {
        let head =
            ::http::Request::post(format!("http://127.0.0.1:{}/etcdserverpb.{method}", self.1))
                .header("content-type", "application/grpc")
                .header("te", "trailers");
        let head = head.body(()).context(method)?;
        let mut sender = self.0.clone().ready().await.context(method)?;
        let (response, mut requests) = sender.send_request(head, false).context(method)?;
        let mut frame = BytesMut::with_capacity(PREFIX_BYTES + message.encoded_len());
        frame.put_u8(0);
        frame.put_u32(u32::try_from(message.encoded_len()).context(method)?);
        message.encode(&mut frame).context(method)?;
        requests.send_data(frame.freeze(), is_last).context(method)?;
        let (head, body) = response.await.context(method)?.into_parts();
        if head.headers.contains_key("grpc-status") {
            return Err(BenchError::new(format!("{method}: {:?}", head.headers)));
        }
        Ok(Responses { body, held: BytesMut::new(), _requests: requests })
    }
}

pub(super) struct Responses {
    body: RecvStream,
    held: BytesMut,
    /// The request stream, which is kept because dropping it would end a watch.
    _requests: SendStream<Bytes>,
}

impl Responses {
    pub(super) async fn next<R: Message + Default>(&mut self) -> Result<R, BenchError> {
        loop {
            if let Some(mut length) = self.held.get(1..PREFIX_BYTES)
                && let end = PREFIX_BYTES + length.get_u32() as usize
                && end <= self.held.len()
            {
                let message = self.held.split_to(end).freeze().slice(PREFIX_BYTES..);
                return R::decode(message).context("decode a response");
            }
            let Some(piece) = self.body.data().await.transpose().context("read a response")? else {
                self.status().await?;
                return Err(BenchError::new("a call has ended without a response"));
            };
            self.body.flow_control().release_capacity(piece.len()).context("read a response")?;
            self.held.extend_from_slice(&piece);
        }
    }

    async fn status(&mut self) -> Result<(), BenchError> {
        let trailers = poll_fn(|cx| self.body.poll_trailers(cx)).await.context("read a status")?;
        match trailers.as_ref().and_then(|it| it.get("grpc-status")) {
            Some(status) if status == "0" => Ok(()),
            _ => Err(BenchError::new(format!("a call has failed: {trailers:?}"))),
        }
    }
}
