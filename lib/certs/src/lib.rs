//! The certificates that front ends serve: reading them as people have them, choosing one for a host, and sealing their
//! keys for the store. Also the key by which a fleet knows a host. Knows no proxy and no store.
//!
//! Each module imports only from those before it: `pem`, `leaf`, `key`, `sealing`, `bundle`, `choice`, `folder`, `authority`, `supply`, `identity`.

pub mod authority;
pub mod bundle;
pub mod choice;
pub mod folder;
#[cfg(test)]
mod folder_tests;
pub mod identity;
mod key;
pub mod leaf;
mod pem;
pub mod sealing;
pub mod supply;

pub use bundle::Bundle;
pub use leaf::Leaf;
pub use sealing::SealingKey;
pub use supply::Supply;
