//! Defines the flags and help of `quorate member`.

use super::shared::{
    ADDR, CONFIG, DRY_RUN, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER, YES,
};
use super::table::{CommandSpec, Flag, FlagGroup};

const MEMBER: Flag = Flag::word("member", "MEMBER", "The name or address of the member.");
const FORCE: Flag = Flag::switch(
    "force",
    "Proceed even if a majority of the remaining voters is not reachable. The cluster is then \
     unavailable until enough voters return. If they never return, you must use `quorate \
     recover`.",
)
.on_command_line_only();
const NO_WAIT: Flag = Flag::switch(
    "no-wait",
    "Return once the change is committed, without waiting for the node to catch up.",
)
.on_command_line_only();
/// The new node's name. It is never read from the environment, whose variables may configure a
/// local node and would name that node.
const ID: Flag = Flag::value(
    "id",
    "NAME",
    "The expected name of the new node. The command fails if the node at that address has a \
     different name.",
)
.on_command_line_only();
const LEARNER: Flag =
    Flag::switch("learner", "Add the node as a learner, which serves reads but does not vote.")
        .on_command_line_only();

const AFTER: &str = "You can connect to any member, which forwards the request to the leader.\n\n\
    Exit codes: 0 on success, 1 if the request is rejected or its outcome is unknown, 2 for a \
    usage error.\n\n\
    You can also set --addr, --user, --password-file and --output through environment variables, \
    such as QUORATE_ADDR for --addr.";

const fn table(
    name: &'static str,
    about: &'static str,
    families: &'static [FlagGroup],
) -> CommandSpec {
    CommandSpec { name, about, after: AFTER, env_prefix: "QUORATE_", families }
}

const fn family(flags: &'static [Flag]) -> FlagGroup {
    FlagGroup { heading: "Options", flags }
}

pub(super) const LIST: CommandSpec = table(
    "member list",
    "Lists the members, marks unreachable ones, and suggests fixes",
    &[family(&[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT])],
);

pub(super) const ADD: CommandSpec = table(
    "member add",
    "Adds a new node that was started with --data-dir but without --bootstrap or --join",
    &[family(&[
        Flag::word("node", "HOST[:PORT]", "The peer address of the new node."),
        ID,
        LEARNER,
        NO_WAIT,
        ADDR,
        CONFIG,
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const REMOVE: CommandSpec = table(
    "member remove",
    "Permanently removes a member; its name cannot be reused",
    &[family(&[
        MEMBER, FORCE, DRY_RUN, YES, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT,
        TLS_KEY, OUTPUT,
    ])],
);

pub(super) const PROMOTE: CommandSpec = table(
    "member promote",
    "Promotes a learner to a voter once it has caught up",
    &[family(&[
        MEMBER, NO_WAIT, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const DEMOTE: CommandSpec = table(
    "member demote",
    "Demotes a voter to a learner, which continues to serve reads",
    &[family(&[
        MEMBER, FORCE, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const TRANSFER: CommandSpec = table(
    "member transfer",
    "Transfers leadership to the specified member, or to the most up-to-date voter",
    &[family(&[
        Flag::word(
            "member",
            "MEMBER",
            "The name or address of the new leader, or `any` for the most up-to-date voter.",
        )
        .default("any"),
        ADDR,
        CONFIG,
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const REPLACE: CommandSpec = table(
    "member replace",
    "Replaces a member with a new node that is waiting to be added. If the member lost its disk, \
     the new node can reuse the member's name and address",
    &[family(&[
        MEMBER,
        Flag::word(
            "with",
            "HOST[:PORT]",
            "The peer address of the new node. Default: the peer address of the replaced member.",
        )
        .optional(),
        ID,
        DRY_RUN,
        YES,
        NO_WAIT,
        ADDR,
        CONFIG,
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
        OUTPUT,
    ])],
);

const fn setting(name: &'static str, value: &'static str, help: &'static str) -> Flag {
    Flag::value(name, value, help).on_command_line_only()
}

pub(super) const POLICY: CommandSpec = table(
    "member policy",
    "Shows or changes the policy for replacing failed voters automatically. Omitted options keep \
     their current values",
    &[family(&[
        setting(
            "voters",
            "NUMBER",
            "The target number of voters: 3, 5 or 7. Additional nodes join as spares, which are \
             non-voting members that can replace a failed voter. The policy never reduces the \
             number of voters. Required when creating a policy.",
        ),
        setting(
            "replace-after",
            "TIME",
            "How long a voter can be unreachable or make no progress before a spare replaces it. \
             New policies default to 5m.",
        ),
        setting(
            "forget-after",
            "TIME",
            "How long a spare can be unreachable before it is permanently removed. Choose a time \
             longer than any restart. New policies default to `never`.",
        ),
        setting(
            "lead-in",
            "ZONE",
            "The preferred zone for the leader. To clear the preference, pass an empty string.",
        ),
        setting(
            "vote-in",
            "ZONE,...",
            "Allow only members in these zones to be voters. To clear the restriction, pass an \
             empty string.",
        ),
        Flag::switch("remove", "Remove the policy. Spares become learners.").on_command_line_only(),
        ADDR,
        CONFIG,
        USER,
        PASSWORD,
        TLS,
        TLS_CA,
        TLS_NAME,
        TLS_CERT,
        TLS_KEY,
        OUTPUT,
    ])],
);
