//! Pure: Renders one resource: runs its compiled template on its part of a snapshot, inserts the config hash and checks
//! `output_format`.

use std::sync::Arc;

use confd_templates::render::engine::{Globals, Template};
use confd_templates::render::hash::{ContentHash, HASH_PLACEHOLDER};
use confd_templates::render::reads::ReadSet;
use confd_templates::render::tree::Reader;
use store_client::mirror::Snapshot;

use crate::agent::{Fault, FaultKind, Output};
use crate::format::{EMPTY_UPSTREAM_HINT, empty_upstream};
use crate::numbers::render_with_numbers;
use crate::proxy::configured_by;
use crate::resource::{MissingKeys, Resource};
use crate::secrecy::find_secret;
use crate::vars::zeros;

/// Hex digits of the config hash. 128 bits rule out collisions.
const HASH_DIGITS: usize = 32;

/// Replaces each `config_hash()` placeholder with the hash of the text.
fn insert_hash(text: Vec<u8>) -> Vec<u8> {
    // The placeholder starts with a NUL byte, which is rare in files and fast to search for.
    if !text.contains(&0) {
        return text;
    }
    let placeholder = HASH_PLACEHOLDER.as_bytes();
    let find = |text: &[u8]| {
        text.windows(placeholder.len())
            .position(|part| part == placeholder)
    };
    let Some(mut next) = find(&text) else {
        return text;
    };
    let hash = ContentHash::of(&text).to_string();
    let (mut out, mut rest) = (Vec::with_capacity(text.len()), &text[..]);
    loop {
        out.extend(&rest[..next]);
        out.extend(hash[..HASH_DIGITS].bytes());
        rest = &rest[next + placeholder.len()..];
        match find(rest) {
            Some(found) => next = found,
            None => break,
        }
    }
    out.extend(rest);
    out
}

/// Whether the text has the form of a config hash.
pub fn is_hash(text: &str) -> bool {
    text.len() == HASH_DIGITS && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Renders a resource from a snapshot. `globals` describe the host; the resource's `vars` are added here.
pub fn render(
    resource: &Resource,
    template: &dyn Template,
    snapshot: &Snapshot,
    globals: &Globals,
) -> Output {
    let scope = resource.scope();
    let unlisted = scope.unlisted(snapshot);
    let render_with = |vars, proxy| {
        let reader =
            Reader::new(snapshot.clone(), scope.clone()).with_left_out(globals.left_out.clone());
        let reader = reader.with_host(globals.host.clone());
        let reader = reader.with_kept(globals.kept.clone());
        let reader = reader.with_way(resource.reach.clone());
        let globals = Globals {
            vars,
            zeros: zeros(&resource.written_numbers),
            proxy,
            ..globals.clone()
        };
        template.render(reader.with_default(resource.missing_keys.value()), &globals)
    };
    let render_as = |proxy: Option<String>| {
        let render_with = |vars| render_with(vars, proxy.clone());
        let rendered = render_with(resource.vars.clone());
        if rendered.result.is_ok() || rendered.is_over_limit {
            return rendered;
        }
        render_with_numbers(&resource.vars, render_with).unwrap_or(rendered)
    };
    let mut rendered = render_as(None);
    // Often only the text shows who reads it.
    if rendered.reads.has_protected_instance
        && let Ok(text) = &rendered.result
        && let Some(found) = configured_by(resource, text)
    {
        rendered = render_as(Some(format!("{} configures {found}", resource.src)));
    }
    if let Some(routes) = &mut rendered.reads.routes {
        let folders = std::mem::take(&mut routes.side_files).into_iter();
        routes.side_files = folders
            .map(|(name, texts)| (resource.dest.with_file_name(name), texts))
            .collect();
    }
    let kind = if rendered.is_over_limit {
        FaultKind::OverLimit
    } else {
        FaultKind::Failed
    };
    let mut result = rendered
        .result
        .map(insert_hash)
        .map_err(|error| Fault::from(error).with_kind(kind));
    let files = &globals.additions;
    if resource.reach.is_built_in()
        && !(files.files.is_empty() && files.good.is_empty())
        && let (Ok(text), Some(read)) = (&result, &mut rendered.reads.routes)
    {
        let merged = super::additions::apply(
            files,
            &String::from_utf8_lossy(text),
            &globals.left_out,
            read,
        );
        let fault =
            |(line, reason)| Fault::new(format!("merge the additions at line {line}: {reason}"));
        result = merged.map(String::into_bytes).map_err(fault);
    }
    if let Some(backends) = &resource.other_backends
        && let Some(root) = absent_registry(resource, snapshot, &rendered.reads, globals)
    {
        // The first key at or below the root repeats the render.
        rendered.reads.record_tree(&root);
        result = Err(Fault::new(format!(
            "template {} reads services, but backend {backends} has no keys below {root}",
            resource.src
        ))
        .with_hint(format!(
            "services are the registrator's native records, not Consul's catalog: read them from the store, or from \
             the keys that the registrator writes with --layout native. If the registry is here and still empty, \
             create an empty key at {root}, or at the folder below it that `keys` names"
        )));
    }
    if let Some(path) = unlisted
        .iter()
        .find(|path| rendered.reads.depends_on_subtree(path))
    {
        // Retry like a render that depends on the host: the permission may be granted without any key changing.
        rendered.reads.record_host();
        result = Err(Fault::new(format!(
            "template {} reads below {path}, which may not be listed",
            resource.src
        ))
        .with_hint("grant the token permission to list that path, or use --accept-partial"));
    }
    let result = result.and_then(|text| {
        match resource
            .output_format
            .map(|format| format.check_bytes(&text))
        {
            Some(Err(message)) => {
                let empty = empty_upstream(&String::from_utf8_lossy(&text));
                Err(Fault::new(format!("template {}: {message}", resource.src))
                    .maybe_hint(empty.map(|_| EMPTY_UPSTREAM_HINT.to_owned())))
            }
            _ => Ok(Arc::from(text)),
        }
    });
    if let Ok(text) = &result
        && let Some(secret) = find_secret(resource, snapshot, &rendered.reads, text)
    {
        let dest = resource.dest.clone();
        rendered.reads.secret_files.insert(dest, secret);
    }
    rendered.reads.record_secrets = Vec::new();
    Output {
        result,
        reads: rendered.reads,
        notes: rendered.notes,
        waits_for: rendered
            .missing_key
            .filter(|_| resource.missing_keys == MissingKeys::Keep),
    }
}

/// The first registry that the template read and that has never had a key. One that became empty is valid.
fn absent_registry(
    resource: &Resource,
    snapshot: &Snapshot,
    reads: &ReadSet,
    globals: &Globals,
) -> Option<String> {
    let mut reader = Reader::new(snapshot.clone(), resource.scope());
    let is_absent = |root: &&String| {
        let has_keys =
            reader.exists_dir(root) || reader.exists(root) || reader.exists(&format!("{root}/"));
        let name = format!("{}{}{root}", resource.space(), resource.prefix);
        !globals.host.has_seen_registry(&name, has_keys)
    };
    reads.registries.iter().find(is_absent).cloned()
}

#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod kept_tests;
#[cfg(test)]
mod protection_tests;
#[cfg(test)]
mod secrecy_tests;

#[cfg(test)]
mod tests {
    use confd_templates::render::engine::{CompileOptions, for_file};

    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::parse;

    #[test]
    fn config_hash_depends_on_the_surrounding_text() {
        let of = |tera: &str, go: &str| {
            String::from_utf8(rendered("", tera, go).result.unwrap().to_vec()).unwrap()
        };
        let one = of("a {{ config_hash() }}\n", "a {{configHash}}\n");
        let hash = one.trim_start_matches("a ").trim_end();
        assert!(is_hash(hash), "{one}");
        let other = of("b {{ config_hash() }}\n", "b {{configHash}}\n");
        assert!(!other.contains(hash) && !is_hash("x") && !is_hash(&"x".repeat(32)));
        assert_eq!(of("a\n", "a\n"), "a\n");
    }

    #[test]
    fn a_proxy_gets_a_protected_service_only_if_its_template_asks() {
        let routes = serde_json::json!({"protected_routes": [{"host": "a.example", "path": "/",
            "options": {"allow": ["10.0.0.0/8"]}}]});
        let record = kept_tests::record("web", "a", "here", &[routes]);
        let keys = kept_tests::snapshot(&[("/services/web/a".to_owned(), record)].into());
        let consul = "src: t.tmpl\nengine: consul-template";
        let (tera, go) = ("src: t.tera", "src: t.tmpl");
        let nginx = "src: t.tera\nreload: {driver: nginx}";
        #[rustfmt::skip]
        let table = [
            (tera, "count {{ services() | length }}", "count 1"),
            (tera, "listen = {{ services() | length }}", "listen = 1"),
            (tera, "server a:{{ services() | length }}", "server a:0"),
            (tera, "reverse_proxy {{ services() | length }}", "reverse_proxy 0"),
            (nginx, "count {{ services() | length }}", "count 0"),
            (tera, "server a:{{ services(protected='any') | length }}", "server a:1"),
            (tera, "count {{ services(protected=false) | length }}", "count 0"),
            (go, "count {{len services}}", "count 1"),
            (go, "proxy_pass {{len services}}", "proxy_pass 0"),
            (consul, "count {{len (service \"web\")}}", "count 1"),
            (consul, "server a:{{len (service \"web\")}}", "server a:0"),
        ];
        for (settings, text, expected) in table {
            let resource = format!("{settings}\ndest: /d\nkeys: [/services/]");
            let (resource, template) = kept_tests::compiled([&resource, text]);
            let output = render(&resource, &*template, &keys, &Globals::default());
            assert_eq!(&*output.result.unwrap(), expected.as_bytes(), "{text}");
            assert_eq!(
                output.notes.concat().contains("left out"),
                expected.ends_with('0')
            );
        }
    }

    /// The output of a template without any keys under this policy, in both languages.
    fn rendered(policy: &str, tera: &str, go: &str) -> Output {
        let render = |src: &str, text: &str| {
            let resource = format!("src: {src}\ndest: /d\nkeys: [/]\n{policy}\n");
            let resource = parse("r.yaml", &resource, &Defaults::default()).unwrap();
            let sources = [(src.to_owned(), text.as_bytes().to_vec())].into();
            let options = CompileOptions { trim_blocks: true };
            let template = for_file(src, None).compile(src, &sources, &options);
            let snapshot = Snapshot::from_entries(1, Vec::new());
            render(
                &resource,
                &*template.unwrap(),
                &snapshot,
                &Globals::default(),
            )
        };
        let (one, other) = (render("t.tera", tera), render("t.tmpl", go));
        assert_eq!(one.result.as_ref().ok(), other.result.as_ref().ok());
        assert_eq!(one.waits_for, other.waits_for);
        one
    }

    #[test]
    fn a_missing_key_follows_the_missing_keys_policy() {
        let read = ("{{ getv(key='/k') }}", "{{getv \"/k\"}}");
        let own = (
            "{{ getv(key='/k', default='own') }}",
            "{{getv \"/k\" \"own\"}}",
        );
        let broken = (
            "{{ getv(key='/k', default='x') | must_int }}",
            "{{mustInt (getv \"/k\" \"x\") 1 2}}",
        );
        for (policy, (tera, go), text, waits) in [
            ("missing_keys: error", read, None, None),
            ("missing_keys: keep", read, None, Some("/k")),
            ("missing_keys: {default: none}", read, Some("none"), None),
            ("missing_keys: {default: none}", own, Some("own"), None),
            ("missing_keys: keep", own, Some("own"), None),
            // Other errors still fail the render, regardless of missing keys.
            ("missing_keys: keep", broken, None, None),
        ] {
            let output = rendered(policy, tera, go);
            assert_eq!(
                output.result.ok().as_deref(),
                text.map(str::as_bytes),
                "{policy} {tera}"
            );
            assert_eq!(output.waits_for.as_deref(), waits, "{policy} {tera}");
        }
    }
}
