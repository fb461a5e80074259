//! [pure] Recognizes entries of gliderlabs registrator by their default ids, `<host>:<container>:<port>[:udp]`. Entries
//! with an id from a label cannot be recognized.

use crate::decide::plan::StoredKey;

/// Matches the entries that gliderlabs registrator wrote for this node.
#[derive(Clone, Debug)]
pub(crate) struct UpstreamIds {
    /// The host name followed by a colon.
    host: String,
}

impl UpstreamIds {
    #[must_use]
    pub(crate) fn for_node(node: &str) -> Self {
        Self {
            host: format!("{node}:"),
        }
    }

    /// Whether `id` is a default id of this node.
    pub(super) fn matches_id(&self, id: &str) -> bool {
        let Some(rest) = id.strip_prefix(&self.host) else {
            return false;
        };
        let rest = rest.strip_suffix(":udp").unwrap_or(rest);
        rest.rsplit_once(':').is_some_and(|(container, port)| {
            let mut bytes = container.bytes();
            let first = bytes
                .next()
                .is_some_and(|byte| byte.is_ascii_alphanumeric());
            // The characters that Docker allows in a container name.
            let others = bytes.all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte));
            first && others && port.parse::<u16>().is_ok()
        })
    }

    /// Whether the key is `<service>/<id>` under one of `roots`, with a matching id and an `address:port` value.
    pub(super) fn matches_key(&self, roots: &[String], key: &str, value: &[u8]) -> bool {
        let at = std::str::from_utf8(value).ok();
        let at = at.and_then(|text| text.parse::<std::net::SocketAddr>().ok());
        let below = roots
            .iter()
            .find_map(|root| key.strip_prefix(root.as_str()));
        let id = below.and_then(|below| below.split_once('/'));
        at.is_some() && id.is_some_and(|(_, id)| self.matches_id(id))
    }

    /// Presents an entry as the agent's own, with an empty value. The agent then rewrites it if a container has that
    /// id, and deletes it otherwise.
    pub(super) fn stored_key(mod_revision: i64) -> StoredKey {
        StoredKey {
            value: Vec::new(),
            mod_revision,
            leased: true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_keys_written_by_upstream_are_recognized() {
        let upstreams = UpstreamIds::for_node("h1");
        for (id, wrote) in [
            ("h1:web:80", true),
            ("h1:web_1.a-b:53:udp", true),
            ("h2:web:80", false),
            ("h1:web", false),
            ("h1:-web:80", false),
            ("h1:web:http", false),
            ("h1:a:b:80", false),
            ("web", false),
        ] {
            assert_eq!(upstreams.matches_id(id), wrote, "{id}");
        }
        let roots = ["/services/".to_owned()];
        for (key, value, wrote) in [
            ("/services/web/h1:web:80", "10.0.0.1:80", true),
            ("/services/web/h1:web:80", "{}", false),
            ("/other/web/h1:web:80", "10.0.0.1:80", false),
            ("/services/h1:web:80", "10.0.0.1:80", false),
        ] {
            let found = upstreams.matches_key(&roots, key, value.as_bytes());
            assert_eq!(found, wrote, "{key} = {value}");
        }
    }
}
