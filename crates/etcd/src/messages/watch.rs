//! Defines the messages of etcd's Watch service.

use bytes::Bytes;

use super::{Empty, KeyValue, ResponseHeader, enumerations, messages};

enumerations! {
    /// What has happened to a key.
    EventType { 0 PUT, 1 DELETE, }
    /// Events that a watcher does not want.
    Filter { 0 NOPUT, 1 NODELETE, }
}

messages! {
    /// A change of one key.
    Event {
        1 kind as "type": EventType,
        2 kv: Option<KeyValue>,
        3 prev_kv: Option<KeyValue>,
    }

    /// One request on a stream of watchers: exactly one field is set.
    WatchRequest {
        1 create_request: Option<WatchCreateRequest>,
        2 cancel_request: Option<WatchCancelRequest>,
        3 progress_request: Option<Empty>,
    }

    /// Adds a watcher to the stream.
    WatchCreateRequest {
        1 key: Bytes,
        2 range_end: Bytes,
        3 start_revision: i64,
        4 progress_notify: bool,
        5 filters: Vec<Filter>,
        6 prev_kv: bool,
        7 watch_id: i64,
        8 fragment: bool,
    }

    /// Ends a watcher.
    WatchCancelRequest {
        1 watch_id: i64,
    }

    /// A response for one watcher, or for all watchers if the ID is -1. A response with only a
    /// header is a progress notification.
    WatchResponse {
        1 header: Option<ResponseHeader>,
        2 watch_id: i64,
        3 created: bool,
        4 canceled: bool,
        5 compact_revision: i64,
        6 cancel_reason: String,
        7 fragment: bool,
        11 events: Vec<Event>,
    }
}
