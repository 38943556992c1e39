//! Implements SELECT, which sets the database for the connection's subsequent commands.

use quorate_api::{Args, Reply};

use crate::session::Session;
use crate::words::database;

impl Session {
    pub(crate) fn select(&mut self, args: Args<'_>) -> Reply {
        match database(args.at(1)) {
            Ok(db) => {
                self.set_db(db);
                Reply::Ok
            }
            Err(reply) => reply,
        }
    }
}
