//! Existing folders, with input that the original confd accepts: started through a link called confd, without a store.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

struct Folder(tempfile::TempDir);

impl Folder {
    fn new() -> Self {
        let folder = Self(tempfile::tempdir().expect("a folder"));
        for name in ["conf.d", "templates", "out"] {
            std::fs::create_dir(folder.path(name)).expect("a folder");
        }
        std::os::unix::fs::symlink(MUSTER, folder.path("confd")).expect("a link");
        folder
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: impl AsRef<[u8]>) {
        std::fs::write(self.path(name), text).expect("a file");
    }

    /// A resource whose template and file are called like it, with more keys.
    fn resource(&self, name: &str, template: impl AsRef<[u8]>, more: &str) {
        let dest = self.path("out").join(name);
        let text = format!(
            "[template]\nsrc = \"{name}\"\ndest = \"{}\"\nkeys = [\"/\"]\n{more}\n",
            dest.display()
        );
        self.write(&format!("conf.d/{name}.toml"), text);
        self.write(&format!("templates/{name}"), template);
    }

    fn run(&self, line: &str) -> Output {
        self.run_as(&self.path("confd"), line)
    }

    fn run_as(&self, program: &Path, line: &str) -> Output {
        let line = line.replace("DIR", &self.0.path().display().to_string());
        Command::new(program)
            .args(line.split_whitespace())
            .env("CONFD_STATE_DIR", self.path("state"))
            .env("DB_HOST", "db1")
            .output()
            .expect("confd runs")
    }

    fn rendered(&self, name: &str) -> Option<Vec<u8>> {
        std::fs::read(self.path("out").join(name)).ok()
    }
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned() + &String::from_utf8_lossy(&output.stdout)
}

const FILE: &str = "-onetime -backend file -file DIR/keys.yaml -confdir DIR";

#[test]
fn input_that_the_original_accepts_is_rendered() {
    let folder = Folder::new();
    folder.write(
        "keys.yaml",
        "a b: blank\n\"k\\\"ü\": odd\ntricky: '{{getv \"/a\"}} %s {# x #}'\nversion: 1.10\nbase: &b {x: 1}\nmore: {<<: *b}\n",
    );
    let cases: [(&str, &[u8], &str, &[u8]); 9] = [
        // Neither the name of a template nor Tera-like text in it matters.
        (
            "haproxy.cfg",
            b"a {# b #} {{getv \"/version\"}}",
            "",
            b"a {# b #} 1.10",
        ),
        ("crlf", b"{{if true}}a\r\n{{end}}b\r\n", "", b"a\r\nb\r\n"),
        ("latin", b"caf\xe9 {{getv \"/a b\"}}", "", b"caf\xe9 blank"),
        ("utf16", b"\xff\xfe{\0{\x001\0}\0}\0", "", b"1"),
        ("mark", b"\xef\xbb\xbfa", "", b"\xef\xbb\xbfa"),
        (
            "odd",
            "{{getv \"/k\\\"ü\"}} {{getv \"/more/x\"}}".as_bytes(),
            "",
            b"odd 1",
        ),
        (
            "values",
            b"{{getv \"/tricky\"}}",
            "",
            b"{{getv \"/a\"}} %s {# x #}",
        ),
        (
            "owner",
            b"x",
            "owner = \"no such user\"\ninterval = 5\nuid = -1",
            b"x",
        ),
        ("Caps", b"x", "Mode = \"0600\"\n[other]\nkey = 1", b"x"),
    ];
    for (name, template, more, _) in &cases {
        folder.resource(name, template, more);
    }
    // A resource is not a configuration file; its keys have no effect there.
    let line =
        format!("{FILE} -config-file DIR/conf.d/odd.toml -log-level INFO -onetime -confdir DIR");
    let output = folder.run(&line);
    assert!(output.status.success(), "{}", text(&output));
    for (name, _, _, expected) in &cases {
        let rendered = folder.rendered(name).unwrap_or_default();
        assert_eq!(rendered, *expected, "{name}");
    }
    for printed in [
        "\"interval\" is not known",
        "template is not known",
        "no such user",
    ] {
        assert!(
            text(&output).contains(printed),
            "{printed}: {}",
            text(&output)
        );
    }
    // Keys of variables by their names.
    let output = folder.run("-onetime -backend env -confdir DIR -resource haproxy.cfg");
    assert!(!output.status.success(), "there is no VERSION");
    folder.resource("env", "{{getv \"/db/host\" \"localhost\"}}", "");
    let resource = std::fs::read_to_string(folder.path("conf.d/env.toml")).expect("a resource");
    folder.write("conf.d/env.toml", resource.replace("\"/\"", "\"DB_HOST\""));
    let output = folder.run("-onetime -backend env -confdir DIR -resource env");
    assert!(output.status.success(), "{}", text(&output));
    assert_eq!(folder.rendered("env").as_deref(), Some(&b"db1"[..]));
}

#[test]
fn one_broken_resource_does_not_affect_twenty_others() {
    let folder = Folder::new();
    folder.write("keys.yaml", "a: 1\n");
    for number in 0..20 {
        folder.resource(&format!("good{number}"), "{{getv \"/a\"}}", "");
    }
    folder.write("conf.d/bad.toml", "[template\n");
    let output = folder.run(FILE);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(text(&output).contains("bad.toml:1"), "{}", text(&output));
    let all = (0..20).all(|number| folder.rendered(&format!("good{number}")).is_some());
    assert!(all, "{}", text(&output));
}

#[test]
fn input_that_the_original_refuses_is_refused() {
    let folder = Folder::new();
    folder.write("keys.yaml", "a: 1\n");
    folder.resource("field", "{{range gets \"/*\"}}{{.Nope}}{{end}}", "");
    let output = folder.run(FILE);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert_eq!(folder.rendered("field"), None);
    // A store that cannot be reached is given up on long before the 30 seconds of muster's own name.
    // A port that was free a moment ago.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    drop(listener);
    let begun = Instant::now();
    let output = folder.run(&format!(
        "-onetime -backend etcdv3 -node http://127.0.0.1:{port} -confdir DIR"
    ));
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    assert!(
        text(&output).contains("no keys within 3s"),
        "{}",
        text(&output)
    );
    assert!(
        begun.elapsed() < Duration::from_secs(30),
        "{:?}",
        begun.elapsed()
    );
    std::fs::remove_dir_all(folder.path("conf.d")).expect("gone");
    let output = folder.run(FILE);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
}

#[test]
fn a_folder_is_checked_before_switching() {
    let folder = Folder::new();
    folder.write("keys.yaml", "a: 1\n");
    let command = format!("reload_cmd = \"touch {}\"", folder.path("ran").display());
    folder.resource("same", "{{getv \"/a\"}}", &command);
    folder.resource("changes", "port {{getv \"/a\"}}", &command);
    folder.resource("new", "x", "interval = 1");
    folder.resource("fails", "{{getv \"/none\"}}", "");
    folder.write("out/same", "1");
    folder.write("out/changes", "port 2");
    let output = folder.run("check-migration DIR -backend file -file DIR/keys.yaml");
    let printed = text(&output);
    assert_eq!(output.status.code(), Some(2), "{printed}");
    let line = |name: &str| {
        let mut lines = printed.lines();
        let line = lines.find(|line| line.starts_with(&format!("{name} ")));
        line.unwrap_or_default().to_owned()
    };
    for (name, parts) in [
        ("same", &["same"][..]),
        (
            "changes",
            &["changes", "\"port 2\" removed, \"port 1\" added"],
        ),
        (
            "new",
            &["there is no such file yet", "\"interval\" is not known"],
        ),
        ("fails", &["fails", "/none"]),
    ] {
        for part in parts {
            assert!(line(name).contains(part), "{part}: {printed}");
        }
    }
    assert!(
        printed.contains("1 of 4 files stay as they are"),
        "{printed}"
    );
    assert_eq!(folder.rendered("changes").as_deref(), Some(&b"port 2"[..]));
    assert!(folder.rendered("new").is_none() && !folder.path("ran").exists());
    assert!(!folder.path("state").exists());
}

const TAGS_ONLY: &str = "{% if exists(key=\"/a\") %}on{% else %}off{% endif %}";

/// Templates whose names do not show their language, in single resources, a set and a `for_each`.
fn folder_of_both_languages() -> Folder {
    let folder = Folder::new();
    folder.write("keys.yaml", "a: 1\nsites: {one: {port: 80}}\n");
    folder.resource("tags", TAGS_ONLY, "");
    let fields = "{% for pair in gets(pattern=\"/a\") %}{{ pair.value }}{% endfor %}";
    folder.resource("fields", fields, "");
    folder.resource("comment", "{# not for the file #}text", "");
    folder.resource("includes", "{% include \"tags\" %}", "");
    folder.resource("go", "{% if a %}{{getv \"/a\"}}{% endif %}", "");
    folder.resource("apache", "%{%Y-%m-%d}t", "");
    folder.resource("named", TAGS_ONLY, "engine = \"gotmpl\"");
    folder.write("templates/site", "{{ vars.each }}");
    let out = folder.path("out").display().to_string();
    let head = "[template]\nkeys = [\"/\"]\n";
    folder.write(
        "conf.d/each.toml",
        format!(
            "{head}src = \"site\"\nfor_each = \"/sites\"\ndest = \"{out}/each-{{{{name}}}}\"\n"
        ),
    );
    let file =
        |src: &str, more: &str| format!("{{src = \"{src}\", dest = \"{out}/set-{src}\"{more}}}");
    let files = [
        file("fields", ", engine = \"tera\""),
        file("go", ""),
        file("tags", ""),
    ];
    folder.write(
        "conf.d/set.toml",
        format!("{head}files = [{}]\n", files.join(", ")),
    );
    folder
}

#[test]
fn a_template_that_is_plainly_tera_is_rendered_as_tera_under_both_names() {
    for is_link in [true, false] {
        let folder = folder_of_both_languages();
        let output = match is_link {
            true => folder.run(FILE),
            false => folder.run_as(Path::new(MUSTER), &format!("confd {FILE}")),
        };
        let printed = text(&output);
        for (name, expected) in [
            ("tags", "on"),
            ("fields", "1"),
            ("comment", "text"),
            ("includes", "on"),
            ("each-one", "one"),
            ("set-fields", "1"),
            ("set-tags", "on"),
            ("set-go", "{% if a %}1{% endif %}"),
            ("go", "{% if a %}1{% endif %}"),
            ("apache", "%{%Y-%m-%d}t"),
            ("named", TAGS_ONLY),
        ] {
            let rendered = folder.rendered(name).unwrap_or_default();
            let rendered = String::from_utf8_lossy(&rendered);
            assert_eq!(rendered, expected, "{name}: {printed}");
        }
        assert!(output.status.success(), "{printed}");
        // tags, fields, comment, includes, each and set.
        assert_eq!(
            printed.matches("is rendered as Tera").count(),
            6,
            "{printed}"
        );
    }
}

#[test]
fn verbs_read_a_tera_template_as_the_agent_does() {
    let folder = Folder::new();
    folder.write("keys.yaml", "a: 1\n");
    folder.resource("tags", TAGS_ONLY, "");
    folder.write("out/tags", "on");
    let run = |verb: &str| {
        let output = folder.run(&format!(
            "{verb} -backend file -file DIR/keys.yaml -confdir DIR"
        ));
        assert!(output.status.success(), "{verb}: {}", text(&output));
        output
    };
    assert_eq!(run("render tags").stdout, b"on");
    assert!(!text(&run("diff")).contains("{%"));
    for verb in ["lint", "doctor", "-check-config", "check-migration DIR"] {
        let printed = text(&run(verb));
        assert!(
            printed.contains("set engine = \"tera\""),
            "{verb}: {printed}"
        );
    }
}

#[test]
fn a_template_of_doubtful_language_changes_no_file() {
    for template in [
        "{% if true %}{{ hostname }}{% endif %}",
        "{% if true %}never closed",
        "{% include \"gone\" %}",
        "{% for s in [1] %}{{ s | nope }}{% endfor %}",
    ] {
        let folder = Folder::new();
        folder.write("keys.yaml", "a: 1\n");
        let reload = format!("reload_cmd = \"touch {}\"", folder.path("ran").display());
        folder.resource("doubt", template, &reload);
        folder.resource("good", "{{getv \"/a\"}}", "");
        folder.write("out/doubt", "live");
        let output = folder.run(FILE);
        let printed = text(&output);
        assert_eq!(folder.rendered("doubt").as_deref(), Some(&b"live"[..]));
        assert!(!folder.path("ran").exists(), "{template}");
        assert_eq!(output.status.code(), Some(1), "{template}: {printed}");
        assert!(printed.contains("set engine = "), "{template}: {printed}");
        assert_eq!(folder.rendered("good").as_deref(), Some(&b"1"[..]));
        for verb in ["lint", "doctor", "diff", "render doubt"] {
            let line = format!("{verb} -backend file -file DIR/keys.yaml -confdir DIR");
            let printed = text(&folder.run(&line));
            assert!(
                printed.contains("set engine = "),
                "{verb}: {template}: {printed}"
            );
        }
    }
}

#[test]
fn a_stray_file_a_stray_word_and_a_repeated_key_are_warnings() {
    let folder = Folder::new();
    folder.resource("app", "{{getv \"/name\"}}", "");
    folder.write("conf.d/notes.yaml", "owner: shop\n");
    folder.write("keys.yaml", "name: first\nname: last\n");
    let output = folder.run("-onetime -confdir DIR -backend file -file DIR/keys.yaml stray -noop");
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{log}");
    assert_eq!(
        std::fs::read_to_string(folder.path("out/app")).expect("the file"),
        "last"
    );
    for warning in [
        "conf.d/notes.yaml is ignored",
        "\"stray\" is not a flag",
        "the last value is used",
    ] {
        assert!(log.contains(warning), "{warning}: {log}");
    }
    folder.write("conf.d/notes.yaml", "src: app\n");
    let output = folder.run("-onetime -confdir DIR -backend file -file DIR/keys.yaml");
    assert_eq!(
        output.status.code(),
        Some(1),
        "an incomplete resource is still an error"
    );
}
