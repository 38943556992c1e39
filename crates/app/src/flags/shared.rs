//! Defines the flags that several commands share, such as the connection and output options.

use super::table::{Completion, Flag, FlagGroup};

/// The output format, for every command that shows something.
pub(super) const OUTPUT: Flag =
    Flag::value("output", "FORMAT", "The output format, either table or json.")
        .offer(Completion::OneOf(&["table", "json"]))
        .default("table");
/// Confirms an irreversible command in advance.
pub(super) const YES: Flag =
    Flag::switch("yes", "Do not ask for confirmation at a terminal.").on_command_line_only();
/// Selects keys by prefix, together with [`DATABASE`].
pub(super) const PREFIX: Flag =
    Flag::repeated("prefix", "TEXT", "Select the keys that start with this text. Can be repeated.");
/// Selects entire databases, or the database of [`PREFIX`].
pub(super) const DATABASE: Flag = Flag::repeated(
    "database",
    "NUMBER",
    "Select all keys of this database. Can be repeated. With --prefix, specifies the one database \
     that contains the prefixes instead, which is 0 by default.",
);
/// Previews an irreversible command.
pub(super) const DRY_RUN: Flag =
    Flag::switch("dry-run", "Show the consequences without changing anything.")
        .on_command_line_only();
/// The HTTP addresses of the nodes to contact.
pub(super) const ADDR: Flag = Flag::list(
    "addr",
    "HOST[:PORT]",
    "The HTTP address or URL of a node. With a comma-separated list, the command uses the first \
     available node.",
)
.default("127.0.0.1:7400");
/// The node addresses, for commands that use the Redis protocol.
pub(super) const REDIS_ADDR: Flag = Flag::list(
    "addr",
    "HOST[:PORT]",
    "The Redis address or URL of a node. With a comma-separated list, the command uses the first \
     available node.",
)
.default("127.0.0.1:7400");
/// The configuration file. It is never read from the environment, where the variable may refer to a
/// node's file that other users can't read.
pub(super) const CONFIG: Flag = Flag::file(
    "config",
    "A TOML file with connection settings: addr, user, password-file and the TLS settings. You \
     can also pass a node's configuration file to connect to that node.",
)
.on_command_line_only();
/// The user, for commands that connect to a node.
pub(super) const USER: Flag = Flag::value(
    "user",
    "NAME",
    "The user to authenticate as, with the password in --password-file. Default: the user \
     `default`.",
);
/// The password, for commands that connect to a node.
pub(super) const PASSWORD: Flag = Flag::file("password-file", "A file that contains the password.");
/// Enables TLS. A node's own TLS settings in the environment are accepted too.
pub(super) const TLS: Flag = Flag::switch("tls", "Connect with TLS.");
/// The CAs to trust.
pub(super) const TLS_CA: Flag = Flag::file(
    "tls-ca",
    "The CA certificates for verifying the node's certificate. Implies --tls. Default: the \
     system's CA certificates.",
);
/// The expected name in the certificate: needed for tunnels, and when a node is asked at its
/// loopback address.
pub(super) const TLS_NAME: Flag = Flag::value(
    "tls-name",
    "NAME",
    "The host name to expect in the node's certificate. Default: the host in --addr.",
);
/// The client's certificate, for nodes that ask for one.
pub(super) const TLS_CERT: Flag =
    Flag::file("tls-cert", "The client certificate to present if the node requests one.");
/// The key for [`TLS_CERT`].
pub(super) const TLS_KEY: Flag = Flag::file("tls-key", "The private key for --tls-cert.");
/// The engines for the keys.
pub(super) const ENGINES: Completion = Completion::OneOf(&["memory", "disk"]);
const NODE: Flag =
    Flag::value("node", "NAME", "Limit the command to this member.").on_command_line_only();
/// The flags of a command that asks every member, or one.
pub(super) const MEMBERS: FlagGroup = FlagGroup {
    heading: "Options",
    flags: &[NODE, ADDR, CONFIG, USER, PASSWORD, TLS, TLS_CA, TLS_NAME, TLS_CERT, TLS_KEY, OUTPUT],
};
