//! [pure] The test request that a service names in its Compose extension `x-muster`, and what the plan says about the test
//! requests of a service. A change of an extension replaces no container, and older hosts never see it.

use std::collections::BTreeSet;

use serde::{Deserialize, Deserializer};
use serde_json::Value;

use crate::probe::Response;

pub(crate) const EXAMPLE: &str = "`x-muster: {test: {host: shop.example.com, path: /products}}`";

/// What is missing follows from the route or the proxy's configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a host and a path")]
pub(crate) struct TestRequest {
    pub(crate) host: Option<String>,
    /// With its query.
    pub(crate) path: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, expecting = "the key `test`")]
struct Extension {
    test: TestRequest,
}

impl TestRequest {
    /// An invalid extension is an obstacle of its service only.
    pub(crate) fn from_extension<'de, D: Deserializer<'de>>(
        extension: D,
    ) -> Result<Option<Result<Self, String>>, D::Error> {
        Ok(Option::<Value>::deserialize(extension)?
            .as_ref()
            .map(Self::read))
    }

    fn read(extension: &Value) -> Result<Self, String> {
        let mut test = Extension::deserialize(extension)
            .map_err(|error| error.to_string())?
            .test;
        // Compose prints each `$` twice.
        test.path = test.path.map(|path| path.replace("$$", "$"));
        let is_word =
            |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
        if let Some(host) =
            (test.host.as_ref()).filter(|host| !is_word(host) || host.contains(['/', '*']))
        {
            return Err(format!("{host:?} is not a host name"));
        }
        if (test.path.as_ref()).is_some_and(|path| !is_word(path) || !path.starts_with('/')) {
            return Err("its path must begin with /, and have spaces and letters outside ASCII percent-encoded".to_owned());
        }
        Ok(test)
    }
}

/// The plan's lines for a served service, given the old version's `responses` to its test requests. A service that is tested by
/// its routes gets none. With `is_http`, the service may speak HTTP.
pub(crate) fn describe(responses: &[Response], has_route: bool, is_http: bool) -> Vec<String> {
    let advice = format!("name a request that clients send, as in {EXAMPLE}");
    let flaw = |(target, result): &Response| match result {
        Ok(..400) => None,
        Ok(status) => Some(format!(
            "the old version answers {status} for {}",
            target.name
        )),
        Err(reason) => Some(format!(
            "the old version does not answer ({reason}) for {}",
            target.name
        )),
    };
    let (failed, passed): (Vec<_>, Vec<_>) = responses
        .iter()
        .partition(|response| flaw(response).is_some());
    let named = failed.iter().find(|(target, _)| target.is_named);
    if let Some(flaw) = named.and_then(|response| flaw(response)) {
        return vec![format!(
            "warning: {flaw}, so that request may miss a bad version; check the host and the path in x-muster"
        )];
    }
    if passed.is_empty() {
        return vec![match failed.first().and_then(|response| flaw(response)) {
            Some(flaw) => format!("warning: {flaw}, so a version that fails its clients' requests may pass; {advice}"),
            None if is_http => format!("warning: it gets no test request, because muster knows no HTTP path that leads to it; {advice}"),
            None => "it gets no test request, because its proxy does not speak HTTP/1 to it; only a healthcheck can show that it works".to_owned(),
        }];
    }
    let shown = passed
        .iter()
        .filter(|(target, _)| target.is_named || !has_route);
    let names: BTreeSet<&String> = shown.map(|(target, _)| &target.name).collect();
    names
        .into_iter()
        .map(|name| format!("its test request is {name}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::deploy::decide::project::Project;
    use crate::deploy::decide::update::tests::probe;

    #[test]
    fn the_extension_names_a_host_and_a_path() {
        for (extension, expected) in [
            (
                "{test: {host: 'a.test:81', path: '/v1?$$top=1'}}",
                "a.test:81/v1?$top=1",
            ),
            ("{test: {path: /v1}}", "/v1"),
            ("{tset: {}}", "unknown field `tset`, expected `test`"),
            (
                "{test: {url: /}}",
                "unknown field `url`, expected `host` or `path`",
            ),
            ("{test: /v1}", "expected a host and a path"),
            ("{test: {host: 'https://a.test'}}", "is not a host name"),
            ("{test: {path: v1}}", "percent-encoded"),
            ("{test: {path: /a b}}", "percent-encoded"),
        ] {
            let text =
                format!("name: p\nservices: {{a: {{x-muster: {extension}}}, b: {{image: b}}}}");
            let all: Project = serde_yaml::from_str(&text).unwrap();
            let found = match all.services["a"].test.clone().unwrap() {
                Ok(test) => test.host.unwrap_or_default() + &test.path.unwrap_or_default(),
                Err(reason) => reason,
            };
            assert!(found.ends_with(expected), "{found}");
            assert_eq!(all.services["b"].test, None);
        }
    }

    #[test]
    fn the_plan_says_what_cannot_be_tested() {
        for (statuses, is_named, has_route, expected) in [
            (&[200][..], false, true, ""),
            (&[404, 302], false, true, ""),
            (&[200], false, false, "its test request is its route"),
            (&[200], true, true, "its test request is its route"),
            (
                &[400],
                false,
                false,
                "warning: the old version answers 400 for its route, so a version",
            ),
            (
                &[404],
                true,
                true,
                "warning: the old version answers 404 for its route, so that request",
            ),
            (&[], false, false, "warning: it gets no test request"),
        ] {
            let mut target = probe("web", 0, &(0..0)).target;
            target.is_named = is_named;
            let responses: Vec<_> = statuses
                .iter()
                .map(|status| (target.clone(), Ok(*status)))
                .collect();
            let lines = describe(&responses, has_route, true).concat();
            assert!(
                lines.starts_with(expected) && lines.is_empty() == expected.is_empty(),
                "{lines}"
            );
        }
    }
}
