//! The guides as mdBook makes a book of them: it prints no warning, and its links, whose anchors it makes by a rule of its own,
//! lead somewhere. It has the help of every command.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;

use end_to_end::programs;

use super::MUSTER;

/// Values of an attribute in a page, as written.
fn attribute<'a>(page: &'a str, name: &str) -> impl Iterator<Item = &'a str> {
    let begin = format!(" {name}=\"");
    let pieces: Vec<&str> = page.split(&begin).skip(1).collect();
    pieces.into_iter().filter_map(|rest| rest.split('"').next())
}

/// The path in the book of the `file` to which `page` links.
fn resolve(page: &str, file: &str) -> String {
    if file.is_empty() {
        return page.to_owned();
    }
    let mut path = Vec::from_iter(page.split('/'));
    path.pop();
    for part in file.split('/') {
        match part {
            ".." => drop(path.pop()),
            "." => {}
            name => path.push(name),
        }
    }
    path.join("/")
}

/// The pages below `folder` of the built `book`, by their paths in it.
fn pages_in(book: &Path, folder: &Path) -> BTreeMap<String, String> {
    let mut pages = BTreeMap::new();
    for entry in std::fs::read_dir(folder).expect("the book").flatten() {
        let path = entry.path();
        if path.is_dir() {
            pages.extend(pages_in(book, &path));
        } else if path.extension().is_some_and(|end| end == "html") {
            let name = path.strip_prefix(book).expect("a path in the book");
            let page = std::fs::read_to_string(&path).expect("a page");
            pages.insert(name.display().to_string(), page);
        }
    }
    pages
}

/// Links of these pages that lead nowhere.
fn broken(pages: &BTreeMap<String, String>) -> Vec<String> {
    let mut broken = Vec::new();
    for (name, page) in pages {
        for link in attribute(page, "href").filter(|link| !link.contains("://")) {
            let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
            let file = resolve(name, file);
            let leads = match pages.get(&file) {
                Some(page) => anchor.is_empty() || attribute(page, "id").any(|id| id == anchor),
                None => !file.ends_with(".html"),
            };
            if !leads {
                broken.push(format!("{name}: {link}"));
            }
        }
    }
    broken
}

#[test]
fn a_link_to_a_missing_page_or_heading_is_broken() {
    let pages = [
        (
            "a.html",
            r##"<a href="b.html#x"> <a href="b.html"> <a href="c.html"> <a href="#y">"##,
        ),
        (
            "b.html",
            r##"<h1 id="x"> <a href="https://c.d/e.html#f"> <a href="b.css">"##,
        ),
    ];
    let pages = pages.map(|(name, page)| (name.to_owned(), page.to_owned()));
    assert_eq!(
        broken(&BTreeMap::from(pages)),
        ["a.html: c.html", "a.html: #y"]
    );
}

#[test]
fn the_guides_are_a_book() {
    let folder = tempfile::tempdir().expect("temporary folder");
    let output = Command::new(programs::client_packages("mdbook").join("bin/mdbook"))
        .arg("build")
        .arg("--dest-dir")
        .arg(folder.path())
        .env("MUSTER", MUSTER)
        .current_dir(programs::source())
        .output()
        .expect("mdbook runs");
    let stderr = String::from_utf8_lossy(&output.stderr).into_owned();
    let unhealthy = stderr.contains("WARN") || stderr.contains("ERROR");
    assert!(output.status.success() && !unhealthy, "{stderr}");
    let pages = pages_in(folder.path(), folder.path());
    assert!(pages["index.html"].contains("id=\"common-questions\""));
    for (page, command, flag) in [
        ("up", "muster-up", "--proxy-keep"),
        ("store", "muster-store", "--data-dir"),
        ("drain", "muster-drain", "--unless-last"),
        ("confd", "muster-confd-lint", "--additions"),
        ("ctl", "muster-ctl-lease-keep-alive", "--once"),
    ] {
        let page = &pages[&format!("reference/commands/{page}.html")];
        let (_, rest) = page
            .split_once(&format!("id=\"{command}\""))
            .expect(command);
        let help = rest.split("</pre>").next().unwrap_or_default();
        assert!(help.contains(flag), "{command}: {help}");
    }
    // `muster up` starts this hidden command.
    assert!(!pages.contains_key("reference/commands/proxy-guard.html"));
    let broken = broken(&pages);
    assert!(broken.is_empty(), "{broken:#?}");
}
