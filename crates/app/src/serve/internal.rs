//! Executes the internal commands with which a starting node stores its own configuration.

use quorate_api::{CommandId, Consistency, Handle, OwnedArgs, OwnedCall, Reply, command};

/// Executes the command `id`, whose name is the first of `args`. An error reply is a failure.
pub(crate) async fn write(node: &Handle, id: CommandId, args: OwnedArgs) -> Result<Reply, String> {
    let (spec, consistency) = (command::spec(id), Consistency::Linearizable);
    match node.call(OwnedCall { spec, db: 0, args, consistency, idempotency: None }).await {
        Ok(Reply::Error(error)) => Err(format!("{error:?}")),
        Ok(reply) => Ok(reply),
        Err(error) => Err(error.to_string()),
    }
}

/// Returns the arguments of the command `id`, which are its name followed by `words`.
pub(crate) fn args<T: AsRef<[u8]>>(id: CommandId, words: &[T]) -> OwnedArgs {
    let name = command::spec(id).name.as_bytes();
    OwnedArgs::new([name].into_iter().chain(words.iter().map(AsRef::as_ref)))
}
