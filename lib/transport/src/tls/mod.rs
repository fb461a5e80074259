//! Builds rustls server and client configurations from certificate files.
//!
//! `settings.rs` names the files, `material.rs` loads them and `reloader.rs` reloads them. `trust.rs`, `allow.rs` and
//! `address.rs` verify the remote certificate. `policy.rs` selects versions and ciphers, and `self_signed.rs` generates
//! self-signed certificates.

mod address;
mod allow;
pub mod certificate;
mod error;
mod material;
mod pem;
mod policy;
mod reloader;
mod self_signed;
mod settings;
mod trust;

pub use self::address::{AddressMismatch, check_address};
pub use self::allow::Allowed;
pub use self::error::TlsError;
pub use self::material::{Expiry, FileKind, Material, for_http2};
pub use self::policy::{Policy, PolicyError, crypto_provider};
pub use self::reloader::TlsReloader;
pub use self::self_signed::{SelfSigned, SelfSignedPaths};
pub use self::settings::{CertificateFiles, Settings};

pub use tokio_rustls::rustls;
