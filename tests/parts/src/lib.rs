//! Processes, containers and proxies as values: the demo and the end-to-end tests start them. Each value removes its resources when
//! it is dropped: processes by pid, containers by id.

pub mod docker;
pub mod http;
pub mod lock;
pub mod nginx;
pub mod port;
pub mod process;
pub mod programs;
pub mod wait;
pub mod web;
