//! The operating system services on which a [`Server`](crate::Server) runs.

// Releases up to 0.5.0 exported all of `quorate_env`, so every path in this file must keep working.
// Add an item only if applications need it. Never re-export a module or use a glob, because every
// item that is added to that module later would become part of the library.

pub use quorate_env::{
    BLOCK_BYTES, Blocks, Cipher, Clock, Complaint, CpuLoad, CpuTime, Disk, DiskFile, Env, Expiry,
    Lane, Listener, Mono, Net, OpenMode, Rng, Stream, Tasks, ThreadLoad, Usage,
};

#[doc(hidden)]
pub mod blocks {
    pub use quorate_env::blocks::{BLOCK_BYTES, Blocks};
}

#[doc(hidden)]
pub mod browsers {
    pub use quorate_env::browsers::HEADERS;
}

#[doc(hidden)]
pub mod calendar {
    pub use quorate_env::calendar::utc;
}

#[doc(hidden)]
pub mod cipher {
    pub use quorate_env::cipher::{Cipher, Encrypted, Encrypting, Shown};
}

#[doc(hidden)]
pub mod clock {
    pub use quorate_env::clock::{Clock, Mono, Sleep};
}

#[doc(hidden)]
pub mod complaint {
    pub use quorate_env::complaint::Complaint;
}

#[doc(hidden)]
pub mod disk {
    pub use quorate_env::disk::{
        DirLock, Disk, DiskFile, OpenMode, is_short_of_files, read_file, read_file_into,
        replace_file,
    };
}

#[doc(hidden)]
pub mod io_threads {
    pub use quorate_env::io_threads::IoThreads;
}

/// An in-process network and an in-memory disk.
pub mod local {
    pub use quorate_env::local::{Host, MemoryDisk, Network};
}

#[doc(hidden)]
pub mod mux {
    pub use quorate_env::mux::{
        Detected, PEER_MAGIC, Protocol, TLS_HANDSHAKE, decide, detect, first_byte, heard, replay,
        sniff,
    };
}

#[doc(hidden)]
pub mod net {
    pub use quorate_env::net::{
        Certificate, Connecting, Listener, Net, Resolving, Stream, UNIX_SCHEME, is_named,
    };
}

#[doc(hidden)]
pub mod overlay {
    pub use quorate_env::overlay::Overlay;
}

/// The services of the real operating system.
pub mod real {
    pub use quorate_env::real::{Executor, Shard, Thread, env, run, shard, thread};
}

#[doc(hidden)]
pub mod rng {
    pub use quorate_env::rng::Rng;
}

#[doc(hidden)]
pub mod suite {
    pub use quorate_env::suite::{
        a_file_is_allocated_in_steps_of_any_size, a_file_is_replaced_and_read_as_a_whole,
        a_file_opened_for_reading_refuses_writes, a_gap_reads_as_zeros,
        a_listing_is_sorted_and_marks_directories, a_lock_keeps_others_out_until_dropped,
        a_new_file_is_empty_and_must_not_exist, a_removed_file_lives_on_for_who_has_it_open,
        a_rename_replaces_its_target, allocating_extends_with_zeros_and_never_cuts,
        blocks_are_written_where_they_belong, check, directories_are_created_with_their_parents,
        files_take_what_is_written_or_allocated, free_bytes_are_told,
        parts_are_written_one_behind_the_other, reads_are_short_only_at_the_end,
        setting_the_length_cuts_and_extends, thousands_of_parts_are_written_whole,
        two_handles_see_one_file, what_is_missing_is_not_found, writing_nothing_changes_nothing,
    };
}

#[doc(hidden)]
pub mod tasks {
    pub use quorate_env::tasks::{Job, Lane, Task, Tasks, yield_now};
}

#[doc(hidden)]
pub mod usage {
    pub use quorate_env::usage::{CpuLoad, CpuTime, ThreadLoad, Usage};
}

#[doc(hidden)]
pub mod worker {
    pub use quorate_env::worker::{Job, Permit, Queueing, Worker};
}
