//! The start page for the three separate parts, with free ports, unique names and an image that needs no network.

use end_to_end::port;

use crate::guides::host::Image;
use crate::guides::script::{Shell, blocks, document};
use crate::guides::{TIMEOUT, path_with};

const DOCUMENT: &str = "start/three-parts.md";

#[test]
fn the_separate_parts_serve_a_request_and_configure_a_sidecar() {
    let image = Image::build();
    let (tag, store, http) = (&image.tag, port::free(), port::free());
    // The stand-in for busybox uses this machine's programs and libraries.
    let folders = ["/usr", "/bin", "/lib", "/lib64"].into_iter();
    let folders = folders.filter(|path| std::path::Path::new(path).exists());
    let mounts = String::from_iter(folders.map(|path| format!("-v {path}:{path}:ro ")));
    let mut page = document(DOCUMENT);
    for (shown, used) in [
        (":2379", format!(":{store}")),
        (":8080", format!(":{http}")),
        (
            "init nginx\n",
            format!("init nginx\nsed -i s/:8080/:{http}/ confd/conf.d/nginx.yaml\n"),
        ),
        (
            "--internal >",
            format!("--internal --filter 'labels.page == \"{store}\"' >"),
        ),
        ("=web nginx", format!("=web --label page={store} {tag}")),
        (
            "busybox \\",
            format!("{mounts} --label SERVICE_IGNORE=true --entrypoint '' {tag} \\"),
        ),
        ("web-1", format!("web-{store}")),
        ("app-1", format!("app-{store}")),
    ] {
        assert!(page.contains(shown), "{shown}");
        page = page.replace(shown, &used);
    }
    let variables = [
        ("PATH", path_with(&[])),
        ("MUSTER_ENDPOINTS", format!("http://127.0.0.1:{store}")),
        ("no_proxy", "*".to_owned()),
    ];
    Shell::start(&variables).run_all(DOCUMENT, &blocks(&page, None), TIMEOUT);
}
