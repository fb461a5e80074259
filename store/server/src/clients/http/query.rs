//! A lenient parser for URL query strings,
//! used by the health endpoints.

/// The decoded parameters, in order.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Query(Vec<(String, String)>);

impl Query {
    /// Parses `a=1&b&a=2`. Invalid escapes are kept as written.
    pub(super) fn parse(query: &str) -> Self {
        Self(
            form_urlencoded::parse(query.as_bytes())
                .into_owned()
                .collect(),
        )
    }

    /// All values of a parameter.
    pub(super) fn all<'q>(&'q self, name: &'q str) -> impl Iterator<Item = &'q str> {
        self.0
            .iter()
            .filter(move |(found, _)| found == name)
            .map(|(_, value)| value.as_str())
    }

    pub(super) fn has(&self, name: &str) -> bool {
        self.all(name).next().is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters() {
        let query = Query::parse("exclude=NOSPACE&verbose&exclude=a%2Fb+c&=x&bad=%zz%4");
        assert_eq!(
            query.all("exclude").collect::<Vec<_>>(),
            ["NOSPACE", "a/b c"]
        );
        assert!(query.has("verbose"));
        assert!(!query.has("serializable"));
        assert_eq!(query.all("bad").collect::<Vec<_>>(), ["%zz%4"]);
        assert_eq!(Query::parse(""), Query::default());
    }
}
