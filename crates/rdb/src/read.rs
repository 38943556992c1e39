//! Decodes RDB files and DUMP payloads into pieces, which are bounded chunks of a value.

mod collection;
mod dump;
mod file;
mod foreign;
mod input;
mod lzf;
mod pack;
mod stream;
mod template;
mod value;

pub use dump::DumpReader;
pub(crate) use dump::unframed;
pub use file::{Item, Reader};
pub(crate) use input::Input;
