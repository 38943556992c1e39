//! Defines the flags and help of `quorate completions` and `quorate man`.

use super::table::{CommandSpec, Completion, Flag, FlagGroup};

pub(super) const COMPLETIONS: CommandSpec = CommandSpec {
    name: "completions",
    about: "Prints completions for a shell",
    after: "For bash: quorate completions bash > /etc/bash_completion.d/quorate",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[Flag::word("shell", "SHELL", "bash, zsh, fish, elvish or powershell.")
            .offer(Completion::OneOf(&["bash", "zsh", "fish", "elvish", "powershell"]))],
    }],
};

pub(super) const MAN: CommandSpec = CommandSpec {
    name: "man",
    about: "Writes the manual pages",
    after: "To install the pages on this host: quorate man /usr/local/share/man/man1",
    env_prefix: "QUORATE_",
    families: &[FlagGroup {
        heading: "Options",
        flags: &[Flag::word("dir", "DIR", "The output directory, or - to print the main page.")
            .offer(Completion::Directory)],
    }],
};
