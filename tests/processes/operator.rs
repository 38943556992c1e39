//! Random sequences of the administrative operations that the simulator does not reach.

mod backups;
