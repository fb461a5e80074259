//! Pure: The templates of confd: keys and records become routes, and then text.
//!
//! Each module imports only from those before it: `routing`, `render`.

pub mod render;
pub mod routing;
