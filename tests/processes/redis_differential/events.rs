//! Collects the keyspace events that a server emits for each command.

use super::{Client, Reply};

/// Subscribes to all keyspace events of one server.
pub(super) struct Listener {
    subscriber: Client,
    other: Client,
}

fn ask(client: &mut Client, words: &[&str]) -> Reply {
    client.ask(&words.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>())
}

impl Listener {
    pub(super) fn new(addr: &str) -> Self {
        let [mut subscriber, mut other] = [addr; 2].map(Client::connect);
        let set = ask(&mut other, &["CONFIG", "SET", "notify-keyspace-events", "EAnoc"]);
        assert_eq!(set, Reply::Simple("OK".to_owned()));
        ask(&mut subscriber, &["PSUBSCRIBE", "*"]);
        Self { subscriber, other }
    }

    /// The channels and keys of the events since the last call.
    pub(super) fn heard(&mut self) -> Vec<String> {
        ask(&mut self.other, &["PUBLISH", "end", ""]);
        let mut heard = Vec::new();
        loop {
            let message = self.subscriber.reply();
            let Reply::Array(Some(parts)) = &message else { panic!("{message:?}") };
            let [_, _, Reply::Bulk(Some(channel)), Reply::Bulk(Some(key))] = &parts[..] else {
                panic!("{message:?}")
            };
            if channel == b"end" {
                return heard;
            }
            heard.push(format!("{} {}", channel.escape_ascii(), key.escape_ascii()));
        }
    }
}
