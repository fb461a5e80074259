use proptest::prelude::*;

use super::*;

#[test]
fn route_texts_are_parsed() {
    for (text, want) in [
        ("shop.example.com", "shop.example.com /"),
        (" Shop.Example.COM. ", "shop.example.com /"),
        ("shop.example.com/", "shop.example.com /"),
        ("shop.example.com/api", "shop.example.com /api"),
        ("shop.example.com/api/", "shop.example.com /api/"),
        ("*.example.com", "*.example.com /"),
        ("*", "_ /"),
        ("_", "_ /"),
        ("/api", "_ /api"),
        ("*/api", "_ /api"),
        ("bücher.example", "xn--bcher-kva.example /"),
        ("*.Bücher.example", "*.xn--bcher-kva.example /"),
        ("my_app.localhost", "my_app.localhost /"),
        ("10.0.0.5", "10.0.0.5 /"),
    ] {
        let route = Route::parse(text).unwrap_or_else(|why| panic!("{text}: {why}"));
        assert_eq!(format!("{} {}", route.host, route.path), want, "{text}");
        assert_eq!(route.check(), Ok(()));
    }
}

#[test]
fn an_invalid_route_is_refused_with_a_reason() {
    for (text, part) in [
        ("", "is empty"),
        ("/", "is empty"),
        (
            "\"shop.example.com\"",
            "has quotes in its value; write shop.example.com",
        ),
        ("`shop.example.com`", "write shop.example.com"),
        (
            "https://shop.example.com/",
            "is a URL; write shop.example.com",
        ),
        (
            "http://shop.example.com:8080/api?x=1",
            "write shop.example.com/api",
        ),
        (
            "shop.example.com:8080",
            "must not have a port; write shop.example.com",
        ),
        ("[::1]", "contains a colon"),
        ("shop.*", "has an unsupported pattern"),
        ("~^www\\..+$", "has an unsupported pattern"),
        ("a b.example", "whitespace"),
        ("a\nb.example", "whitespace or a control character"),
        ("a;b.example", "an invalid character"),
        ("a,b.example", "an invalid character"),
        ("-a.example", "a dash"),
        ("a..example", "an empty label"),
        (&format!("{}.example", "a".repeat(64)), "longer than 63"),
        (&"a.".repeat(200), "longer than 253"),
        ("a.example/x y", "it contains ' '"),
        ("a.example/x;y", "it contains ';'"),
        ("a.example/x{y", "it contains '{'"),
        ("a.example/$host", "it contains '$'"),
        ("a.example/x%20y", "it contains '%'"),
        ("a.example/a\n}", "it contains '\\n'"),
        ("a.example//x", "proxies normalise away"),
        ("a.example/../x", "proxies normalise away"),
    ] {
        let why = Route::parse(text).unwrap_err().to_string();
        assert!(why.contains(part), "{text:?}: {why}");
    }
}

#[test]
fn patterns_cover_names() {
    for (pattern, host, want) in [
        ("a.test", "a.test", true),
        ("a.test", "b.a.test", false),
        ("*.a.test", "b.a.test", true),
        ("*.a.test", "c.b.a.test", true),
        ("*.a.test", "*.b.a.test", true),
        ("*.a.test", "*.a.test", true),
        ("*.a.test", "a.test", false),
        ("*.a.test", "ba.test", false),
        ("b.a.test", "*.a.test", false),
        ("_", "a.test", true),
        ("*.a.test", "_", false),
    ] {
        assert_eq!(covers(pattern, host), want, "{pattern} {host}");
    }
}

fn safe(text: &str) -> bool {
    let odd = |char: char| !(char.is_ascii_alphanumeric() || "*_-./~@+,=:".contains(char));
    !text.is_empty() && !text.contains(odd)
}

proptest! {
    /// For any label text, the result contains no character that a proxy reads as syntax.
    #[test]
    fn no_text_becomes_syntax(host in "\\PC{0,20}|[a-c.*;{}\"'$# \n\\\\]{0,12}", path in "(/\\PC{0,12})?|/[a-c/;{}\"'$# \n\\\\]{0,12}") {
        if let Ok(route) = Route::parse(&format!("{host}{path}")) {
            prop_assert!(safe(&route.host) && safe(&route.path), "{route:?}");
            prop_assert_eq!(route.check(), Ok(()));
            let upstream = route.upstream();
            prop_assert!(upstream.chars().all(|char| matches!(char, 'a'..='z' | '0'..='9' | '.' | '-' | '_')), "{}", upstream);
            let stripped = route.with_strip();
            prop_assert_eq!(stripped.check(), Ok(()));
        }
    }

    #[test]
    fn groups_of_servers_have_names_of_their_own(one in "[ab_]{1,3}(/[ab5f_X/~-]{0,5})?", other in "[ab_]{1,3}(/[ab5f_X/~-]{0,5})?") {
        if let (Ok(one), Ok(other)) = (Route::parse(&one), Route::parse(&other)) {
            let same = one.upstream() == other.upstream();
            prop_assert_eq!(same, one.match_key() == other.match_key(), "{} {}", one, other);
        }
    }
}

#[test]
fn a_certificate_is_none_or_a_wildcard_that_covers_the_host() {
    for (name, is_valid) in [
        ("none", true),
        ("*.example.com", true),
        ("*.Example.com", false),
        ("*.com", false),
        ("*.example.org", false),
        ("a.example.com", false),
        ("", false),
    ] {
        let mut route = Route::parse("a.example.com").unwrap();
        route.options.certificate = Some(name.to_owned());
        assert_eq!(route.check().is_ok(), is_valid, "{name}");
    }
}
