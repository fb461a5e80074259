//! What each kind of label says about plain HTTP and certificates. The tables have the form of `options_tests.rs`.

use super::options_tests::{check_described, labels, with_policies};
use super::policy::file::Format;
use super::*;

fn describe(route: &Route) -> String {
    let certificate = route.options.certificate.as_deref().unwrap_or_default();
    let text = format!("{route} {:?} {certificate}", route.options.tls);
    text.trim_end().to_owned()
}

/// `A` and `B` stand for two routers with one rule, and `P` for Caddy's `reverse_proxy`.
fn check_in(context: &Context, table: &str) {
    let table = table
        .replace("A; ", "R.a.rule=Host(`x.a.test`); ")
        .replace("B; ", "R.b.rule=Host(`x.a.test`); ")
        .replace("P; ", "caddy.reverse_proxy={{upstreams}}; ");
    check_described(context, &table, describe);
}

fn check(table: &str) {
    check_in(&Context::for_all_proxies(), table);
}

#[test]
fn a_router_for_tls_only_requires_it_unless_another_serves_its_rule() {
    check(
        "A; R.a.tls=false -> x.a.test Auto
        A; R.a.entrypoints=web,websecure -> x.a.test Auto
        A; R.a.entrypoints=web -> x.a.test Optional none
        A; R.a.entrypoints=websecure -> x.a.test Required
        A; R.a.tls=true -> x.a.test Required
        A; R.a.entrypoints=web,websecure; R.a.tls.certresolver=le -> x.a.test Required
        A; R.a.entrypoints=web; R.a.middlewares=m; M.m.redirectscheme.scheme=https -> x.a.test Required
        A; R.a.middlewares=m; M.m.redirectregex.regex=^http://(.*); M.m.redirectregex.replacement=https://$1 -> x.a.test Required
        A; B; R.a.entrypoints=web; R.b.tls=true -> x.a.test Optional
        A; B; R.a.tls=true -> x.a.test Optional
        A; B; R.a.entrypoints=web; R.b.tls=true; R.a.middlewares=m; M.m.redirectscheme.scheme=https -> x.a.test Required
        A; B; R.a.entrypoints=web; R.b.tls=true; R.a.middlewares=unknown@file -> x.a.test Required
        A; B; R.a.entrypoints=web; R.b.tls=true; R.b.middlewares=m; M.m.basicauth.users=USER -> x.a.test Required
        A; R.a.tls=true; R.b.rule=Host(`x.a.test`) && PathPrefix(`/p`); R.b.entrypoints=web -> x.a.test Required, x.a.test/p Optional none
        R.a.rule=Host(`a.test`,`x.a.test`); R.a.tls.domains[0].main=a.test; R.a.tls.domains[0].sans=*.b.test,*.A.test -> a.test Required, x.a.test Required *.a.test",
    );
}

#[test]
fn nginx_proxy_orders_only_the_listed_hosts() {
    check(
        "VIRTUAL_HOST=a.test -> a.test Auto none
        VIRTUAL_HOST=a.test,b.test; LETSENCRYPT_HOST=A.test -> a.test Auto, b.test Auto none
        VIRTUAL_HOST=a.test,x.a.test; ACME_HOST=a.test, *.a.test -> a.test Auto, x.a.test Auto *.a.test
        VIRTUAL_HOST=*.a.test; ACME_HOST=*.a.test -> *.a.test Auto
        VIRTUAL_HOST=a.test; ACME_HOST=a.test; LETSENCRYPT_TEST=true -> a.test Auto none
        VIRTUAL_HOST=a.test; ACME_HOST=a.test; HTTPS_METHOD=nohttps -> a.test Optional none
        VIRTUAL_HOST=a.test; ACME_HOST=a.test; HTTPS_METHOD=noredirect -> a.test Optional
        VIRTUAL_HOST=a.test; ACME_HOST=a.test; HTTPS_METHOD=nohttp -> a.test Required
        VIRTUAL_HOST=a.test; ACME_HOST=a.test; ENABLE_HTTP_ON_MISSING_CERT=false -> a.test Required",
    );
}

#[test]
fn a_caddy_site_requires_tls_unless_its_address_is_plain() {
    check(
        "P; caddy=a.test -> a.test Required
        P; caddy=http://a.test b.test:80 -> a.test Optional none, b.test Optional none
        P; caddy=http://a.test https://a.test -> a.test Optional
        P; caddy=http://a.test; caddy.redir=https://{host}{uri} -> a.test Required
        P; caddy=a.test; caddy.tls=off -> a.test Optional none
        P; caddy=a.test; caddy.tls=internal -> a.test Required none
        P; caddy=a.test; caddy.tls=a.crt a.key -> a.test Required none
        P; caddy=a.test; caddy.tls=ann@a.test -> a.test Required
        P; caddy=*.a.test; caddy.tls.dns=cloudflare x -> *.a.test Required
        caddy=*.a.test; caddy.@x=host x.a.test; caddy.reverse_proxy=@x {{upstreams}} -> x.a.test Required *.a.test",
    );
}

#[test]
fn own_labels_and_policies_replace_what_other_labels_imply() {
    let own = "policies: {secure: {tls: required}, wild: {certificate: '*.a.test'}}";
    let caddyfile = "(local) {\n tls internal\n}";
    check_in(
        &with_policies(&[(own, Format::Yaml), (caddyfile, Format::Caddyfile)]),
        "muster.route=a.test; m.certificate=None -> a.test Auto none
        muster.route=a.test,x.a.test; m.certificate=*.A.test -> a.test Auto, x.a.test Auto *.a.test
        muster.route=x.a.test; m.certificate=x.a.test ->
        muster.route=x.a.test; m.policy=wild -> x.a.test Auto *.a.test
        A; R.a.tls=true; m.tls=optional -> x.a.test Optional
        A; R.a.tls=true; m.tls=auto; m.certificate=none -> x.a.test Auto none
        A; R.a.entrypoints=web; R.a.middlewares=secure@file -> x.a.test Required
        P; caddy=a.test; m.tls=optional -> a.test Optional
        P; caddy=http://a.test; caddy.import=secure -> a.test Required
        P; caddy=a.test; caddy.import=local -> a.test Required none
        VIRTUAL_HOST=x.a.test; m.policy=secure,wild -> x.a.test Required *.a.test",
    );
    for (text, fault) in [
        ("muster.route=a.test; m.certificate=*.a.test", "covers none"),
        ("caddy=a.test; m.tls=no", "is not auto"),
    ] {
        let faults = Claims::new(&labels(text), &[]).faults;
        assert!(faults.concat().contains(fault), "{text}: {faults:?}");
    }
}

#[test]
fn an_entry_point_gives_its_redirect_and_its_wildcards_to_its_routers() {
    let text = "entryPoints: {web: {http: {redirections: {entryPoint: {to: websecure}}}},
        websecure: {http: {tls: {domains: [{main: a.test, sans: ['*.a.test']}]}}}}";
    check_in(
        &with_policies(&[(text, Format::Yaml)]),
        "A; R.a.entrypoints=web -> x.a.test Required
        A; B; R.a.entrypoints=web; R.b.entrypoints=websecure -> x.a.test Required *.a.test",
    );
}
