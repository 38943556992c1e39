//! Defines the flags and help of `quorate connection`.

use super::shared::{
    ADDR, CONFIG, OUTPUT, PASSWORD, TLS, TLS_CA, TLS_CERT, TLS_KEY, TLS_NAME, USER,
};
use super::table::{CommandSpec, FlagGroup};

pub(crate) const SAVE: CommandSpec = CommandSpec {
    name: "connection save",
    about: "Tests a connection, and saves its settings as the default for other commands",
    after: "The connection is saved in ~/.config/quorate/connection.toml, or under \
        XDG_CONFIG_HOME. The file contains the path of the password file, not the password. Set \
        QUORATE_CONNECTION to use another file, or to `off` to ignore the saved connection.\n\n\
        Flags, environment variables and --config override the saved settings. If you specify an \
        address that is not in the saved list, a command uses none of the saved settings.",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY],
    }],
};

pub(super) const SHOW: CommandSpec = CommandSpec {
    name: "connection show",
    about: "Shows the saved connection",
    families: &[FlagGroup { heading: "Options", flags: &[OUTPUT] }],
    ..SAVE
};

pub(super) const FORGET: CommandSpec = CommandSpec {
    name: "connection forget",
    about: "Deletes the saved connection",
    families: &[],
    ..SAVE
};
