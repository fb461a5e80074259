//! The command line selects one file of a `for_each` or of a set by its name, and fails on a name that does not exist.

use end_to_end::agents::Agent;

use super::{Fixture, MUSTER, muster};

#[test]
fn files_are_selected_by_their_names_and_unknown_names_fail() {
    let fixture = Fixture::new(muster());
    let (confdir, endpoint) = (&fixture.confdir, fixture.store.endpoint());
    let out = confdir.output("").display().to_string();
    let sites =
        format!("{{src: site.tera, dest: '{out}/{{{{name}}}}', for_each: /sites, keys: [/sites]}}");
    confdir.write("conf.d/sites.yaml", &sites);
    confdir.write("templates/site.tera", "site {{ vars.each }}\n");
    let set = format!(
        "{{keys: [/sites], files: [{{src: main.tera, dest: {out}/nginx.conf}}, {{src: users.tera, dest: {out}/users.yml}}]}}"
    );
    confdir.write("conf.d/web.yaml", &set);
    confdir.write("templates/main.tera", "main\n");
    confdir.write("templates/users.tera", "users\n");
    fixture.put("/sites/a/port", "1");
    fixture.put("/sites/b/port", "2");
    let run = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        let output = Agent::confd_flags(MUSTER, confdir.path(), &endpoint, &words)
            .command()
            .output();
        let output = output.expect("muster runs");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        (
            output.status.code(),
            text(output.stdout),
            text(output.stderr),
        )
    };
    for (name, content, other) in [
        ("sites/a", "site a\n", "site b"),
        ("web/nginx.conf", "main\n", "users"),
        ("web/users.yml", "users\n", "main"),
    ] {
        let (code, output, _) = run(&format!("render {name}"));
        assert_eq!((code, &*output), (Some(0), content));
        let (code, output, _) = run(&format!("diff {name}"));
        assert!(
            code == Some(2) && output.contains(content) && !output.contains(other),
            "{output}"
        );
        assert_eq!(run(&format!("lint {name}")).0, Some(0));
    }
    for name in ["sits", "sites/c", "web/other.conf"] {
        for verb in ["render", "diff", "history", "--onetime --resource"] {
            let (code, _, error) = run(&format!("{verb} {name}"));
            assert!(
                code == Some(1) && error.contains("there is no resource"),
                "{verb} {name}: {error}"
            );
        }
    }
    assert_eq!(run("--onetime --resource sites/a").0, Some(0));
    let written =
        || ["a", "b", "nginx.conf", "users.yml"].map(|name| confdir.rendered(name).is_some());
    assert_eq!(written(), [true, false, false, false]);
    // A set is replaced as a whole.
    assert_eq!(run("--onetime --resource web/nginx.conf").0, Some(0));
    assert_eq!(written(), [true, false, true, true]);
}
