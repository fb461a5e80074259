use store_client::mirror::Event;

use super::*;

fn files(paths: &[&Path], filter: &str) -> Files {
    Files {
        paths: paths.iter().map(|path| (*path).to_owned()).collect(),
        filter: Glob::parse(filter).unwrap(),
        accept_partial: false,
    }
}

fn keys(files: &Files) -> Vec<String> {
    let keys = files.read().unwrap();
    keys.iter()
        .map(|(key, value)| format!("{key}={value}"))
        .collect()
}

async fn next(source: &mut Box<dyn Source>) -> Event {
    let next = std::future::poll_fn(|context| source.poll_next(context));
    tokio::time::timeout(Duration::from_secs(30), next)
        .await
        .expect("an event")
        .expect("the source is still running")
}

#[test]
fn names_are_paths_and_later_files_win() {
    let home = tempfile::tempdir().unwrap();
    let (low, high) = (home.path().join("low.yaml"), home.path().join("high.json"));
    std::fs::write(
        &low,
        "app:\n  name: low\n  ports: [80, 443]\n  on: true\n  none:\n  rate: 1.5\n  whole: 5.0\n  large: 1e3\n1: one\n",
    )
    .unwrap();
    std::fs::write(
        &high,
        "{\"app\": {\"name\": \"high\"}, \"/slash/\": {\"x\": \"y\"}}",
    )
    .unwrap();
    assert_eq!(
        keys(&files(&[&low, &high], "*")),
        [
            "/1=one",
            "/app/large=1e3",
            "/app/name=high",
            "/app/on=true",
            "/app/ports/0=80",
            "/app/ports/1=443",
            "/app/rate=1.5",
            "/app/whole=5.0",
            "/slash/x=y",
        ]
    );
}

#[test]
fn directory_entries_are_selected_by_the_filter() {
    let home = tempfile::tempdir().unwrap();
    std::fs::create_dir(home.path().join("sub")).unwrap();
    for (name, text) in [
        ("a.yaml", "a: 1"),
        ("b.txt", "{"),
        ("sub/c.yaml", "c: 3"),
        (".hidden.yaml", "h: 4"),
    ] {
        std::fs::write(home.path().join(name), text).unwrap();
    }
    assert_eq!(keys(&files(&[home.path()], "*.yaml")), ["/a=1", "/c=3"]);
    let fault = files(&[home.path()], "*").read().unwrap_err().to_string();
    assert!(fault.contains("b.txt: "), "{fault}");
    let fault = files(&[Path::new("/nonexistent.yaml")], "*")
        .read()
        .unwrap_err();
    assert!(fault.to_string().starts_with("/nonexistent.yaml: "));
}

#[test]
fn content_errors_name_the_file() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("x.yaml");
    let nested = format!("{}1{}", "[".repeat(40), "]".repeat(40));
    let aliases = format!("[&a {}{}]", "x".repeat(500_000), ", *a".repeat(200));
    let long_name = format!("? {}\n: [{}]", "x".repeat(400_000), "1,".repeat(400));
    for (text, part) in [
        (aliases.as_str(), "limit of 64 MiB"),
        (long_name.as_str(), "limit of 128 MiB"),
        ("a: [", "x.yaml: "),
        ("? [1]\n: 2\n", "is not a string"),
        (nested.as_str(), "nested deeper"),
    ] {
        std::fs::write(&path, text).unwrap();
        let fault = files(&[&path], "*").read().unwrap_err().to_string();
        assert!(fault.contains(part), "{fault}");
    }
}

#[tokio::test]
async fn a_saved_file_emits_changes_and_a_broken_one_does_not() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("x.yaml");
    std::fs::write(&path, "a: 1\nb: 2\n").unwrap();
    let backend = files(&[&path], "*");
    let mut source = backend.open(vec![KeyRange::tree("/")], 0);
    let Event::Listed { changes, .. } = next(&mut source).await else {
        panic!("a listing comes first");
    };
    assert_eq!(changes.len(), 2);
    // A new file in place of the old one, as editors do it; broken in between.
    let save = |text: &str| {
        let new = home.path().join("x.new");
        std::fs::write(&new, text).unwrap();
        std::fs::rename(&new, &path).unwrap();
    };
    save("a: [");
    let mut status = source.status();
    status
        .wait_for(|status| status.error.is_some())
        .await
        .unwrap();
    save("a: 1\nc: 3\n");
    let Event::Advanced { snapshot, changes } = next(&mut source).await else {
        panic!("then changes");
    };
    let on_event: Vec<_> = changes
        .iter()
        .map(|change| (change.key.as_ref(), change.after.is_some()))
        .collect();
    assert_eq!(on_event, [(&b"/c"[..], true), (b"/b", false)]);
    assert_eq!(snapshot.iter().count(), 2);
    assert!(
        status
            .wait_for(|status| status.error.is_none())
            .await
            .is_ok()
    );
}

/// Each way to have nothing, after a file with keys and as the first thing seen.
#[tokio::test]
async fn an_empty_file_is_not_treated_as_an_empty_key_set() {
    let home = tempfile::tempdir().unwrap();
    let (folder, path) = (home.path().join("keys"), home.path().join("keys/x.yaml"));
    let other = home.path().join("other.yaml");
    std::fs::write(&other, "other: 1\n").unwrap();
    std::fs::create_dir(&folder).unwrap();
    let backend = files(&[&folder, &other], "*");
    std::fs::write(&path, "a: 1\n").unwrap();
    let mut source = backend.open(vec![KeyRange::tree("/")], 0);
    assert!(matches!(next(&mut source).await, Event::Listed { .. }));
    let mut status = source.status();
    for spoil in [
        &(|| std::fs::write(&path, "").unwrap()) as &dyn Fn(),
        &|| std::fs::remove_file(&path).unwrap(),
    ] {
        spoil();
        let on_event = status.wait_for(|status| status.reason == Some(Reason::Unconfirmed));
        assert!(
            on_event
                .await
                .unwrap()
                .error
                .as_ref()
                .unwrap()
                .contains("is empty")
        );
        std::fs::write(&path, "a: 1\n").unwrap();
        let on_event = status.wait_for(|status| status.error.is_none());
        // No event was emitted meanwhile: the revision is that of the first listing.
        assert_eq!(on_event.await.unwrap().revision, 1);
    }
    // An explicitly empty document is intentional.
    std::fs::write(&path, "{}\n").unwrap();
    let Event::Advanced { snapshot, .. } = next(&mut source).await else {
        panic!("then changes");
    };
    assert_eq!(snapshot.len(), 1);

    // At the start: keys from elsewhere are enough, and none at all are not.
    std::fs::write(&path, "").unwrap();
    let mut source = backend.open(vec![KeyRange::tree("/")], 0);
    assert!(matches!(next(&mut source).await, Event::Listed { .. }));
    let alone = files(&[&folder], "*");
    let source = alone.open(vec![KeyRange::tree("/")], 0);
    let mut status = source.status();
    let on_event = status.wait_for(|status| status.reason == Some(Reason::Unconfirmed));
    assert!(on_event.await.is_ok());
    let accepts = Files {
        accept_partial: true,
        ..alone
    };
    let mut source = accepts.open(vec![KeyRange::tree("/")], 0);
    assert!(matches!(next(&mut source).await, Event::Listed { .. }));
}
