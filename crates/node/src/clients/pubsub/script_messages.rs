//! Lets a shard router publish the messages that the shards return with the replies to scripts.

use quorate_api::Message;

use super::root_hub::RootHub;

impl RootHub {
    /// Publishes `messages` from this node, ahead of every later `PUBLISH` on this node.
    pub fn publish_script_messages(&self, messages: impl IntoIterator<Item = Message>) {
        self.lock().has_script_messages = true;
        messages.into_iter().for_each(|message| self.enqueue(message));
    }

    /// Disconnects the subscribers of all nodes, because a lost reply may have contained messages.
    /// Such messages were not acknowledged, so a node whose clients' scripts have never published
    /// disconnects nobody.
    pub fn report_lost_reply(&self) {
        if self.lock().has_script_messages {
            self.report_loss();
        }
    }
}
