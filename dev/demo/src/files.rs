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

const VARIABLES: &str = r#"PORT={{ getv(key="/shop/port") }}
INSTANCE={{ getv(key="/shop/name", default="shop") }} v{{ env(name="VERSION") }} in {{ hostname() }}
"#;

pub(crate) fn write(work: &Path, service: &str) -> Result<(), String> {
    let template = format!(
        "upstream shop {{\n{{% for one in services(name=\"{service}\", state=\"up\") %}}\n  \
         server {{{{ one.hostport }}}};\n{{% endfor %}}\n}}\n"
    );
    let dest = work.join(UPSTREAM);
    let resource = format!("src: upstream.tera\ndest: {dest:?}\nkeys: [/services/]\n");
    for (name, text) in [
        (TEMPLATE, template.as_str()),
        ("confd/conf.d/upstream.yaml", &resource),
        ("image/Dockerfile", DOCKERFILE),
        ("image/root/etc/confd/templates/shop.tera", VARIABLES),
        (
            "image/root/etc/confd/conf.d/shop.yaml",
            "src: shop.tera\ndest: /shop.env\nkeys: [/shop/]\n",
        ),
    ] {
        let path = work.join(name);
        std::fs::create_dir_all(path.parent().unwrap_or(work))
            .and_then(|()| std::fs::write(&path, text))
            .map_err(|cause| format!("write {}: {cause}", path.display()))?;
    }
    Ok(())
}
