use super::*;

/// 180 KiB: a page that loads at once over a slow line, and an image that has better things to hold.
const BYTES_MAX: usize = 180 * 1024;

fn get(path: &str) -> Response<Bytes> {
    let request = Request::get(path).body(Bytes::new()).unwrap();
    serve(&request, Bytes::from_static(b"{}"))
}

#[test]
fn every_referenced_file_is_served() {
    let mut checked = 0;
    for file in FILES {
        assert_eq!(get(&format!("/ui/{}", file.name)).body(), file.text);
        // `from "./x.js"`, `href="x"`, `src="x"`: a file that is only in the folder would be missing in a browser.
        for (before, after) in [("from \"./", '"'), ("href=\"", '"'), ("src=\"", '"')] {
            for part in file.text.split(before).skip(1) {
                let name = part.split(after).next().unwrap();
                if name.starts_with('#') {
                    continue;
                }
                assert_eq!(
                    get(&format!("/ui/{name}")).status(),
                    200,
                    "{}: {name}",
                    file.name
                );
                checked += 1;
            }
        }
    }
    assert!(checked > 40, "{checked}");
    let folder = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/page")).unwrap();
    assert_eq!(folder.count(), FILES.len());
}

#[test]
fn the_page_is_small_and_self_contained() {
    let bytes: usize = FILES.iter().map(|file| file.text.len()).sum();
    assert!(bytes < BYTES_MAX, "{bytes} bytes");
    for file in FILES {
        for foreign in ["https://", "//cdn", "eval(", "innerHTML", "style=\""] {
            assert!(!file.text.contains(foreign), "{}: {foreign}", file.name);
        }
    }
}

#[test]
fn paths_methods_and_etags_are_handled() {
    assert_eq!(get("/ui/").headers()[CONTENT_TYPE], HTML);
    assert_eq!(get("/ui/").headers()[CONTENT_SECURITY_POLICY], POLICY);
    assert_eq!(get("/ui").headers()[LOCATION], PATH_PREFIX);
    assert_eq!(get("/ui/../Cargo.toml").status(), 404);
    assert_eq!(get("/ui/session.json").body(), "{}");
    let request = Request::post("/ui/").body(Bytes::new()).unwrap();
    assert_eq!(serve(&request, Bytes::new()).status(), 405);
    let request = Request::post(REPORT).body("[".into()).unwrap();
    assert_eq!(serve(&request, Bytes::new()).status(), 400);
    let tag = get("/ui/page.css").headers()[ETAG].clone();
    let known = |tag| {
        let request = Request::get("/ui/page.css").header(IF_NONE_MATCH, tag);
        serve(&request.body(Bytes::new()).unwrap(), Bytes::new())
    };
    assert_eq!(known(tag).status(), 304);
    assert_eq!(
        known(HeaderValue::from_static("\"other\"")).body(),
        get("/ui/page.css").body()
    );
}
