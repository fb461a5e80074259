//! A key and its value,
//! as Consul's key-value API returns them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct KvPair {
    pub(super) key: String,
    /// Base64.
    #[serde(default)]
    value: Option<String>,
    pub(super) modify_index: i64,
    #[serde(default)]
    pub(super) session: Option<String>,
}

impl KvPair {
    pub(super) fn value(&self) -> Vec<u8> {
        let text = self.value.as_deref().unwrap_or_default();
        // Consul always sends valid base64.
        STANDARD.decode(text).unwrap_or_default()
    }
}
