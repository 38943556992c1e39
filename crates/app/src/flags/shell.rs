//! Defines the flags and help of `quorate completions` and `quorate man`.

use super::table::{CommandTable, Completion, Family, Flag};

pub(super) const COMPLETIONS: CommandTable = CommandTable {
    name: "completions",
    about: "Prints completions for a shell",
    after: "For bash: quorate completions bash > /etc/bash_completion.d/quorate",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[Flag::word("shell", "SHELL", "bash, zsh, fish, elvish or powershell.")
            .offer(Completion::OneOf(&["bash", "zsh", "fish", "elvish", "powershell"]))],
    }],
};

pub(super) const MAN: CommandTable = CommandTable {
    name: "man",
    about: "Writes the manual pages",
    after: "To install the pages on this host: quorate man /usr/local/share/man/man1",
    env_prefix: "QUORATE_",
    families: &[Family {
        heading: "Options",
        flags: &[Flag::word("dir", "DIR", "The output directory, or - to print the main page.")
            .offer(Completion::Directory)],
    }],
};
