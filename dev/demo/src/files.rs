//! The files that the demo writes into its work folder: the host's template, and the image of the application.

use std::path::Path;

/// The file that the host's template renders.
pub(crate) const UPSTREAM: &str = "upstream.conf";
/// That template.
pub(crate) const TEMPLATE: &str = "confd/templates/upstream.tera";
/// The context of the image.
pub(crate) const IMAGE: &str = "image";

/// confd is the parent of the web server, and gives it its variables from the store.
const DOCKERFILE: &str = r#"FROM scratch
COPY root/ /
EXPOSE 8080
LABEL muster.check.http=/health muster.check.interval=1s
ENTRYPOINT ["/muster-program", "confd", "--state-dir", "/state", "--exec-env", "/shop.env", "--exec", "/demo-web"]
"#;

const VARIABLES: &str = r#"PORT={{ getv(key="/shop/port") | must_match(pat=".*") }}
INSTANCE={{ getv(key="/shop/name", default="shop") | must_match(pat=".*") }} v{{ env(name="VERSION") }} in {{ hostname() }}
"#;

/// nginx rejects an upstream without a server.
const SERVERS: &str = r#"upstream web {
{% for one in services(name="SERVICE") %}
  server {{ one.hostport }};
{% else %}
  server 127.0.0.1:1 down;
{% endfor %}
}
"#;

/// Writes the host's template and its resource, which ends with the lines `more`.
pub(crate) fn write_upstream(work: &Path, service: &str, more: &str) -> Result<(), String> {
    write_file(work, TEMPLATE, &SERVERS.replace("SERVICE", service))?;
    let dest = work.join(UPSTREAM);
    let resource = format!("src: upstream.tera\ndest: {dest:?}\nkeys: [/services/]\n{more}");
    write_file(work, "confd/conf.d/upstream.yaml", &resource)
}

pub(crate) fn write(work: &Path, service: &str) -> Result<(), String> {
    write_upstream(work, service, "")?;
    for (name, text) in [
        ("image/Dockerfile", DOCKERFILE),
        ("image/root/etc/confd/templates/shop.tera", VARIABLES),
        (
            "image/root/etc/confd/conf.d/shop.yaml",
            "src: shop.tera\ndest: /shop.env\nkeys: [/shop/]\n",
        ),
    ] {
        write_file(work, name, text)?;
    }
    Ok(())
}

pub(crate) fn write_file(work: &Path, name: &str, text: &str) -> Result<(), String> {
    let path = work.join(name);
    std::fs::create_dir_all(path.parent().unwrap_or(work))
        .and_then(|()| std::fs::write(&path, text))
        .map_err(|cause| format!("write {}: {cause}", path.display()))
}
