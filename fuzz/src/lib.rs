//! Provides the code that the fuzz targets share: a simple reference engine, a node on a simulated
//! host, a validator for RESP replies, and checks for RDB values and JSON documents.

pub mod frame;
pub mod json;
pub mod model;
pub mod node;
pub mod rdb;
