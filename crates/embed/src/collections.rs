//! Builds the commands of the typed methods for hashes, lists, sets and sorted sets.
//!
//! Each method sends exactly one command, so the method is atomic and needs one idempotency key.

mod hash;
mod list;
mod set;
mod sorted_set;

use quorate_api::OwnedArgs;

use crate::kv::odd;
use crate::{Error, FromReply, Store};

/// A command name, followed by the arguments.
struct CommandArgs(Vec<Vec<u8>>);

impl CommandArgs {
    fn new(name: &str) -> Self {
        Self(vec![name.as_bytes().to_vec()])
    }

    fn arg(mut self, argument: impl AsRef<[u8]>) -> Self {
        self.0.push(argument.as_ref().to_vec());
        self
    }

    fn args(self, arguments: impl IntoIterator<Item: AsRef<[u8]>>) -> Self {
        arguments.into_iter().fold(self, Self::arg)
    }

    /// Appends a number. An `f64` is formatted without loss of precision.
    fn number(self, number: impl ToString + Copy) -> Self {
        self.arg(number.to_string())
    }

    async fn run<T: FromReply>(self, store: &Store) -> Result<T, Error> {
        let reply = store.call(OwnedArgs::new(self.0)).await?;
        T::from_reply(&reply).ok_or_else(|| odd(&reply))
    }
}
