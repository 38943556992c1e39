//! Tests random sequences of the administrative operations that the simulator does not cover.

mod backups;
