//! Defines the flags and help of `quorate user`.

use super::shared::{
    CONFIG, DRY_RUN, OUTPUT, PASSWORD, REDIS_ADDR, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
    YES,
};
use super::table::{CommandSpec, Completion, Flag, FlagGroup};

const CONNECTION: FlagGroup = FlagGroup {
    heading: "Connection",
    flags: &[REDIS_ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
};
const NAME: Flag = Flag::word("name", "NAME", "The name of the user.");
const PRESET: Flag = Flag::value(
    "preset",
    "PRESET",
    "The user's permissions, either application, reader or admin. An application reads and \
     writes data, a reader only reads data, and an admin has all permissions.",
)
.offer(Completion::OneOf(&["application", "reader", "admin"]))
.on_command_line_only();
const PREFIX: Flag = Flag::repeated(
    "prefix",
    "TEXT",
    "Limit the preset to the keys and Pub/Sub channels that start with this text. Can be repeated.",
);
const RULE: Flag = Flag::repeated(
    "rule",
    "RULE",
    "An ACL rule to apply after the preset, as in --rule=-flushdb. Can be repeated.",
);
const NEW_PASSWORD: Flag =
    Flag::file("new-password-file", "A file that contains the user's new password.")
        .on_command_line_only();

pub(super) const LIST: CommandSpec = CommandSpec {
    name: "user list",
    about: "Lists the users and their permissions",
    after: "Users are replicated, so a change applies to the whole cluster.\n\n\
        Exit codes: 0 on success, 1 otherwise, 2 for a usage error.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup { heading: "Options", flags: &[OUTPUT] }, CONNECTION],
};

pub(super) const ADD: CommandSpec = CommandSpec {
    name: "user add",
    about: "Adds a user",
    after: "Without --new-password-file, the command generates a password, and prints only that \
        password to standard output. The password cannot be shown again.",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[NAME, PRESET, PREFIX, RULE, NEW_PASSWORD, OUTPUT],
        },
        CONNECTION,
    ],
    ..LIST
};

pub(super) const CHANGE: CommandSpec = CommandSpec {
    name: "user change",
    about: "Changes a user's permissions or password, or disables the user",
    after: "--preset replaces all of the user's permissions, including etcd roles. To prevent a \
        lockout, the only change that you can make to your own user is --new-password-file.",
    families: &[
        FlagGroup {
            heading: "Options",
            flags: &[
                NAME,
                PRESET,
                PREFIX,
                Flag::switch("all-keys", "Extend the preset of a restricted user to all keys.")
                    .on_command_line_only(),
                RULE,
                NEW_PASSWORD,
                Flag::switch("generate-password", "Generate a new password, and print it.")
                    .on_command_line_only(),
                Flag::switch("keep-passwords", "Keep the old passwords valid beside the new one.")
                    .on_command_line_only(),
                Flag::switch("enabled", "Allow new logins, or reject them with --enabled=false.")
                    .on_command_line_only(),
                Flag::switch(
                    "disconnect",
                    "After the change, close the user's Redis connections on all members.",
                )
                .on_command_line_only(),
                OUTPUT,
            ],
        },
        CONNECTION,
    ],
    ..LIST
};

pub(super) const REMOVE: CommandSpec = CommandSpec {
    name: "user remove",
    about: "Removes a user, and closes the user's connections",
    families: &[FlagGroup { heading: "Options", flags: &[NAME, DRY_RUN, YES, OUTPUT] }, CONNECTION],
    ..LIST
};
