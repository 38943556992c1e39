//! The flags of `quorate member ...`.

use super::shared::{
    ADDR, CONFIG, DRY_RUN, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER, YES,
};
use super::table::{CommandTable, Family, Flag};

const MEMBER: Flag = Flag::word("member", "MEMBER", "Its name, or its address.");
const FORCE: Flag = Flag::switch(
    "force",
    "Do it even if no majority of the voters could be reached then: nothing is answered until one \
     is back, and if it never is, only `quorate recover` helps.",
)
.on_command_line_only();
const NO_WAIT: Flag = Flag::switch(
    "no-wait",
    "Return when the change is decided, not when the new node has caught up.",
)
.on_command_line_only();
/// Never from the environment: the variables may be those that start a node, and would name that
/// node.
const ID: Flag = Flag::value("id", "NAME", "Its name: another node at that address is refused.")
    .on_command_line_only();
const LEARNER: Flag =
    Flag::switch("learner", "It stays a learner: it serves reads and never votes.")
        .on_command_line_only();

const AFTER: &str = "Any member can be asked; it passes the request on to the leader. Exit code 0 \
    when it is done, 1 when it is refused or not known to be done, 2 for wrong usage. --addr, \
    --user, --password-file and --output can also be given as environment variables (QUORATE_ADDR \
    for --addr).";

const fn table(
    name: &'static str,
    about: &'static str,
    families: &'static [Family],
) -> CommandTable {
    CommandTable { name, about, after: AFTER, env_prefix: "QUORATE_", families }
}

const fn family(flags: &'static [Flag]) -> Family {
    Family { heading: "Options", flags }
}

pub(super) const LIST: CommandTable = table(
    "member list",
    "Shows the members, who is silent, and what can be done about it",
    &[family(&[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT])],
);

pub(super) const ADD: CommandTable = table(
    "member add",
    "Adds a node that waits: started with --data-dir, and with neither --bootstrap nor --join",
    &[family(&[
        Flag::word("node", "HOST[:PORT]", "Where the new node takes peers."),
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

pub(super) const REMOVE: CommandTable = table(
    "member remove",
    "Removes a member for good; its name is never used again",
    &[family(&[
        MEMBER, FORCE, DRY_RUN, YES, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT,
        TLS_KEY, OUTPUT,
    ])],
);

pub(super) const PROMOTE: CommandTable = table(
    "member promote",
    "Gives a learner a vote, as soon as it has caught up",
    &[family(&[
        MEMBER, NO_WAIT, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const DEMOTE: CommandTable = table(
    "member demote",
    "Takes a voter's vote away; it stays as a learner and serves reads",
    &[family(&[
        MEMBER, FORCE, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY,
        OUTPUT,
    ])],
);

pub(super) const TRANSFER: CommandTable = table(
    "member transfer",
    "Hands leadership over, to the given member or to the most advanced voter",
    &[family(&[
        Flag::word("member", "MEMBER", "Its name, or its address; any: the most advanced voter.")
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

pub(super) const REPLACE: CommandTable = table(
    "member replace",
    "Puts a new node that waits in a member's place. After the loss of a disk, it may have that \
     member's name and address",
    &[family(&[
        MEMBER,
        Flag::word(
            "with",
            "HOST[:PORT]",
            "Where the new node takes peers. Default: where the member did.",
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

pub(super) const POLICY: CommandTable = table(
    "member policy",
    "Shows or changes how the cluster replaces lost voters by itself. What is not given stays",
    &[family(&[
        setting(
            "voters",
            "NUMBER",
            "3, 5 or 7. Nodes that join beyond it wait as spares. The policy never lowers the \
             number of voters. A new policy needs this flag.",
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
            "A spare that was silent for so long is removed for good, so it must be longer than \
             any restart. At first: never.",
        ),
        setting("lead-in", "ZONE", "The zone of the leader; '' for any."),
        setting("vote-in", "ZONE,...", "The zones whose members may vote; '' for all."),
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
