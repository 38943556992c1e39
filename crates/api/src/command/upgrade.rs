//! Refuses calls that a member running an older version would not understand.

use super::{CommandId, Spec};
use crate::acl::{ROLES_FORMAT, User, gives_a_role};
use crate::{Args, Reply};

/// Returns the error for a call that a cluster in this `format` must neither log nor forward.
#[cold]
pub fn format_refusal(format: u64, spec: &'static Spec, args: Args<'_>) -> Option<Reply> {
    // Check the command variant that would be logged, which can depend on the arguments.
    let logged = spec.asked_for(args);
    if logged.format > format {
        let newer = if spec.format > format { spec } else { logged };
        return Some(needs_upgrade(&newer.name.to_ascii_lowercase()));
    }
    if format < ROLES_FORMAT && gives_a_role(spec, args) {
        return Some(Reply::err(
            "roles are unavailable until every member of the cluster runs a version that supports \
             them: upgrade the other members, and start any that are stopped",
        ));
    }
    if spec.id != CommandId::AclPut {
        return None;
    }
    let user = User::decode(args.at(4));
    user.rule_newer_than(format).map(|name| needs_upgrade(&name.escape_ascii().to_string()))
}

/// Returns the error for a command, type or ACL category that needs a newer cluster format.
pub fn needs_upgrade(name: &str) -> Reply {
    Reply::err(format!(
        "'{name}' is unavailable until every member of the cluster runs a version that supports \
         it: upgrade the other members, and start any that are stopped"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::OwnedArgs;
    use crate::command::lookup;

    #[test]
    fn json_commands_and_their_acl_rules_are_refused_before_cluster_format_5() {
        for (line, refused) in [
            ("JSON.GET,k", Some("json.get")),
            ("RESTORE-PIECE,k,0,REPLACE,ReJSON-RL,x", Some("json.restore")),
            ("RESTORE-PIECE,k,0,REPLACE,list,x", None),
            ("ACL.PUT,u,0,0,+@all -@json", Some("@json")),
            ("ACL.PUT,u,0,0,+get ( +@search )", Some("@search")),
            ("ACL.PUT,u,0,0,+json.debug|help", Some("json.debug|help")),
            ("ACL.PUT,u,0,0,~json.get +@read +@versioned -module", None),
        ] {
            let args = OwnedArgs::new(line.split(','));
            let spec = lookup(args.as_args().at(0)).unwrap();
            let refusals = [4, 5].map(|format| format_refusal(format, spec, args.as_args()));
            assert_eq!(refusals, [refused.map(needs_upgrade), None], "{line}");
        }
    }
}
