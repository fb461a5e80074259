//! Pure: Checks the structure of an nginx configuration: directives are terminated, blocks and quotes are closed, and
//! upstreams have servers. Arguments are left to `nginx -t`.

use confd_templates::render::directives::{self, Directive};

use super::Fault;

pub const EMPTY_UPSTREAM_HINT: &str = "end the loop over the servers with `{% else %}server 127.0.0.1:1 down;{% endfor %}`; in Go, use `{{else}}`";

/// The name of the first upstream without a server.
pub(crate) fn empty_upstream(text: &str) -> Option<String> {
    let all = directives::parse(text, None).ok()?;
    // An upstream is in `http` or `stream`, or at the top of an included file.
    let mut blocks = all.iter().chain(all.iter().flat_map(Directive::children));
    let found =
        blocks.find(|one| one.name() == "upstream" && one.block.is_some() && !has_server(one))?;
    Some(found.word(1).to_owned())
}

/// Included files may contain servers.
fn has_server(upstream: &Directive) -> bool {
    let mut inner = upstream.children().iter();
    inner.any(|one| matches!(one.name(), "server" | "include" | "state"))
}

pub(super) fn check(text: &str) -> Result<(), Fault> {
    check_upstreams(&directives::parse(text, None)?)
}

fn check_upstreams(block: &[Directive]) -> Result<(), Fault> {
    for one in block {
        let inner = one.children();
        if one.name() == "upstream" && one.block.is_some() {
            if let Some(bare) = inner.iter().find(|one| one.words == ["server"]) {
                return Err((bare.line, "a server without an address".to_owned()));
            }
            if !has_server(one) {
                return Err((one.line, format!("upstream {} has no server", one.word(1))));
            }
        }
        check_upstreams(inner)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_validates_structure_but_not_semantics() {
        let good = r#"
# a { comment
events {}
http {
    log_format main '$remote_addr "$request" {x}' ; # one ' more
    map $host $name { ~^(?<sub>.+)\.x$ "${sub}"; default ''; }
    upstream shop { server 10.0.0.1:80; }
    upstream all { zone z 64k; include servers/*.conf; }
    server {
        if ($http_user_agent ~ "a{3}") { return 403; }
        location / { proxy_pass http://${name}shop; set $a\;b c; }
        content_by_lua_block { local t = {}; ngx.say("x") }
    }
}
"#;
        assert_eq!(check(good), Ok(()));
        for (text, line, part) in [
            ("events {\n", 1, "events is not closed"),
            ("a 1;\n}\n", 2, "unmatched }"),
            ("a 1\n", 1, "\"a 1\" does not end in ;"),
            ("http {\n  a 1\n}\n", 2, "does not end in ;"),
            ("a 1;;\n", 1, "missing directive"),
            ("\n{ }\n", 2, "missing directive"),
            ("a 'b;\n", 1, "a quote is not closed"),
            ("a \"b\"c;\n", 1, "after a closing quote"),
            ("\nupstream shop {\n}\n", 2, "upstream shop has no server"),
            ("upstream shop {\n  server ;\n}\n", 2, "without an address"),
            ("a_by_lua_block {\n {}\n", 1, "a block is not closed"),
        ] {
            let (found, cause) = check(text).unwrap_err();
            assert!(
                found == line && cause.contains(part),
                "{text:?}: {found}: {cause}"
            );
        }
    }
}
