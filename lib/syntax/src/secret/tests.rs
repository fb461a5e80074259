//! Names and values that are secret, and similar ones that are not.

use super::*;

/// The lines of `table` for which the guess is not `expected`.
fn misjudged(table: &str, expected: bool) -> Vec<&str> {
    let is_wrong = |line: &&str| {
        let (name, value) = line.split_once('=').unwrap();
        has_secret(name, value) != expected
    };
    rows(table).filter(is_wrong).collect()
}

fn rows(table: &str) -> impl Iterator<Item = &str> {
    let lines = table.lines().map(str::trim);
    lines.filter(|line| !line.is_empty() && !line.starts_with('#'))
}

#[test]
fn settings_of_common_applications_have_the_right_evidence() {
    for (table, expected) in [
        (include_str!("cases/harmless.txt"), None),
        (include_str!("cases/weak.txt"), Some(Evidence::Weak)),
        (include_str!("cases/strong.txt"), Some(Evidence::Strong)),
    ] {
        let is_wrong = |line: &&str| {
            let (name, value) = line.split_once('=').unwrap();
            evidence(name, &value.replace("\\n", "\n")) != expected
        };
        let wrong: Vec<_> = rows(table).filter(is_wrong).collect();
        assert_eq!(wrong, [""; 0], "expected {expected:?}");
    }
}

#[test]
fn a_setting_counts_alike_as_a_key_in_json_and_in_a_file() {
    for (table, expected) in [
        (include_str!("cases/harmless.txt"), false),
        (include_str!("cases/weak.txt"), true),
        (include_str!("cases/strong.txt"), true),
    ] {
        let is_wrong = |line: &&str| {
            let (name, value) = line.split_once('=').unwrap();
            // Only a key's own name explains a random value, or has folders.
            let is_comparable =
                !name.contains('/') && !value.contains(['"', '\\']) && !has_secret("", value);
            let texts = [
                format!(r#"{{"a": 1, "{name}": "{value}"}}"#),
                format!("a: 1\n{name}: {value}\n"),
                format!("[a]\n{name} = \"{value}\" # b\n"),
            ];
            is_comparable && texts.iter().any(|text| has_secret("", text) != expected)
        };
        assert_eq!(rows(table).filter(is_wrong).collect::<Vec<_>>(), [""; 0]);
    }
}

#[test]
fn a_name_or_a_value_reveals_a_secret() {
    let table = r#"KEY=x
            PASSWORD_POSTGRES=x
            ROLE_KEY_ASYMMETRIC=x
            JWTSECRET=x
            API_KEYS=a,b
            TOKEN2=x
            DB_PASS=1234
            DBPASS=x
            DBPWD=x
            ADMINPASS=x
            SMTPPASS2=x
            USERPASS=x
            ROOTPW=x
            PROXY_PASS=x
            DB_PASS=summer:2024
            WALLET_MNEMONIC=apple river stone
            SEED_PHRASE=apple river stone
            WALLET_SEED=x
            PAT=x
            PIN=4711
            LICENCE=AB-12
            SIGNING=379abb252621f34b318190bd49b614ae
            /shop/stripe_key=x
            /shop/accessKey=x
            /shop/signing_salt=x
            /shop/api_keys/stripe=x
            /shop/users=ann:$apr1$H6uskkkW$IgXLP6ewTrSuBkTrqE8wj/
            /shop/config=smtp_key: x
            x-internal-auth=hunter22
            cookie=session=x
            OPTS=-v --password x
            HOOK_ADDRESS=https://chat.test/q7RzK2mVx9LpT4wYb8NcD3fH
            ACCOUNT_CREDENTIALS=x
            SECRET_ID=6a174c20-f6de-a53c-74d2-6018fcceff64
            HEX_64_APP=0a1b
            BASIC_AUTH=ann:x
            DB_DSN=mongodb://ann:x@mongo:27017
            CACHE_URL=redis://:x@redis
            DB=ann:x@tcp(db:3306)/shop
            SENTRY=https://0123456789abcdef0123456789abcdef@sentry.test/1
            DB=Server=db;User Id=ann;Password=x
            DB=host=db password=x dbname=shop
            FEED_URL=https://feed.test/a?page=1&api_key=x
            ACCOUNT={"type": "account", "private_key": "x"}
            CHECK_HEADER={"Authorization":["Basic eA=="]}
            UPSTREAM=Bearer x
            IDENTITY=-----BEGIN EC PRIVATE KEY-----
            WEBHOOK_URL=https://chat.test/T1/B2/q7RzK2mVx9LpT4wYb8NcD3fH
            PASSWORD_HOST=q7RzK2mVx9LpT4wYb8NcD3fH"#;
    assert_eq!(misjudged(table, true), [""; 0]);
}

#[test]
fn harmless_attributes_stay() {
    let table = r#"REGION=us-east-1
            KEY=
            VERSION=1.2.3
            COMMIT=379abb252621f34b318190bd49b614aed9818716
            INSTANCE=6a174c20-f6de-a53c-74d2-6018fcceff64
            CLIENT_ID=q7RzK2mVx9LpT4wYb8NcD3fH
            PUBLIC_KEY=q7RzK2mVx9LpT4wYb8NcD3fH
            CLASS=MyOrderProcessingServiceV2
            IMAGE=shop:1@sha256:379abb25
            ROUTING_KEY=orders.created
            KEYSPACE=shop
            KEYCLOAK_REALM=shop
            BYPASS=cache
            CACHEBYPASS=images
            COMPASS=north
            OVERPASS=eu
            PASSIVE=ftp
            PASSTHROUGH=tls
            WALLET_ADDRESS=GuUdPHj3dnafbFvF2gMscCVAMCd4NvSE5ktsrbdAvT4E
            SEED_NODES=a,b
            COMPAT=v1
            NOTE=the password is elsewhere
            AUTHOR=ann@shop.test
            CONTACT=mailto:ann@shop.test
            AUTH=basic
            AUTH=http://auth:8080
            OPTS=-v --token --key /certs/a.pem
            URL=https://shop.test:8443/@ann?tab=keys
            /nginx/proxy_pass=backend:80
            /site/title=Key features
            /ssh/keys/ann=ssh-ed25519 AAAAC3NzaC1lZDI1NTE5q7RzK2mVx9LpT4wYb8NcD3fH ann
            /tls/ca=-----BEGIN CERTIFICATE----- q7RzK2mVx9LpT4wYb8NcD3fH -----END CERTIFICATE-----
            GIT_SHA=379abb252621f34b318190bd49b614aed9818716
            KEY=/certs/shop.pem
            REPOSITORY=ssh://git@git.test/shop
            DB_URL=postgres://db:5432/shop?sslmode=require
            CHECK_HEADER={"X-Probe":["1"]}"#;
    assert_eq!(misjudged(table, false), [""; 0]);
}

#[test]
fn short_words_count_only_where_they_name_a_password() {
    let secret = "/s/DB_PASS /db/pass /db/pass/host dbPass PGPASS requirepass MYSQL_PWD rootpwd pass2 \
                      DB_PASS_PROD smtp.pass PROXY_PASS /proxy/pass /a/Password X-Auth-Token";
    for name in secret.split(' ') {
        assert!(names_secret(name, "1234"), "{name}");
    }
    let harmless = "bypass proxy_cache_bypass proxy_pass /nginx/proxy_pass proxy_pass_header fastcgi_pass \
                        ProxyPassReverse passHostHeader ssl-passthrough PASS_THROUGH passive compass passport /db/user";
    for name in harmless.split(' ') {
        assert!(!names_secret(name, "1234"), "{name}");
    }
}

#[test]
fn only_the_password_of_a_url_is_hidden() {
    for (text, expected) in [
        ("postgres://u:pw@db/x", "postgres://u:*@db/x"),
        ("redis://:12345@h:1/a@b", "redis://:*@h:1/a@b"),
        ("a://me@x.org:p@s:ö@h?to=a@b", "a://me@x.org:*@h?to=a@b"),
        ("a://u:p/w#?@[::1]:1", "a://u:*@[::1]:1"),
        ("\"a://u:1@h,b://v:2@i\" c@d", "\"a://u:*@h,b://v:*@i\" c@d"),
        ("'a://h/x?user=u&password=p'", "'a://h/x?user=u&password=*'"),
        ("host=h password=p user=u", "host=h password=* user=u"),
        ("Server=h;Pwd=p;", "Server=h;Pwd=*;"),
        ("u:p@tcp(h:3306)/db", "u:*@tcp(h:3306)/db"),
        ("a://h:1;pwd=p@q;user=u", "a://h:1;pwd=*;user=u"),
    ] {
        assert_eq!(hide_credentials(text).replace(REDACTED, "*"), expected);
    }
    for text in [
        "https://registry:443/@scope/name",
        "ssh://git@host:22/a",
        "http://[::1]:80/@a",
        "http://h/a:b@c?bypass=1",
        "http://h:80 me@x.org",
        "a://u:@h ://",
    ] {
        assert_eq!(hide_credentials(text).replace(REDACTED, "*"), text);
    }
}

#[test]
fn a_value_keeps_its_harmless_parts() {
    for (value, expected) in [
        (
            r#"{"x-api-key":"a\"b","x-env":"prod"}"#,
            r#"{"x-api-key":"*","x-env":"prod"}"#,
        ),
        (
            r#"{"secrets": {"db": ["x"]}, "port": 80}"#,
            r#"{"secrets": *, "port": 80}"#,
        ),
        (
            r#"{"a":"{\"token\":\"x\"}"}"#,
            r#"{"a":"{\"token\":\"*\"}"}"#,
        ),
        (
            r#"["ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="]"#,
            r#"["ann:*"]"#,
        ),
        (
            "user: ann\npassword: a b\nport: 80",
            "user: ann\npassword: *\nport: 80",
        ),
        ("a://u:q7RzK2mVx9LpT4wYb8NcD3fH@h/ö", "a://u:*@h/ö"),
        ("seed ab/q7RzK2mVx9LpT4wYb8NcD3fH+cd= ö", "seed * ö"),
        ("/up?token=x&page=1", "/up?token=*&page=1"),
        ("run --access-key x -v", "run --access-key * -v"),
        ("ann:x@db:5432", "ann:*@db:5432"),
        ("pay with sk_live_abc, ö", "pay with *, ö"),
        (r#"{"login":"ann:hunter2"}"#, r#"{"login":"ann:*"}"#),
    ] {
        assert_eq!(hide("", value).replace(REDACTED, "*"), expected);
    }
}

#[test]
fn a_message_loses_only_credentials() {
    let key = "-----BEGIN PRIVATE KEY-----\nMIIE\n-----END PRIVATE KEY-----";
    for (text, expected) in [
        (&*format!("a\n{key}\nb"), "a\n*\nb"),
        (
            r#"{"a":"\"-----BEGIN EC PRIVATE KEY-----\nMI\"","b":1}"#,
            r#"{"a":"\"*\"","b":1}"#,
        ),
        (
            r#""GET \"http://h/?api_key=x\" failed""#,
            r#""GET \"http://h/?api_key=*\" failed""#,
        ),
        (
            "user ann password $6$saltsalt$abcdefghijklmnop\n",
            "user ann password *\n",
        ),
        ("set-header a 'Bearer hunter22'", "set-header a 'Bearer *'"),
    ] {
        assert_eq!(hide_credentials(text).replace(REDACTED, "*"), expected);
    }
    for text in [
        r#"getv(key="/db/password") failed"#,
        "rewrite ^ /$1$is_args$args;",
        "Bearer $http_authorization, or a Bearer token",
    ] {
        assert_eq!(hide_credentials(text), text);
    }
}

proptest::proptest! {
    #[test]
    fn any_text_can_be_hidden(text in r#"(token|key|pwd|login|sk_live_|s|1|/|\$\{|Bearer |://|-----|BEGIN |PRIVATE KEY|@tcp\(|\$6\$|[=:@"'\\{\[\]}?&; \nöa\u{a0}-]){0,24}"#) {
        proptest::prop_assert_eq!(hide("", &text).contains(REDACTED), has_secret("", &text));
    }
}

#[test]
fn an_invitation_in_a_message_is_hidden() {
    let message = hide_credentials("--proxy \"muster1_AAAAbbbb-CCCC_dddd1234eeee\" is invalid");
    assert_eq!(message, "--proxy \"muster1_[redacted]\" is invalid");
}
