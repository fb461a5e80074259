//! What the ACME orderer keeps in the store, so that its successor continues where it stopped and commands can show its
//! progress. All times are Unix seconds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Followed by the certificate's name; the values are [`Order`].
pub const ORDER_PREFIX: &str = "/muster/certificates/orders/";
/// Followed by a name that is to be ordered now. The orderer deletes the key when it starts or refuses.
pub const REQUEST_PREFIX: &str = "/muster/certificates/requests/";
/// The refusal of a request for such a name. The orderer then deletes the name's [`Order`], if it has no history.
pub const NOT_NEEDED: &str = "no route needs a certificate for it from the CA";
/// Followed by a hash of the directory's URL; the values are [`Account`].
pub const ACCOUNT_PREFIX: &str = "/muster/certificates/accounts/";
/// The election of the orderer. Each candidate's key lies below it and holds the key of its [`Account`].
pub const ELECTION: &str = "/muster/certificates/orderer";

/// The history of one name at one CA.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Order {
    pub version: u32,
    pub directory: String,
    /// The order in progress.
    pub pending: Option<Pending>,
    /// An order that cannot be continued, and for which a certificate may exist. It is looked up before each new order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub uncollected: Option<Pending>,
    /// Why the last attempt failed, in plain words.
    pub error: Option<String>,
    /// Why the last request of a user was not followed.
    pub refusal: Option<String>,
    /// Failed attempts since the last certificate.
    pub failures: u32,
    /// The times of the last few failures, oldest first.
    pub failed_at: Vec<i64>,
    /// The times of the last few certificates, oldest first.
    pub issued_at: Vec<i64>,
    /// No attempt is made before this, unless a user requests one.
    pub retry_at: i64,
    /// No attempt at all is made before this: the CA's `Retry-After`.
    pub limited_until: i64,
    /// The time that was chosen within the CA's renewal window (RFC 9773).
    pub renew_at: Option<i64>,
    /// When the CA is asked for that window again.
    pub ask_at: i64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Pending {
    pub since: i64,
    /// The sealed PEM of the new certificate's private key.
    pub key: String,
    /// The order at the CA, which knows its step; `None` until the CA has answered.
    pub url: Option<String>,
    /// The value of a TXT record that may exist and must be removed.
    pub txt: Option<String>,
    /// The URL of the account that owns the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub account: Option<String>,
    /// When the CA was last asked to issue. From then on, a certificate for `key` may exist.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub finalized_at: Option<i64>,
    /// From then on, [`Account::credentials`] of the owner. No other account may download the certificate.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub credentials: Option<String>,
    /// The URL of the issued certificate, which outlasts that of the order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<String>,
    /// The CA of an [`Order::uncollected`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub directory: Option<String>,
    /// Since when the CA has denied the order or garbled its answers, without a break.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub doubted_since: Option<i64>,
}

/// The account at one CA, and the state that concerns all names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Account {
    pub version: u32,
    pub directory: String,
    /// Sealed JSON with the account's URL and private key.
    pub credentials: Option<String>,
    /// How often in a row the CA has refused `credentials`.
    pub refusals: u32,
    /// Why the CA cannot be used, in plain words.
    pub error: Option<String>,
    pub failures: u32,
    /// The CA gets no request before this.
    pub retry_at: i64,
    /// Whether `retry_at` is the CA's own `Retry-After`.
    pub is_limited: bool,
    /// Why names are not ordered, by service.
    pub held_back: BTreeMap<String, String>,
}
