//! What lists of servers and fixed routes get of a service whose instances differ in their protections.

use std::collections::BTreeMap;

use confd_templates::render::kept::Kept;
use serde_json::{Value, json};

use super::kept_tests::{compiled, record, snapshot};
use super::*;

const LIST: &str =
    "{% for instance in services(name='web', protected=false) %}{{ instance.port }} {% endfor %}";
const FIXED: &str = "{% for route in routes(fixed=[{'host': 'door.example', 'path': '/', 'service': 'web'}]) %}\
    {% if not route.claimed %}{% if route.closed %}{{ route.path }} {% endif %}\
    {% for instance in route.instances %}{{ instance.port }} {% endfor %}{% endif %}{% endfor %}";

#[test]
fn a_second_record_takes_out_only_the_instances_that_its_protection_covers() {
    let route =
        |path: &str, options: Value| json!({"host": "a.example", "path": path, "options": options});
    let allow = || json!({"allow": ["10.0.0.0/8"]});
    let (open, whole) = (route("/", json!({})), route("/", allow()));
    let admin = route("/admin", allow());
    let closed = |path| route(path, json!({"auth": {"users": {}}}));
    let mut lost = whole.clone();
    lost["owned_by"] = "other".into();
    let second =
        |port: u16, routes: &[&Value]| Some(json!({"port": port, "protected_routes": routes}));
    let waiting = json!({"port": 81, "protected_routes": [whole], "origin": {"waits": {"reason": "taken"}},
        "container": {"id": "c", "name": "c", "image": "web", "port": 80, "started_at": ""}});
    // Each row follows the one before with its kept results. The last column is the start of the note.
    #[rustfmt::skip]
    let table = [
        (None, "80", "80", ""),
        (second(80, &[&admin]), "", "/admin 80 80", "service web is left out"),
        (second(81, &[&open]), "80 81", "80 81", ""),
        (second(81, &[&whole]), "", "/", "service web is left out"),
        (second(81, &[&lost]), "80", "80", "a part of service web"),
        (second(81, &[&open, &admin]), "", "/admin 80 81", "service web is left out"),
        (second(81, &[&closed("/")]), "80", "80", "a part of service web"),
        (second(81, &[&open, &closed("/admin")]), "80", "80", "a part of service web"),
        (Some(waiting), "80", "80", ""),
    ];
    let globals = Globals {
        kept: Kept::between_renders(),
        ..Globals::default()
    };
    for (second, listed, fixed, note) in table {
        let first = record("web", "a", "here", &[json!({"routes": [open]})]);
        let mut keys = BTreeMap::from([("/services/web/a".to_owned(), first)]);
        let stored = second.map(|fields| record("web", "b", "here", &[fields]));
        keys.extend(stored.map(|value| ("/services/web/b".to_owned(), value)));
        let [list, _] = [(LIST, listed), (FIXED, fixed)].map(|(text, expected)| {
            let (resource, template) =
                compiled(["{src: t.tera, dest: /d, keys: [/services/]}", text]);
            let output = render(&resource, &*template, &snapshot(&keys), &globals);
            let text = String::from_utf8(output.result.unwrap().to_vec()).unwrap();
            assert_eq!(text.trim(), expected, "{keys:?}");
            output.notes
        });
        let found = list.iter().find(|text| text.contains("would bypass"));
        assert_eq!(
            found.map_or("", |text| &text[..note.len().max(1)]),
            note,
            "{keys:?}"
        );
    }
}
