//! Flags and values that several commands have.

use super::table::{Family, Flag, Offer};

/// The output format, for every command that shows something.
pub(super) const OUTPUT: Flag = Flag::value("output", "FORMAT", "table, or json for programs.")
    .offer(Offer::OneOf(&["table", "json"]))
    .default("table");
/// Confirms an irreversible command in advance.
pub(super) const YES: Flag =
    Flag::switch("yes", "Do not ask for confirmation at a terminal.").on_command_line_only();
/// Previews an irreversible command.
pub(super) const DRY_RUN: Flag =
    Flag::switch("dry-run", "Show the consequences; change nothing.").on_command_line_only();
/// The nodes to ask.
pub(super) const ADDR: Flag = Flag::list(
    "addr",
    "HOST[:PORT]",
    "A node, where it listens for HTTP clients. Of several, separated by commas, the first that \
     serves is asked.",
)
.default("127.0.0.1:7400");
/// The same for commands that speak the Redis protocol.
pub(super) const REDIS_ADDR: Flag = Flag::list(
    "addr",
    "HOST[:PORT]",
    "A node, where it listens for Redis clients. Of several, separated by commas, the first that \
     serves is asked.",
)
.default("127.0.0.1:7400");
/// Never from the environment: the variable may be that of a node, whose files others can't read.
pub(super) const CONFIG: Flag = Flag::file(
    "config",
    "A TOML file with addr, user, password-file and the settings for TLS; or a node's own file, to \
     ask that node.",
)
.on_command_line_only();
/// The user, for commands that connect to a node.
pub(super) const USER: Flag = Flag::value(
    "user",
    "NAME",
    "The user whose password is in --password-file, if it is not default.",
);
/// The password, for commands that connect to a node.
pub(super) const PASSWORD: Flag = Flag::file("password-file", "The file with the nodes' password.");
/// Whether to use TLS. If the environment has a node's own settings, these work as well.
pub(super) const TLS: Flag = Flag::switch("tls", "The node takes TLS.");
/// The CAs to trust.
pub(super) const TLS_CA: Flag = Flag::file(
    "tls-ca",
    "The CA certificates that the node's certificate is checked with; implies --tls. Default: \
     those of this machine.",
);
/// The expected name in the certificate: needed for tunnels, and when a node is asked at its
/// loopback address.
pub(super) const TLS_NAME: Flag = Flag::value(
    "tls-name",
    "NAME",
    "The name that the node's certificate must have. Default: that in the address.",
);
/// The client's certificate, for nodes that ask for one.
pub(super) const TLS_CERT: Flag =
    Flag::file("tls-cert", "The certificate to show, if the node asks clients for one.");
/// The key for [`TLS_CERT`].
pub(super) const TLS_KEY: Flag = Flag::file("tls-key", "Its private key.");
/// The engines for the keys.
pub(super) const ENGINES: Offer = Offer::OneOf(&["memory", "disk"]);
const NODE: Flag = Flag::value("node", "NAME", "Only this member.").on_command_line_only();
/// The flags of a command that asks every member, or one.
pub(super) const MEMBERS: Family = Family {
    heading: "Options",
    flags: &[NODE, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT],
};
