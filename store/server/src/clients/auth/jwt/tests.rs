//! Against keys as OpenSSL writes them.

use std::path::Path;
use std::process::Command as Program;

use store_machine::{Limits, Machine};

use super::*;

fn openssl(folder: &Path, args: &str) {
    let status = Program::new("openssl")
        .args(args.split(' '))
        .current_dir(folder)
        .stderr(std::process::Stdio::null())
        .status()
        .expect("openssl is installed");
    assert!(status.success(), "openssl {args}");
}

fn machine() -> Machine {
    Machine::new(Limits {
        quota_bytes: u64::MAX,
    })
}

fn config(method: &str, public: Option<PathBuf>, private: Option<PathBuf>) -> JwtConfig {
    JwtConfig {
        method: method.to_owned(),
        public_key: public,
        private_key: private,
        ttl: Duration::from_mins(5),
    }
}

fn user(name: &str, revision: u64) -> Actor {
    Actor::User {
        name: name.into(),
        revision,
    }
}

/// A folder with keys of each kind: `NAME.pem` and `NAME.pub`.
fn keys() -> tempfile::TempDir {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path();
    for (name, how) in [
        (
            "rsa",
            "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048",
        ),
        (
            "ec256",
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256",
        ),
        (
            "ec384",
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-384",
        ),
        (
            "ec521",
            "genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-521",
        ),
        (
            "short",
            "genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:512",
        ),
        ("ed", "genpkey -algorithm ed25519"),
        // The older forms: SEC 1 with its parameters before it, PKCS#1.
        ("sec256", "ecparam -name prime256v1 -genkey"),
        ("sec384", "ecparam -name secp384r1 -genkey"),
        ("sec521", "ecparam -name secp521r1 -genkey"),
    ] {
        openssl(path, &format!("{how} -out {name}.pem"));
        openssl(
            path,
            &format!("pkey -in {name}.pem -pubout -out {name}.pub"),
        );
    }
    openssl(path, "rsa -in rsa.pem -traditional -out pkcs1.pem");
    openssl(
        path,
        "req -x509 -new -key rsa.pem -subj /CN=x -days 1 -out certificate.pem",
    );
    openssl(
        path,
        "req -x509 -new -key ec521.pem -subj /CN=x -days 1 -out certificate521.pem",
    );
    std::fs::write(path.join("secret"), "a shared secret").unwrap();
    folder
}

#[test]
fn every_method_signs_and_checks() {
    let folder = keys();
    let file = |name: &str| Some(folder.path().join(name));
    let machine = machine();
    for (method, private, public) in [
        ("RS256", "rsa.pem", Some("rsa.pub")),
        ("RS384", "rsa.pem", None),
        ("RS512", "pkcs1.pem", Some("certificate.pem")),
        ("PS256", "rsa.pem", Some("rsa.pub")),
        ("PS384", "rsa.pem", None),
        ("PS512", "pkcs1.pem", Some("rsa.pub")),
        ("ES256", "ec256.pem", Some("ec256.pub")),
        ("ES256", "sec256.pem", Some("sec256.pub")),
        ("ES384", "ec384.pem", None),
        ("ES384", "sec384.pem", Some("sec384.pub")),
        ("ES512", "ec521.pem", Some("certificate521.pem")),
        ("ES512", "sec521.pem", Some("sec521.pub")),
        ("ES512", "sec521.pem", None),
        ("EdDSA", "ed.pem", Some("ed.pub")),
        ("HS256", "secret", None),
        ("HS384", "secret", None),
        ("HS512", "secret", Some("rsa.pub")),
    ] {
        let public = public.and_then(file);
        let tokens = JwtTokens::load(&config(method, public.clone(), file(private)));
        let tokens = tokens.unwrap_or_else(|error| panic!("{method}: {error} {error:?}"));
        let token = tokens.issue(machine.auth(), "u").unwrap();
        for _again in 0..2 {
            assert_eq!(tokens.check(&token), Ok(user("u", 1)), "{method}");
        }
        // With only the public key, tokens can be verified but not signed.
        if public.is_some() && !method.starts_with("HS") {
            let checks = JwtTokens::load(&config(method, public, None)).unwrap();
            assert_eq!(checks.check(&token), Ok(user("u", 1)), "{method}");
            assert_eq!(checks.issue(machine.auth(), "u"), None, "{method}");
        }
    }
}

/// A store of version 0.6 issued the tokens in `testdata/`, with a TTL of a hundred years.
#[test]
fn tokens_of_an_earlier_release_stay_valid() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/clients/auth/jwt/testdata");
    for method in ["ES256", "ES384", "ES512", "EdDSA", "PS256", "RS256"] {
        let public_key = folder.join(format!("{method}.pub"));
        let tokens = JwtTokens::load(&config(method, Some(public_key), None)).unwrap();
        let token = std::fs::read_to_string(folder.join(format!("{method}.token"))).unwrap();
        assert_eq!(tokens.check(token.trim()), Ok(user("root", 4)), "{method}");
    }
}

#[test]
fn foreign_expired_and_odd_tokens_are_refused() {
    let folder = keys();
    let file = |name: &str| Some(folder.path().join(name));
    let load = |method, key| JwtTokens::load(&config(method, None, file(key))).unwrap();
    let issued = |method, key| load(method, key).issue(machine().auth(), "u").unwrap();
    for (method, key, foreign) in [
        ("ES256", "ec256.pem", "sec256.pem"),
        ("ES512", "ec521.pem", "sec521.pem"),
    ] {
        let tokens = load(method, key);
        let encode = |claims: serde_json::Value| tokens.keys.sign(&claims).unwrap();
        let soon = unix_seconds() + 60;
        let claims = |name: &str, revision: f64, exp: u64| {
            encode(serde_json::json!({ "username": name, "revision": revision, "exp": exp }))
        };
        let good = claims("u", 3.0, soon);
        assert_eq!(tokens.check(&good), Ok(user("u", 3)));
        // A token from another issuer, which may omit the expiry.
        let endless = encode(serde_json::json!({ "username": "u", "revision": 3 }));
        assert_eq!(tokens.check(&endless), Ok(user("u", 3)));
        let payload = good.split('.').nth(1).unwrap();
        for token in [
            String::new(),
            String::from("a.b.c"),
            good[..good.len() - 6].to_owned(),
            good.replacen(
                payload,
                claims("v", 3.0, soon).split('.').nth(1).unwrap(),
                1,
            ),
            claims("u", 3.0, unix_seconds() - 2),
            encode(serde_json::json!({ "username": "u", "exp": soon })),
            encode(serde_json::json!({ "revision": 3, "exp": soon })),
            encode(serde_json::json!({ "username": "u", "revision": 3, "nbf": soon })),
            issued(method, foreign),
            issued("HS256", "secret"),
            // The header of a token that claims to need no signature.
            format!("eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.{payload}."),
        ] {
            assert_eq!(
                tokens.check(&token),
                Err(TokenError::Invalid),
                "{method} {token}"
            );
        }
    }
}

#[test]
fn a_remembered_token_still_begins_and_ends() {
    let it = VerifiedToken {
        name: "u".into(),
        revision: 1,
        validity: 90..100,
    };
    for (now, good) in [(89, false), (90, true), (99, true), (100, false)] {
        assert_eq!(it.actor(now).is_ok(), good, "{now}");
    }
}

#[test]
fn keys_that_do_not_fit_are_refused_with_a_reason() {
    let folder = keys();
    let file = |name: &str| Some(folder.path().join(name));
    for (method, public, private, wanted) in [
        (
            "none",
            None,
            file("rsa.pem"),
            "sign tokens with the method \"none\"",
        ),
        (
            "ES1024",
            None,
            file("ec256.pem"),
            "sign tokens with the method \"ES1024\"",
        ),
        ("RS256", None, None, "load the JWT keys: no key is given"),
        (
            "HS256",
            file("secret"),
            None,
            "load the JWT keys: no key is given",
        ),
        ("RS256", None, file("missing"), "read the JWT key from"),
        ("RS256", None, file("secret"), "not a valid key for RS256"),
        (
            "ES256",
            file("sec256.pub"),
            file("ec256.pem"),
            "does not match the public key",
        ),
        ("RS256", None, file("short.pem"), "1024 to 8192 bits"),
        ("PS256", file("short.pub"), None, "1024 to 8192 bits"),
        (
            "RS256",
            file("short.pub"),
            file("short.pem"),
            "1024 to 8192 bits",
        ),
        ("ES512", None, None, "no key is given"),
        (
            "ES512",
            None,
            file("ec256.pem"),
            "not a valid key for ES512",
        ),
        ("ES512", file("rsa.pub"), None, "not a valid key for ES512"),
        (
            "ES512",
            file("ec256.pub"),
            None,
            "not a valid key for ES512",
        ),
        (
            "ES512",
            file("sec521.pub"),
            file("ec521.pem"),
            "does not match the public key",
        ),
    ] {
        let Err(error) = JwtTokens::load(&config(method, public, private)) else {
            panic!("{method} should have been refused")
        };
        assert!(error.to_string().contains(wanted), "{error}");
        assert!(!error.hint().is_empty());
    }
}
