//! SELECT: the database of the connection's next commands.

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
