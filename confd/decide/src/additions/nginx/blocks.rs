//! Pure: Combines the directives of nginx's blocks. nginx refuses a setting that a block has twice, and drops an inherited
//! list, such as all forwarding headers, as soon as a block has one entry of its own.

use confd_templates::render::directives::Directive;

use super::{Block, LOGIN, host_of};

/// The settings that muster or a wider file may have set already, by their names, beginnings and endings.
const SETTINGS: [&str; 20] = [
    "auth_request",
    "charset",
    "default_type",
    "expires",
    "limit_rate",
    "limit_req_log_level",
    "limit_req_status",
    "proxy_cache",
    "proxy_cache_key",
    "proxy_http_version",
    "proxy_intercept_errors",
    "proxy_next_upstream",
    "proxy_redirect",
    "resolver",
    "root",
    "satisfy",
    "server_tokens",
    "ssl_ciphers",
    "ssl_protocols",
    "underscores_in_headers",
];
const SETTING_STARTS: [&str; 3] = ["auth_basic", "gzip", "keepalive_"];
const SETTING_ENDS: [&str; 6] = [
    "_buffering",
    "_buffers",
    "_size",
    "_temp_path",
    "_timeout",
    "_tries",
];

/// The lists to which a block adds instead of replacing them.
const LISTS: [&[&str]; 9] = [
    &["proxy_set_header"],
    &["grpc_set_header"],
    &["add_header"],
    &["proxy_hide_header"],
    &["proxy_ignore_headers"],
    &["error_page"],
    &["limit_req"],
    &["auth_request_set"],
    &["allow", "deny"],
];

/// Whether two directives set the same thing.
fn is_same(one: &Directive, other: &Directive) -> bool {
    let name = one.name();
    name == other.name()
        && match name {
            "add_header" if one.word(1).eq_ignore_ascii_case("set-cookie") => {
                one.words == other.words
            }
            "add_header" | "proxy_set_header" | "grpc_set_header" | "limit_req" => {
                one.word(1).eq_ignore_ascii_case(other.word(1))
            }
            "location" | "include" => one.words == other.words,
            _ => {
                SETTINGS.contains(&name)
                    || SETTING_STARTS.iter().any(|start| name.starts_with(start))
                    || SETTING_ENDS.iter().any(|end| name.ends_with(end))
            }
        }
}

/// Adds the directives that set nothing that the block sets.
pub(super) fn complete<'a>(block: &mut Block, more: impl IntoIterator<Item = &'a Directive>) {
    let count = block.len();
    for one in more {
        if !block[..count].iter().any(|own| is_same(own, one)) {
            block.push(one.clone());
        }
    }
}

/// Adds directives, each in the place of one that sets the same thing.
pub(super) fn replace(block: &mut Block, more: &[Directive]) {
    let mut open = Vec::from_iter(0..block.len());
    for one in more {
        match open.iter().position(|at| is_same(&block[*at], one)) {
            Some(found) => block[open.remove(found)] = one.clone(),
            None => block.push(one.clone()),
        }
    }
}

/// Repeats the lists of the `outer` blocks wherever an inner one has entries of its own.
pub(super) fn inherit(block: &mut Block, outer: &[&Directive]) {
    let (mut own, mut passed) = (Block::new(), outer.to_vec());
    for list in LISTS {
        let is_entry = |one: &Directive| list.contains(&one.name());
        if block.iter().any(is_entry) {
            let inherited = passed.extract_if(.., |one| is_entry(one));
            let new = Vec::from_iter(
                inherited.filter(|one| block.iter().all(|own| own.words != one.words)),
            );
            complete(block, new);
            own.extend(block.iter().filter(|one| is_entry(one)).cloned());
        }
    }
    passed.extend(&own);
    for one in block {
        let is_entered = match one.name() {
            "server" => one.file.is_some() || host_of(one).is_some(),
            "location" => !one.word(2).starts_with(LOGIN),
            name => name == "if" || name == "limit_except",
        };
        // nginx shows no error page for an answer that has a text.
        let has_page = |status: &String| {
            passed.iter().any(|page| {
                page.file.is_some() && page.name() == "error_page" && page.words.contains(status)
            })
        };
        if one.name() == "return"
            && one.file.is_none()
            && one.word(1) >= "400"
            && has_page(&one.words[1])
        {
            one.words.truncate(2);
        }
        if let Some(inner) = one.block.as_mut().filter(|_| is_entered) {
            inherit(inner, &passed);
        }
    }
}
