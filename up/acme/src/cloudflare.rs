//! Creates and deletes TXT records through Cloudflare's API, version 4. Its variables have the names that lego and Traefik use.

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request};
use serde_json::{Value, json};

use crate::https::Https;

const API: &str = "https://api.cloudflare.com/client/v4";
/// The shortest that every plan allows.
const TTL_SECONDS: u32 = 120;

pub(crate) struct Cloudflare {
    api: String,
    /// The credentials for records, and for the list of zones.
    records: HeaderMap,
    zones: HeaderMap,
    https: Https,
}

impl Cloudflare {
    /// Each variable may begin with `CF_` or `CLOUDFLARE_`, and may end in `_FILE`.
    pub(crate) fn new(variable: impl Fn(&str) -> Option<String>) -> Result<Self, String> {
        let setting = |name: &str| -> Result<Option<String>, String> {
            let names = ["CF", "CLOUDFLARE"].map(|prefix| format!("{prefix}_{name}"));
            let given = |name: &String| variable(name).filter(|value| !value.trim().is_empty());
            let text = match names.iter().find_map(|name| given(&format!("{name}_FILE"))) {
                Some(file) => Some(
                    agent::input::read_text(&file)
                        .map_err(|error| format!("read {file}: {error}"))?,
                ),
                None => names.iter().find_map(given),
            };
            Ok(text.map(|text| text.trim().to_owned()))
        };
        let bearer = |token: String| headers([(AUTHORIZATION, format!("Bearer {token}"))]);
        let email = setting("API_EMAIL")?.or(setting("EMAIL")?);
        let records = match (
            setting("DNS_API_TOKEN")?.or(setting("API_TOKEN")?),
            email,
            setting("API_KEY")?,
        ) {
            (Some(token), ..) => bearer(token)?,
            (None, Some(email), Some(key)) => headers([
                (HeaderName::from_static("x-auth-email"), email),
                (HeaderName::from_static("x-auth-key"), key),
            ])?,
            _ => return Err("CF_DNS_API_TOKEN is not set".to_owned()),
        };
        let api = setting("BASE_URL")?.unwrap_or_else(|| API.to_owned());
        Ok(Self {
            api: api.trim_end_matches('/').to_owned(),
            zones: setting("ZONE_API_TOKEN")?.map_or_else(|| Ok(records.clone()), bearer)?,
            records,
            https: Https::new(None),
        })
    }

    /// Returns whether the account has an active zone for the record. Does nothing if the record exists.
    pub(crate) async fn present(&self, record: &str, value: &str) -> Result<bool, String> {
        let Some(path) = self.records_path(record).await? else {
            return Ok(false);
        };
        if self.find(&path, record, value).await?.is_empty() {
            let body = json!({"type": "TXT", "name": record, "content": format!("\"{value}\""), "ttl": TTL_SECONDS});
            self.call(Method::POST, &path, &self.records, body.to_string())
                .await?;
        }
        Ok(true)
    }

    /// Deletes only records with this value.
    pub(crate) async fn cleanup(&self, record: &str, value: &str) -> Result<(), String> {
        if let Some(path) = self.records_path(record).await? {
            for id in self.find(&path, record, value).await? {
                self.call(
                    Method::DELETE,
                    &format!("{path}/{id}"),
                    &self.records,
                    String::new(),
                )
                .await?;
            }
        }
        Ok(())
    }

    /// The path of the records of the nearest active zone. The domain's name servers do not serve a pending or moved one.
    async fn records_path(&self, record: &str) -> Result<Option<String>, String> {
        let parents = record.match_indices('.').map(|(at, _)| &record[at + 1..]);
        for zone in parents.filter(|zone| zone.contains('.')) {
            let found = self
                .call(
                    Method::GET,
                    &format!("/zones?name={zone}"),
                    &self.zones,
                    String::new(),
                )
                .await?;
            let is_active = |one: &&Value| {
                one["status"]
                    .as_str()
                    .is_none_or(|status| status == "active")
            };
            let active = found.as_array().into_iter().flatten().find(is_active);
            if let Some(id) = active.and_then(|one| one["id"].as_str()) {
                return Ok(Some(format!("/zones/{id}/dns_records")));
            }
        }
        Ok(None)
    }

    async fn find(&self, path: &str, record: &str, value: &str) -> Result<Vec<String>, String> {
        let query = format!("{path}?type=TXT&name={record}&per_page=100");
        let listed = self
            .call(Method::GET, &query, &self.records, String::new())
            .await?;
        let has_value = |one: &&Value| {
            one["content"]
                .as_str()
                .is_some_and(|text| text.trim_matches('"') == value)
        };
        let own = listed.as_array().into_iter().flatten().filter(has_value);
        Ok(own
            .filter_map(|one| one["id"].as_str().map(str::to_owned))
            .collect())
    }

    async fn call(
        &self,
        method: Method,
        path: &str,
        login: &HeaderMap,
        body: String,
    ) -> Result<Value, String> {
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.api));
        let request = request
            .header(CONTENT_TYPE, "application/json")
            .body(Bytes::from(body));
        let mut request = request.map_err(|error| error.to_string())?;
        request.headers_mut().extend(login.clone());
        let response = self.https.send(request).await?;
        let mut answer: Value = serde_json::from_slice(&response.body).unwrap_or_default();
        if answer["success"] == true {
            return Ok(answer["result"].take());
        }
        let message = answer["errors"][0]["message"].as_str();
        let message = message.map_or_else(|| response.excerpt(), str::to_owned);
        Err(format!("status {}, {message}", response.status))
    }
}

fn headers<const N: usize>(pairs: [(HeaderName, String); N]) -> Result<HeaderMap, String> {
    let header = |(name, value): (HeaderName, String)| match HeaderValue::try_from(value) {
        Ok(value) => Ok((name, value)),
        Err(_) => Err("the credentials contain a control character".to_owned()),
    };
    pairs.into_iter().map(header).collect()
}
