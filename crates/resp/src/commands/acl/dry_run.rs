//! Implements ACL DRYRUN, which reports whether a user has the permissions for a command.

use quorate_api::command::{self, Flags};
use quorate_api::search::{Request, declared_prefixes, restrict};
use quorate_api::{Args, Call, CommandId, Consistency, OwnedArgs, Reply};

use super::NamedAclUser;
use crate::calls::CommandStatsIndex;
use crate::commands::subcommands;
use crate::replies::{CommandKind, ResponseAction};
use crate::session::Session;
use crate::translated::ReplyConversion;
use crate::words::shown;

/// The result of the ACL DRYRUN checks that the front-end can perform without the node.
enum DryRunResult {
    Final(Reply),
    /// The command uses an existing search index, whose key prefixes only the node's replica knows.
    /// ACL DRYRUN returns `denial` if the replica denies `probe`, an FT.INFO with the user's rules.
    DependsOnIndex {
        probe: OwnedArgs,
        denial: Reply,
    },
}

impl Session {
    pub(super) fn dry_run(&mut self, of: CommandStatsIndex, args: Args<'_>) {
        match self.verdict(args) {
            Ok(DryRunResult::Final(reply)) | Err(reply) => self.reply(reply),
            Ok(DryRunResult::DependsOnIndex { probe, denial }) => {
                self.node.submit(Call {
                    spec: command::spec(CommandId::FtInfo),
                    // Permissions do not depend on the database, and only database 0 has indexes.
                    db: 0,
                    args: probe.as_args(),
                    consistency: Consistency::Configured,
                    idempotency: None,
                });
                let (finish, muted) = (ReplyConversion::DryRun(denial), self.muted);
                self.replies.await_other(ResponseAction::Translated {
                    of,
                    finish,
                    due: CommandKind::Read,
                    muted,
                });
            }
        }
    }

    fn verdict(&self, args: Args<'_>) -> Result<DryRunResult, Reply> {
        let (name, command) = (args.at(2), args.at(3));
        let NamedAclUser { name, user } = self
            .user(name)
            .ok_or_else(|| Reply::err(format!("User '{}' not found", shown(name))))?;
        let spec = command::lookup(command).filter(|spec| !spec.flags.has(Flags::INTERNAL));
        let spec =
            spec.ok_or_else(|| Reply::err(format!("Command '{}' not found", shown(command))))?;
        let words = OwnedArgs::new(args.iter_from(3));
        let words = words.as_args();
        subcommands::check(spec, words).1?;
        if let Err(denied) = user.check(spec, words) {
            return Ok(DryRunResult::Final(Reply::Bulk(denied.text(&name, spec, words).into())));
        }
        // `FT._LIST` names no index, and omits the indexes that the user may not read.
        let uses_index = spec.family == command::Family::Search && spec.id != CommandId::FtList;
        if !uses_index || user.is_unrestricted() {
            return Ok(DryRunResult::Final(Reply::Ok));
        }
        let index = words.at(1);
        let missing = b" has no permissions to access all keys of the '";
        let denial = Reply::bulk(&[b"User ", &*name, missing, index, b"' index"].concat());
        let info = OwnedArgs::new([command::spec(CommandId::FtInfo).name.as_bytes(), index]);
        let probe = restrict(info.as_args(), &user.searchable_prefixes(spec, words));
        if spec.id != CommandId::FtCreate {
            return Ok(DryRunResult::DependsOnIndex { probe, denial });
        }
        let declared = Vec::from_iter(declared_prefixes(words).into_iter().map(Vec::from));
        let is_permitted = Request::parse(probe.as_args()).permits(&declared);
        Ok(DryRunResult::Final(if is_permitted { Reply::Ok } else { denial }))
    }
}
