//! Answers a command line of consul-template, which muster does not run, with what replaces it: one resource for each
//! `-template`. Configuration files are HCL, which muster does not parse.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::path::Path;

use agent::Failure;

use crate::image_command::flag_name;

const PAGE: &str = "docs/migrate/from-confd.md#from-consul-template";
/// Flags of which consul-template needs at least one to do anything.
const FLAGS: [&str; 2] = ["template", "config"];

/// Explains a command line that the parser has rejected, if it is meant for consul-template.
pub(crate) fn explain(args: &[OsString]) -> Option<Failure> {
    let words: Vec<&str> = args.iter().skip(1).filter_map(|arg| arg.to_str()).collect();
    let first = *words.first()?;
    let is_named = Path::new(first).ends_with("consul-template");
    let mut flags = words.iter().filter_map(|word| flag_name(word));
    let has_flag = flags.any(|flag| FLAGS.contains(&flag));
    if !(is_named || (has_flag && (first == "confd" || first.starts_with('-')))) {
        return None;
    }
    let resources: String = templates(&words).map(resource).collect();
    let hint = if resources.is_empty() {
        format!(
            "muster does not read consul-template's configuration files: write a resource for each `template` block, as \
             {PAGE} shows. confd's own file is given with --config-file"
        )
    } else {
        format!(
            "copy each template to /etc/confd/templates/, and save its resource:\n{resources}\nThen run `muster confd \
             --endpoints STORE:2379`. Services come from muster's registrator, not from Consul's catalogue; see {PAGE}"
        )
    };
    Some(
        Failure::usage("muster renders consul-template's templates, but does not take its flags")
            .hint(hint),
    )
}

/// The values of `-template`.
fn templates<'a>(words: &[&'a str]) -> impl Iterator<Item = &'a str> {
    let flags = words.iter().enumerate();
    let flags = flags.filter(|(_, word)| flag_name(word) == Some("template"));
    flags.filter_map(|(at, word)| match word.split_once('=') {
        Some((_, value)) => Some(value),
        None => words.get(at + 1).copied(),
    })
}

/// The resource for `in:out:command`. The command is optional, and may contain colons.
fn resource(template: &str) -> String {
    let mut parts = template.splitn(3, ':');
    let source = Path::new(parts.next().unwrap_or_default());
    let dest = parts.next().and_then(|dest| std::path::absolute(dest).ok());
    let dest = dest.unwrap_or_else(|| "/path/of/the/result".into());
    let mut text = format!(
        "\n# /etc/confd/conf.d/{}.yaml\nsrc: {}\ndest: {}\nengine: consul-template\n\
         keys: [/services/]  # and each folder of keys that the template reads\n",
        dest.file_name().unwrap_or_default().display(),
        quoted(&source.file_name().unwrap_or_default().to_string_lossy()),
        quoted(&dest.to_string_lossy()),
    );
    if let Some(command) = parts.next().filter(|command| !command.is_empty()) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "reload_cmd: {}", quoted(command));
    }
    text
}

/// A YAML string.
fn quoted(text: &str) -> String {
    let text = text.replace('\\', "\\\\").replace('"', "\\\"");
    format!("\"{}\"", text.replace('\n', "\\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hint(words: &[&str]) -> Option<String> {
        let args = std::iter::once(&"muster").chain(words).map(OsString::from);
        explain(&args.collect::<Vec<_>>())?.hint
    }

    #[test]
    fn each_template_becomes_a_resource() {
        let hint = hint(&[
            "-consul-addr=consul:8500",
            "-template",
            "/in/a.ctmpl:/out/a.conf:curl \"http://a:1\"",
            "--template=b.ctmpl:/out/b",
        ])
        .unwrap();
        for part in [
            "conf.d/a.conf.yaml\nsrc: \"a.ctmpl\"\ndest: \"/out/a.conf\"\nengine: consul-template\n",
            "reload_cmd: \"curl \\\"http://a:1\\\"\"\n",
            "src: \"b.ctmpl\"\ndest: \"/out/b\"\n",
        ] {
            assert!(hint.contains(part), "{hint}");
        }
        assert_eq!(hint.matches("reload_cmd").count(), 1);
    }

    #[test]
    fn only_consul_template_s_command_lines_name_the_page() {
        for (line, is_explained) in [
            ("-config /etc/a.hcl", true),
            ("confd --config=/etc/a.hcl", true),
            ("confd --template", true),
            ("/bin/consul-template -once", true),
            ("confd --config-file a.toml --nosuch", false),
            ("registrator --config a.yaml --nosuch", false),
            ("--nosuch", false),
        ] {
            let words: Vec<&str> = line.split(' ').collect();
            let names_page = hint(&words).map(|hint| hint.contains(PAGE));
            assert_eq!(names_page, is_explained.then_some(true), "{line}");
        }
    }
}
