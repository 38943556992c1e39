//! Provides what all components of a member share: its configuration, its identity and its data
//! directory.

pub mod cluster_settings;
pub mod config;
pub(crate) mod directories;
pub mod identity;
pub(crate) mod internal_session;
pub(crate) mod join_status;
pub(crate) mod local;
pub(crate) mod mailbox;
pub(crate) mod outcome;
pub(crate) mod presentation;
pub(crate) mod rejection;
pub(crate) mod start_error;
pub(crate) mod volume;
