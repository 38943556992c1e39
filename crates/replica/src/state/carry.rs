//! Executes the commands of an entry on a keyspace, either for the state machine or speculatively
//! on the leader.

use quorate_api::command::Flags;
use quorate_api::{CommandId, Message, Reply, Span, Watch};
use quorate_consensus::planted::{self, PlantedBug};
use quorate_engine::EngineError;
use quorate_keyspace::{Keyspace, WatchRef, reply_codec};

use crate::encoding::entry::{Command, Part, PartDecoder};
use crate::state::error::ApplyError;

/// Identifies an idempotent request: client, sequence number, fingerprint.
pub(crate) type IdempotencyKey<'a> = (&'a [u8], u64, u64);

/// Applies a request. One with an idempotency key is applied only once, and a repetition gets the
/// stored reply.
pub(crate) fn once<E: From<EngineError>>(
    keyspace: &mut Keyspace,
    name: Option<IdempotencyKey<'_>>,
    apply: impl FnOnce(&mut Keyspace) -> Result<Reply, E>,
) -> Result<Reply, E> {
    let Some((client, sequence, fingerprint)) = name else { return apply(keyspace) };
    if let Some(stored) = keyspace.once_before(client, sequence, fingerprint)? {
        return Ok(stored);
    }
    let reply = apply(keyspace)?;
    keyspace.once_after(client, sequence, fingerprint, &reply)?;
    Ok(reply)
}

/// Applies the commands of one request of an entry, and returns the request's reply. The
/// request's logged messages are added to `published`.
pub(crate) fn apply(
    keyspace: &mut Keyspace,
    (parts, part): (&PartDecoder<'_>, &Part),
    published: &mut Vec<Message>,
) -> Result<Reply, ApplyError> {
    match part {
        Part::Command(one) if one.spec.id == CommandId::StageRun => {
            let mut effects = keyspace.take_staged(parts.args(one))?;
            let (reply, rest) = (reply_codec::read(&mut effects), effects.into_bytes());
            let mut staged = PartDecoder::bare(&rest, Vec::new());
            match (reply, staged.next()?) {
                (Some(reply), Some(Part::Tried { messages, commands, .. })) => {
                    apply_effects(keyspace, &staged, (&commands, messages), published)?;
                    Ok(reply)
                }
                _ => Err(staged.wrong("expected the effects of a script").into()),
            }
        }
        Part::Command(one) => Ok(command(keyspace, parts, one)?),
        Part::Transaction { watches, commands } => {
            let calls = commands.iter().map(|one| (one.db, one.spec, parts.args(one)));
            Ok(keyspace.transact(watches.iter().map(WatchRef::from), calls)?)
        }
        Part::Tried { reply, messages, commands } => {
            apply_effects(keyspace, parts, (commands, *messages), published)?;
            Ok(parts.reply(*reply)?)
        }
        Part::Once { .. } | Part::Origin { .. } | Part::Housekeep(_) | Part::Attempt { .. } => {
            unreachable!("nobody waits for it")
        }
    }
}

/// Applies the writes of a script, and adds its logged messages to `published`.
fn apply_effects(
    keyspace: &mut Keyspace,
    parts: &PartDecoder<'_>,
    (commands, messages): (&[Command], Option<Span>),
    published: &mut Vec<Message>,
) -> Result<(), ApplyError> {
    if let Some(messages) = messages {
        published.extend(parts.messages(messages)?);
    }
    for one in commands {
        command(keyspace, parts, one)?;
    }
    Ok(())
}

pub(crate) fn watches_hold(keyspace: &Keyspace, watches: &[Watch]) -> Result<bool, EngineError> {
    keyspace.watches_hold(watches.iter().map(WatchRef::from))
}

#[inline]
pub(crate) fn command(
    keyspace: &mut Keyspace,
    parts: &PartDecoder<'_>,
    command: &Command,
) -> Result<Reply, EngineError> {
    if command.spec.id == CommandId::Evict && planted::is(PlantedBug::EvictIgnoresCacheList) {
        return keyspace.evict_unlisted(command.db, parts.args(command));
    }
    if command.spec.flags.has(Flags::RENAMES) && planted::is(PlantedBug::RenameBypassesIndexes) {
        return keyspace.apply_unindexed(command.db, command.spec, parts.args(command));
    }
    keyspace.apply(command.db, command.spec, parts.args(command))
}
