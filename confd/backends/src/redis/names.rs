//! Pure: Converts between paths and Redis keys, and builds key patterns and notification channels.

/// Maps paths to Redis keys and back.
#[derive(Debug, Clone)]
pub(super) struct Names {
    /// With `/`, keys and paths are identical.
    separator: String,
}

impl Names {
    /// An empty separator means `/`, the original's default.
    pub(super) fn new(separator: &str) -> Self {
        let separator = match separator {
            "" => "/",
            other => other,
        };
        Self {
            separator: separator.to_owned(),
        }
    }

    /// Converts a path prefix to a key prefix.
    pub(super) fn key_prefix(&self, path: &str) -> String {
        if self.separator == "/" {
            // An empty prefix matches all keys, including those without a leading slash.
            return path.to_owned();
        }
        path.trim_start_matches('/').replace('/', &self.separator)
    }

    /// The path of a key.
    pub(super) fn path(&self, key: &[u8]) -> Vec<u8> {
        if self.separator == "/" {
            return key.to_vec();
        }
        match std::str::from_utf8(key) {
            Ok(key) => format!("/{}", key.replace(&self.separator, "/")).into_bytes(),
            Err(_) => key.to_vec(),
        }
    }

    /// The path of a field of a hash.
    pub(super) fn path_of_field(&self, key: &[u8], field: &[u8]) -> Vec<u8> {
        let mut path = self.path(key);
        if !path.ends_with(b"/") {
            path.push(b'/');
        }
        path.extend(self.path(field).strip_prefix(b"/").unwrap_or(field));
        path
    }
}

/// The glob pattern for all keys with this prefix.
pub(super) fn pattern(key_prefix: &str) -> String {
    let mut pattern = String::with_capacity(key_prefix.len() + 1);
    for letter in key_prefix.chars() {
        if matches!(letter, '*' | '?' | '[' | ']' | '\\' | '^') {
            pattern.push('\\');
        }
        pattern.push(letter);
    }
    pattern.push('*');
    pattern
}

/// The channel pattern for notifications about keys with this prefix.
pub(super) fn channel_pattern(database: i64, key_prefix: &str) -> String {
    format!("__keyspace@{database}__:{}", pattern(key_prefix))
}

/// Extracts the key from the name of a notification channel.
pub(super) fn key_of_channel(channel: &str) -> Option<Vec<u8>> {
    let (_, key) = channel.split_once("__:")?;
    Some(key.as_bytes().to_vec())
}

/// Whether a `notify-keyspace-events` value covers every change to strings and hashes.
pub(super) fn covers_all_events(classes: &str) -> bool {
    classes.contains('K')
        && (classes.contains('A')
            || ['g', '$', 'h', 'x', 'e']
                .iter()
                .all(|class| classes.contains(*class)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_keys() {
        for (separator, path, key) in [
            ("", "/app/db", "/app/db"),
            ("/", "/app/db", "/app/db"),
            (":", "/app/db", "app:db"),
            ("::", "/app/db/x", "app::db::x"),
        ] {
            let names = Names::new(separator);
            assert_eq!(names.key_prefix(path), key);
            assert_eq!(names.path(key.as_bytes()), path.as_bytes());
            let field = format!("{path}/user");
            assert_eq!(
                names.path_of_field(key.as_bytes(), b"user"),
                field.as_bytes()
            );
        }
        assert_eq!(Names::new(":").key_prefix("/"), "");
        assert_eq!(Names::new("/").path(b"\xff"), b"\xff");
    }

    #[test]
    fn patterns_and_channels() {
        assert_eq!(pattern(""), "*");
        assert_eq!(pattern("/a[b]*?\\"), "/a\\[b\\]\\*\\?\\\\*");
        assert_eq!(channel_pattern(3, "/a"), "__keyspace@3__:/a*");
        assert_eq!(
            key_of_channel("__keyspace@3__:/a/b__:c"),
            Some(b"/a/b__:c".to_vec())
        );
        assert_eq!(key_of_channel("other"), None);
    }

    #[test]
    fn classes_of_notices() {
        for (classes, all) in [
            ("", false),
            ("AKE", true),
            ("KA", true),
            ("EA", false),
            ("Kg$hxe", true),
            ("Kg$x", false),
            ("K$h", false),
        ] {
            assert_eq!(covers_all_events(classes), all, "{classes}");
        }
    }
}
