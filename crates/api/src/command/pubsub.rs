//! Declares the pub/sub commands. The front-end executes them itself, because they store nothing.

use super::{CommandId as Id, Family, Flags, Spec};

const fn row(id: Id, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Family::PubSub).flags(Flags::PUBSUB).flags(Flags::ANYTIME)
}

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    row(Id::Publish, "PUBLISH", 3).fast().doc(
        "2.0.0",
        "O(N+M) where N is the number of subscribers of the channel and M is the number of patterns with subscribers.",
        "Posts a message to a channel. Returns the number of subscribers on all nodes.",
        "channel message",
    ),
    row(Id::Subscribe, "SUBSCRIBE", -2).flags(Flags::NO_SCRIPT).doc(
        "2.0.0",
        "O(N) where N is the number of channels to subscribe to.",
        "Listens for messages published to channels.",
        "channel [channel ...]",
    ),
    row(Id::Unsubscribe, "UNSUBSCRIBE", -1).flags(Flags::NO_SCRIPT).doc(
        "2.0.0",
        "O(N) where N is the number of channels to unsubscribe.",
        "Stops listening to messages posted to channels.",
        "[channel [channel ...]]",
    ),
    row(Id::Psubscribe, "PSUBSCRIBE", -2).flags(Flags::NO_SCRIPT).doc(
        "2.0.0",
        "O(N) where N is the number of patterns to subscribe to.",
        "Listens for messages published to channels that match one or more patterns.",
        "pattern [pattern ...]",
    ),
    row(Id::Punsubscribe, "PUNSUBSCRIBE", -1).flags(Flags::NO_SCRIPT).doc(
        "2.0.0",
        "O(N) where N is the number of patterns to unsubscribe.",
        "Stops listening to messages published to channels that match one or more patterns.",
        "[pattern [pattern ...]]",
    ),
    row(Id::Spublish, "SPUBLISH", 3).fast().keys(1, 1, 1).uses(&["not_key"]).doc(
        "7.0.0",
        "O(N) where N is the number of subscribers of the shard channel.",
        "Posts a message to a shard channel. Returns the number of subscribers on all nodes.",
        "shardchannel message",
    ),
    row(Id::Ssubscribe, "SSUBSCRIBE", -2)
        .flags(Flags::NO_SCRIPT)
        .keys(1, -1, 1)
        .uses(&["not_key"])
        .doc(
            "7.0.0",
            "O(N) where N is the number of shard channels to subscribe to.",
            "Listens for messages published to shard channels, on any node.",
            "shardchannel [shardchannel ...]",
        ),
    row(Id::Sunsubscribe, "SUNSUBSCRIBE", -1)
        .flags(Flags::NO_SCRIPT)
        .keys(1, -1, 1)
        .uses(&["not_key"])
        .doc(
            "7.0.0",
            "O(N) where N is the number of shard channels to unsubscribe.",
            "Stops listening to messages posted to shard channels.",
            "[shardchannel [shardchannel ...]]",
        ),
    Spec::new(Id::Pubsub, "PUBSUB", -2, Family::PubSub)
        .doc(
            "2.8.0",
            "O(N) where N is the number of channels listed or named.",
            "Returns channels and the numbers of their subscribers, on all nodes.",
            "subcommand [argument ...]",
        )
        .sub(&["CHANNELS", "HELP", "NUMPAT", "NUMSUB", "SHARDCHANNELS", "SHARDNUMSUB"]),
];
