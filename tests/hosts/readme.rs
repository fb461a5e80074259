//! Runs the examples of the README. A block `sh h1` runs on that host, and its last line must print the `text` block after it.

use end_to_end::net::Net;
use end_to_end::wait;

use super::projects::Projects;
use super::{MUSTER, hosts_in};
use crate::grants::containers::await_text;
use crate::guides::script::{document, fences, first_missing, spaced};

#[test]
fn the_examples_print_what_the_readme_shows() {
    let net = Net::new(2);
    let [mut first, mut second] = hosts_in(&net);
    let projects = Projects::start_on(&mut first);
    projects.write(
        &first,
        "images",
        "services: {a: {image: nginx}, b: {image: muster}}",
    );
    let page = document("../README.md")
        .replace(
            "docker run ",
            &format!("docker run -v /usr:/usr:ro -v {MUSTER}:/opt/muster:ro "),
        )
        .replace(
            "-v /var/lib/",
            &format!("-v {}/lib/", first.folder().display()),
        );
    let (blocks, mut background, mut outputs) = (fences(&page), Vec::new(), 0);
    for (at, (info, _, commands)) in blocks.iter().enumerate() {
        match (*info, blocks.get(at + 1)) {
            ("sh h1", Some(("text", _, expected))) => {
                let (setup, question) = commands.trim().rsplit_once('\n').unwrap();
                for line in setup.lines() {
                    match line.strip_suffix('&') {
                        Some(line) => background.push(first.spawn(line)),
                        None => drop(first.run(line)),
                    }
                }
                wait::until(question, wait::LONG, || {
                    let printed =
                        Vec::from_iter(first.try_run(question)?.lines().map(str::to_owned));
                    first_missing(&Vec::from_iter(expected.lines().map(spaced)), &printed)
                        .map_or(Ok(()), |_| Err(printed.join("\n")))
                });
                outputs += 1;
            }
            ("sh h1", _) => {
                first.start(commands.trim());
                first.muster().wait_line("muster is up", wait::LONG);
            }
            ("sh h2", _) => second.start(
                &commands
                    .trim()
                    .replace("TOKEN", &first.run("muster invite --quiet")),
            ),
            _ => {}
        }
    }
    assert_eq!(outputs, 4);
    await_text(
        &second,
        "curl --insecure --head https://hello.localhost/",
        "HTTP/2 200",
    );
}
