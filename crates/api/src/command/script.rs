//! Declares the script and function commands. The leader runs a script and logs the resulting
//! writes, so the log never contains a command with the `TRIED` flag.

use super::{CommandId as Id, Cost, Family, Flags, Format, Spec};

/// This family's rows of the command table.
pub(super) const COMMANDS: &[Spec] = &[
    Spec::data(Id::Eval, "EVAL", -3, Family::Scripting, Format(2), Cost::ByElements)
        .write()
        .tried()
        .returns_values()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RW access update"])
        .doc(
            "2.6.0",
            "Depends on the script that is executed.",
            "Executes a server-side Lua script.",
            "script numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::Evalsha, "EVALSHA", -3, Family::Scripting, Format(2), Cost::ByElements)
        .write()
        .tried()
        .returns_values()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RW access update"])
        .doc(
            "2.6.0",
            "Depends on the script that is executed.",
            "Executes a server-side Lua script by SHA1 digest.",
            "sha1 numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::EvalRo, "EVAL_RO", -3, Family::Scripting, Format(2), Cost::ByElements)
        .read()
        .tried()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "Depends on the script that is executed.",
            "Executes a read-only server-side Lua script, on any node.",
            "script numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::EvalshaRo, "EVALSHA_RO", -3, Family::Scripting, Format(2), Cost::ByElements)
        .read()
        .tried()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "Depends on the script that is executed.",
            "Executes a read-only server-side Lua script by SHA1 digest, on any node.",
            "sha1 numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::Script, "SCRIPT", -2, Family::Scripting, Format(2), Cost::ByElements)
        .write()
        .translated()
        .flags(Flags::NO_SCRIPT)
        .doc(
            "2.6.0",
            "Depends on the subcommand.",
            "Manages cached and running scripts.",
            "subcommand [argument ...]",
        )
        .sub(&["EXISTS", "FLUSH", "HELP", "KILL", "LOAD"]),
    Spec::data(Id::Fcall, "FCALL", -3, Family::Scripting, Format(3), Cost::ByElements)
        .write()
        .tried()
        .returns_values()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RW access update"])
        .doc(
            "7.0.0",
            "Depends on the function that is executed.",
            "Calls a function of a library.",
            "function numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::FcallRo, "FCALL_RO", -3, Family::Scripting, Format(3), Cost::ByElements)
        .read()
        .tried()
        .flags(Flags::NO_SCRIPT)
        .counted_keys(2)
        .uses(&["RO access"])
        .doc(
            "7.0.0",
            "Depends on the function that is executed.",
            "Calls a function with the flag no-writes, on any node.",
            "function numkeys [key [key ...]] [arg [arg ...]]",
        ),
    Spec::data(Id::Function, "FUNCTION", -2, Family::Scripting, Format(3), Cost::ByElements)
        .write()
        .translated()
        .flags(Flags::NO_SCRIPT)
        .doc(
            "7.0.0",
            "Depends on the subcommand.",
            "Manages function libraries and running functions.",
            "subcommand [argument ...]",
        )
        .sub(&["DELETE", "DUMP", "FLUSH", "HELP", "KILL", "LIST", "LOAD", "RESTORE", "STATS"]),
];
