use super::*;
use crate::route::Options;
use crate::route::auth::tests::ANN;

const ADDRESSES: [&str; 4] = ["10.1.0.1/32", "10.2.0.1/32", "192.0.2.1/32", "::1/128"];

fn allowlist(networks: &[&str]) -> Access {
    Protection::Allowlist(networks.iter().map(ToString::to_string).collect()).into()
}

fn password(user: &str) -> Access {
    Protection::Password(Auth::parse(&ANN.replace("ann", user)).unwrap()).into()
}

fn login(host: &str) -> Access {
    let login = ForwardAuth {
        host: host.to_owned(),
        port: 80,
        uri: "/".to_owned(),
        ..ForwardAuth::default()
    };
    Protection::Login(login).into()
}

fn both(mut access: Access, more: &Access) -> Access {
    _ = access.tighten(more);
    access
}

/// Each single access, and each pair of them.
fn examples() -> Vec<Access> {
    let single = [
        Access::Open,
        Access::closed("a typo"),
        allowlist(&["10.0.0.0/8"]),
        allowlist(&["10.1.0.0/16", "192.0.2.0/24"]),
        allowlist(&["::1/128"]),
        allowlist(&ALL_ADDRESSES),
        password("ann"),
        password("bob"),
        login("a"),
        login("b"),
    ];
    let pairs = single
        .iter()
        .flat_map(|first| single.iter().map(|second| both(first.clone(), second)));
    pairs.collect()
}

/// For each combination of an address, a user and a login service that knows the client: whether it is served.
fn served(access: &Access) -> Vec<bool> {
    let mut all = Vec::new();
    for address in ADDRESSES {
        for user in ["", "ann", "bob"] {
            for host in ["", "a", "b"] {
                let passes = |protection: &Protection| match protection {
                    Protection::Allowlist(networks) => {
                        !inside(&[address.to_owned()], networks).is_empty()
                    }
                    Protection::Password(auth) => auth.users(&["bcrypt"])[0].0 == user,
                    Protection::Login(login) => login.host == host,
                };
                all.push(!access.is_closed() && access.protections().iter().all(passes));
            }
        }
    }
    all
}

fn serves_no_more(narrow: &Access, wide: &Access) -> bool {
    served(narrow)
        .into_iter()
        .zip(served(wide))
        .all(|(narrow, wide)| wide || !narrow)
}

#[test]
fn an_access_covers_another_only_if_it_serves_no_further_client() {
    let all = examples();
    for access in &all {
        assert!(
            access.covers(access) && access.covers(&Access::Open),
            "{access:?}"
        );
        assert_eq!(
            access.is_protected(),
            served(access).contains(&false),
            "{access:?}"
        );
        for other in all.iter().filter(|other| access.covers(other)) {
            assert!(
                serves_no_more(access, other) && access.replaces(other),
                "{access:?} {other:?}"
            );
        }
    }
}

#[test]
fn no_change_loosens_an_access() {
    let all = examples();
    for access in &all {
        for more in &all {
            let tightened = both(access.clone(), more);
            assert!(
                tightened.covers(access) && tightened.covers(more),
                "{access:?} {more:?}"
            );
            let mut heir = access.clone();
            heir.inherit(more);
            assert!(heir.covers(access), "{access:?} {more:?}");
        }
    }
}

#[test]
fn only_protections_that_exclude_each_other_close_a_route() {
    let office = allowlist(&["10.1.0.0/16", "192.0.2.0/24"]);
    for (access, more, reason) in [
        (password("ann"), password("ann"), None),
        (password("ann"), login("a"), None),
        (allowlist(&["10.0.0.0/8"]), office.clone(), None),
        (
            password("ann"),
            password("bob"),
            Some("two different authentication settings"),
        ),
        (
            login("a"),
            login("b"),
            Some("two different forward auth services"),
        ),
        (
            allowlist(&["::1/128"]),
            office,
            Some("no address in common"),
        ),
        (
            Access::closed("the first"),
            Access::closed("the second"),
            Some("the first"),
        ),
    ] {
        let found = both(access, &more);
        assert_eq!(found.is_closed(), reason.is_some(), "{found:?}");
        assert!(
            found
                .closed_reason()
                .unwrap_or_default()
                .ends_with(reason.unwrap_or_default())
        );
    }
}

#[test]
fn only_a_protection_of_the_same_kind_replaces_another() {
    assert!(password("bob").replaces(&password("ann")));
    assert!(!password("bob").covers(&password("ann")));
    assert!(!password("bob").replaces(&login("a")));
    assert!(!password("bob").replaces(&Access::closed("a typo")));
}

#[test]
fn the_options_of_version_0_8_keep_their_bytes() {
    let users = r#""auth":{"users":{"ann":"$apr1$Nrd0QJO5$76RXggrPkOZlfhQmzlMKQ0"}}"#;
    let closed = r#""auth":{"users":{},"reason":"a typo"}"#;
    let rest = r#""allow":["10.0.0.0/8"],"forward_auth":{"host":"sso","port":80,"uri":"/"}"#;
    for (fields, is_closed) in [
        (String::new(), false),
        (users.to_owned(), false),
        (rest.to_owned(), false),
        (
            format!(r#""tls":"required",{users},{rest},"compress":true"#),
            false,
        ),
        (closed.to_owned(), true),
        (r#""auth":{"users":{}}"#.to_owned(), true),
        (
            format!(r#""prefix":"/a",{closed},{rest},"priority":1"#),
            true,
        ),
    ] {
        let json = format!("{{{fields}}}");
        let options: Options = serde_json::from_str(&json).unwrap();
        assert_eq!(options.access.is_closed(), is_closed, "{json}");
        assert_eq!(serde_json::to_string(&options).unwrap(), json);
    }
}

#[test]
fn unknown_stored_passwords_close_the_route() {
    for json in [
        r#"{"auth":{"users":{"a":"x\nb:y"}}}"#,
        r#"{"auth":{"forward":"x"}}"#,
    ] {
        assert!(serde_json::from_str::<Access>(json).unwrap().is_closed());
    }
}
