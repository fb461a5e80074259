//! Watchers, their streams, and the hub that delivers events to them.
//!
//! Uses no sockets, wire encoding or clock. A watcher is either synced (it has received every event) or lagging (it
//! will catch up from history); it never misses events silently.

pub mod batch;
pub mod hub;
mod index;
mod interval;
mod recent;
mod stream;
pub mod watcher;
mod window;
