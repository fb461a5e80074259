//! Runs container commands that were written for the image of etcd, registrator or confd. Such a command begins with the
//! program's path, has only its flags, or is missing. It becomes the command line of that alias. Does no I/O.

use std::ffi::OsString;
use std::path::Path;

use agent::Failure;
use clap::CommandFactory as _;
use confd::settings::dialect::SUBCOMMANDS as BACKENDS;

use crate::image_store::{self, Environment};
use crate::name::ALIASES;

/// Set by the Dockerfiles. Elsewhere, flags without a command are a mistake, and must not start a store.
const IMAGE_VARIABLE: &str = "MUSTER_IN_IMAGE";
/// The image's `CMD`, so the container has no command of its own.
const NO_COMMAND: &str = "--from-environment";

/// Flags that may stand before any of muster's commands. Each takes a value.
const LOG_FLAGS: [&str; 3] = ["--log-level", "--log-format", "--log-file"];
/// Flags that confd has and etcd lacks.
const CONFD_FLAGS: [&str; 10] = [
    "backend",
    "confdir",
    "interval",
    "n",
    "node",
    "noop",
    "onetime",
    "prefix",
    "sync-only",
    "watch",
];
/// The beginnings of registrator's URI schemes.
const REGISTRIES: [&str; 5] = ["consul", "coredns", "etcd", "skydns", "zookeeper"];
/// Flags that docker-gen has and confd lacks, apart from `notify` and those that begin with it.
const DOCKER_GEN_FLAGS: [&str; 4] = [
    "include-stopped",
    "keep-blank-lines",
    "only-exposed",
    "only-published",
];
/// Sections of Traefik's flags, such as `--providers.docker`. Traefik ignores their case.
const TRAEFIK_SECTIONS: [&str; 9] = [
    "accesslog",
    "api",
    "certificatesresolvers",
    "configfile",
    "entrypoints",
    "global",
    "log",
    "ping",
    "providers",
];
/// The variables for which Bitnami's image has a default and etcd has none, each with a value.
const URL_VARIABLES: [(&str, &str); 2] = [
    ("ETCD_LISTEN_CLIENT_URLS", "http://0.0.0.0:2379"),
    ("ETCD_ADVERTISE_CLIENT_URLS", "http://etcd:2379"),
];

pub(crate) fn is_in_image(environment: &Environment) -> bool {
    environment.contains_key(IMAGE_VARIABLE)
}

/// Returns the arguments as if the program that they are meant for had been started by its name.
pub(crate) fn resolve(
    mut args: Vec<OsString>,
    environment: &Environment,
) -> Result<Vec<OsString>, Failure> {
    let is_alias = |path: &str| ALIASES.iter().any(|(alias, _)| *alias == file_name(path));
    let words: Vec<&str> = args
        .iter()
        .map(|arg| arg.to_str().unwrap_or_default())
        .collect();
    let [program, first, ..] = words[..] else {
        return Ok(args);
    };
    if is_alias(program) {
        return Ok(args);
    }
    if words[1..] == [NO_COMMAND] {
        return Ok(match program_of_variables(environment)? {
            Some(alias) => vec![alias.into()],
            None => vec![program.into(), "--help".into()],
        });
    }
    if first == "etcd" && is_confd_backend(&words[2..], environment) {
        // confd's fork takes its backend as the first word.
        args[0] = "confd".into();
    } else if file_name(first) == "muster"
        || (is_alias(first) && !matches!(first, "confd" | "registrator"))
    {
        args.remove(0);
    } else if is_in_image(environment)
        && let Some(alias) = program_of_flags(&words[1..], environment)
    {
        args[0] = alias.into();
    }
    Ok(args)
}

/// Explains a command line that the parser has rejected, if it is meant for Consul, docker-gen or Traefik, or has only flags
/// that fit no program.
pub(crate) fn explain(args: &[OsString], environment: &Environment) -> Option<Failure> {
    let words: Vec<&str> = args.iter().skip(1).filter_map(|arg| arg.to_str()).collect();
    if is_consul_agent(&words, environment) {
        return Some(Failure::usage("muster does not run Consul's agent").hint(
            "muster's store takes its place; see docs/migrate/from-registrator.md#replace-consul",
        ));
    }
    if is_docker_gen(&words) {
        return Some(Failure::usage("muster does not take docker-gen's flags or templates").hint(
            "convert the template, and run `muster confd`; see docs/migrate/from-confd.md#docker-gen",
        ));
    }
    if is_traefik(&words) {
        return Some(Failure::usage("muster does not take Traefik's flags").hint(
            "run `muster up --proxy --labels traefik`; first see docs/migrate/from-traefik.md#in-place-of-the-old-proxys-container",
        ));
    }
    let flag = args.get(1)?.to_str().filter(|word| word.starts_with('-'))?;
    is_in_image(environment).then(|| {
        let name = flag.split('=').next().unwrap_or(flag);
        Failure::usage(format!("cannot tell which program the flag {name} is for"))
            .hint("begin the container's command with etcd, registrator, confd or up")
    })
}

/// Outside the image, `agent` without Consul's flags is a mistyped `agents`.
fn is_consul_agent(words: &[&str], environment: &Environment) -> bool {
    let is_go_flag =
        |word: &&str| word.len() > 2 && word.starts_with('-') && !word.starts_with("--");
    match words {
        ["agent", rest @ ..] => is_in_image(environment) || rest.iter().any(is_go_flag),
        [program, "agent", ..] => file_name(program) == "consul",
        _ => false,
    }
}

/// With `-watch`, its command line has become confd's.
fn is_docker_gen(words: &[&str]) -> bool {
    let first = words.first().copied().unwrap_or_default();
    let mut flags = words.iter().filter_map(|word| flag_name(word));
    let has_flag = flags.any(|flag| flag.starts_with("notify") || DOCKER_GEN_FLAGS.contains(&flag));
    file_name(first) == "docker-gen" || (has_flag && (first == "confd" || first.starts_with('-')))
}

/// With a TOML file, its command line has become confd's.
fn is_traefik(words: &[&str]) -> bool {
    let first = words.first().copied().unwrap_or_default();
    let mut sections = words
        .iter()
        .filter_map(|word| flag_name(word)?.split('.').next());
    let has_flag =
        sections.any(|section| TRAEFIK_SECTIONS.contains(&section.to_lowercase().as_str()));
    file_name(first) == "traefik" || (has_flag && (first == "confd" || first.starts_with('-')))
}

fn file_name(path: &str) -> &str {
    let name = Path::new(path).file_name();
    name.and_then(|name| name.to_str()).unwrap_or_default()
}

/// The name of a flag with one dash or two.
pub(crate) fn flag_name(word: &str) -> Option<&str> {
    let flag = word.strip_prefix('-')?.trim_start_matches('-');
    flag.split('=').next()
}

fn has_confd_flag(words: &[&str]) -> bool {
    let mut flags = words.iter().filter_map(|word| flag_name(word));
    flags.any(|flag| CONFD_FLAGS.contains(&flag))
}

fn is_toml(word: &str) -> bool {
    Path::new(word).extension().is_some_and(|end| end == "toml")
}

/// Whether the word `etcd` before `rest` names the backend of confd's fork, and not the store.
fn is_confd_backend(rest: &[&str], environment: &Environment) -> bool {
    let is_for_etcd = |word: &&str| {
        matches!(*word, "gateway" | "grpc-proxy")
            || flag_name(word).is_some_and(|flag| flag == "version" || is_etcd_flag(flag))
    };
    // Links and Kubernetes set variables for a container or service named confd.
    let is_setting = |name: String| {
        !["name", "port", "env-", "service-"]
            .iter()
            .any(|start| name.starts_with(start))
    };
    let has_only_confd_settings = settings(environment, "CONFD_").any(is_setting)
        && !has_etcd_variable(environment)
        && !rest.iter().any(is_for_etcd);
    has_confd_flag(rest)
        || (is_in_image(environment)
            && (has_only_confd_settings || rest.iter().any(|word| is_toml(word))))
}

/// The variables with this prefix, named like flags.
fn settings(environment: &Environment, prefix: &str) -> impl Iterator<Item = String> {
    let names = environment.keys();
    let names = names.filter_map(move |name| name.strip_prefix(prefix));
    names.map(|name| name.to_lowercase().replace('_', "-"))
}

/// A link to a container named etcd sets variables too, among them `ETCD_NAME` and `ETCD_PORT`.
fn has_etcd_variable(environment: &Environment) -> bool {
    let is_link = environment.contains_key("ETCD_PORT");
    settings(environment, "ETCD_").any(|name| is_etcd_flag(&name) && !(is_link && name == "name"))
}

fn is_etcd_flag(name: &str) -> bool {
    let command = store_server::config::args::Args::command();
    let mut flags = command.get_arguments().filter_map(clap::Arg::get_long);
    !matches!(name, "help" | "version" | "log-level" | "log-format")
        && flags.any(|flag| flag == name)
}

fn is_registry(word: &str) -> bool {
    word.split_once(':').is_some_and(|(scheme, rest)| {
        // `etcd0=http://…` is a member of etcd's --initial-cluster.
        (rest.is_empty() || rest.starts_with("//"))
            && !scheme.contains('=')
            && REGISTRIES.iter().any(|known| scheme.starts_with(known))
    })
}

/// `None` if the words have one of muster's commands, or fit no program.
fn program_of_flags(mut words: &[&str], environment: &Environment) -> Option<&'static str> {
    while let Some(flag) = words.first()
        && LOG_FLAGS.contains(&flag.split('=').next()?)
    {
        words = words.get(if flag.contains('=') { 1 } else { 2 }..)?;
    }
    let (first, rest) = words.split_first()?;
    if BACKENDS.contains(first) {
        let is_confd = match *first {
            "etcd" => is_confd_backend(rest, environment),
            _ => rest.first() != Some(&"agent"),
        };
        return is_confd.then_some("confd");
    }
    if !first.starts_with('-') && !is_registry(first) {
        return None;
    }
    let mut flags = words.iter().filter_map(|word| flag_name(word));
    if words.iter().any(|word| is_registry(word)) {
        Some("registrator")
    } else if has_confd_flag(words) || words.iter().any(|word| is_toml(word)) {
        Some("confd")
    } else {
        flags.any(is_etcd_flag).then_some("etcd")
    }
}

fn program_of_variables(environment: &Environment) -> Result<Option<&'static str>, Failure> {
    let is_set = |name: &str| environment.get(name).is_some_and(|value| !value.is_empty());
    if settings(environment, "CONFD_").any(|name| CONFD_FLAGS.contains(&name.as_str())) {
        return Ok(Some("confd"));
    }
    // The scripts of Bitnami's image need a password or `ALLOW_NONE_AUTHENTICATION`, and make etcd listen on all addresses.
    let missing = URL_VARIABLES.iter().filter(|(name, _)| !is_set(name));
    let missing: Vec<String> = missing.map(|(name, url)| format!("{name}={url}")).collect();
    let advice = format!(
        "add {} to this container's environment",
        missing.join(" and ")
    );
    // Stores have run with the password's file, so `image_store::check` looks at their users. None has run with the
    // password itself, and starting one now could expose its data.
    let is_checked_later = !is_set("ETCD_ROOT_PASSWORD") && has_etcd_variable(environment);
    if !is_checked_later && let Some(mut failure) = image_store::dropped_password(environment) {
        if !missing.is_empty() {
            failure.hint = failure.hint.map(|hint| format!("{hint}. Also {advice}"));
        }
        return Err(failure);
    }
    if is_set("ALLOW_NONE_AUTHENTICATION") && !is_set("ETCD_LISTEN_CLIENT_URLS") {
        return Err(Failure::usage(
            "Bitnami's image listens on all addresses by default, and muster only on localhost",
        )
        .hint(advice));
    }
    Ok(has_etcd_variable(environment).then_some("etcd"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The resolved command line, or the hint.
    fn resolved(line: &str, variables: &str) -> String {
        let args = line.split_whitespace().map(OsString::from).collect();
        let variables = variables.split_whitespace();
        let environment = variables.map(|name| (name.to_owned(), "1".to_owned()));
        match resolve(args, &environment.collect()) {
            Ok(args) => args.join(" ".as_ref()).into_string().unwrap(),
            Err(failure) => failure.hint.unwrap(),
        }
    }

    #[test]
    fn a_first_word_may_name_the_program() {
        for (command, expected) in [
            ("etcd --name a", "etcd --name a"),
            ("/usr/local/bin/etcd -name a", "/usr/local/bin/etcd -name a"),
            ("etcdctl endpoint health", "etcdctl endpoint health"),
            ("/bin/registrator consul:", "/bin/registrator consul:"),
            ("/opt/confd -onetime", "/opt/confd -onetime"),
            ("etcd --node a:1", "confd etcd --node a:1"),
            ("muster up", "muster up"),
        ] {
            assert_eq!(resolved(&format!("muster {command}"), ""), expected);
        }
    }

    #[test]
    fn flags_choose_the_program_only_in_the_image() {
        for (command, program) in [
            ("-ip 10.0.0.7 etcd://etcd:2379/services", "registrator"),
            ("-internal consul://consul:8500", "registrator"),
            ("consul:", "registrator"),
            ("--node n etcd://etcd:2379", "registrator"),
            ("-onetime -backend env", "confd"),
            ("--log-level debug -node etcd:2379", "confd"),
            ("-config-file /etc/confd/confd.toml", "confd"),
            ("env --onetime", "confd"),
            ("consul --node consul:8500", "confd"),
            ("file --file /values.yaml", "confd"),
            ("--log-level debug etcd --watch", "confd"),
            ("--config-file=/etc/etcd.yml", "etcd"),
            ("-initial-cluster etcd0=http://etcd:2380", "etcd"),
            ("-name a -listen-client-urls http://0.0.0.0:2379", "etcd"),
        ] {
            let line = format!("muster {command}");
            let expected = format!("{program} {command}");
            assert_eq!(resolved(&line, IMAGE_VARIABLE), expected);
            assert_eq!(resolved(&line, ""), line);
        }
    }

    #[test]
    fn muster_s_own_command_lines_stay() {
        for line in [
            "muster",
            "muster --help",
            "muster --version",
            "muster --log-level",
            "muster --proxy-listen :80",
            "muster confd -onetime",
            "muster registrator etcd://etcd:2379",
            "muster --log-level debug up --data-dir d",
            "muster --log-format=json ctl get --prefix /",
            "confd etcd --watch",
            "etcdctl get etcd",
        ] {
            assert_eq!(resolved(line, "MUSTER_IN_IMAGE ETCD_NAME"), line);
        }
    }

    #[test]
    fn variables_choose_the_program_without_a_command() {
        let line = format!("muster {NO_COMMAND}");
        for (variables, expected) in [
            ("", "muster --help"),
            ("ETCD_NAME", "etcd"),
            ("ETCD_ROOT_PASSWORD_FILE ETCD_LISTEN_CLIENT_URLS", "etcd"),
            ("ALLOW_NONE_AUTHENTICATION ETCD_LISTEN_CLIENT_URLS", "etcd"),
            ("ETCD_NAME ETCD_PORT ETCD_ENDPOINTS", "muster --help"),
            ("CONFD_BACKEND ETCD_NAME", "confd"),
        ] {
            assert_eq!(resolved(&line, variables), expected, "{variables}");
        }
        for (variables, advice) in [
            ("ALLOW_NONE_AUTHENTICATION", "=http://0.0.0.0:2379"),
            (
                "ALLOW_NONE_AUTHENTICATION",
                "and ETCD_ADVERTISE_CLIENT_URLS=",
            ),
            ("ETCD_ROOT_PASSWORD", "and ETCD_ADVERTISE_CLIENT_URLS="),
            ("ETCD_ROOT_PASSWORD_FILE", "auth enable"),
            ("ETCD_ROOT_PASSWORD ETCD_LISTEN_CLIENT_URLS", "auth enable"),
        ] {
            assert!(resolved(&line, variables).contains(advice), "{variables}");
        }
    }

    #[test]
    fn etcd_with_only_confd_s_variables_is_its_backend() {
        for (command, variables, expected) in [
            ("etcd", "CONFD_CONFDIR", "confd etcd"),
            (
                "etcd",
                "CONFD_CLIENT_CERT ETCD_NAME ETCD_PORT",
                "confd etcd",
            ),
            ("etcd", "CONFD_CONFDIR ETCD_DATA_DIR", "etcd"),
            ("etcd", "CONFD_NAME CONFD_PORT CONFD_SERVICE_HOST", "etcd"),
            ("etcd --name a", "CONFD_CONFDIR", "etcd --name a"),
            ("etcd gateway start", "CONFD_CONFDIR", "etcd gateway start"),
        ] {
            let variables = format!("{IMAGE_VARIABLE} {variables}");
            let found = resolved(&format!("muster {command}"), &variables);
            assert_eq!(found, expected, "{variables}");
        }
        assert_eq!(resolved("muster etcd", "CONFD_CONFDIR"), "etcd");
    }

    #[test]
    fn the_commands_of_other_programs_name_their_page() {
        let traefik = Some("in-place-of-the-old-proxys-container");
        for (command, page) in [
            ("agent -dev", Some("replace-consul")),
            ("consul agent", Some("replace-consul")),
            ("-notify-sighup nginx a.tmpl a.conf", Some("docker-gen")),
            ("confd --watch --only-exposed", Some("docker-gen")),
            ("/usr/local/bin/docker-gen a.tmpl", Some("docker-gen")),
            ("--api.insecure=true --providers.docker", traefik),
            ("--entryPoints.web.address=:80", traefik),
            ("confd --configFile=/traefik.toml", traefik),
            ("traefik version", traefik),
            ("--log-level=debug --nosuch", None),
            ("agent --json", None),
            ("doctor --notify", None),
        ] {
            let words = std::iter::once("muster").chain(command.split(' '));
            let args: Vec<_> = words.map(OsString::from).collect();
            let hint = explain(&args, &Environment::new()).and_then(|failure| failure.hint);
            let found = hint.as_deref().and_then(|hint| hint.rsplit('#').next());
            assert_eq!(found, page, "{command}");
        }
    }

    #[test]
    fn unknown_flags_ask_for_the_program_s_name() {
        let image = Environment::from([(IMAGE_VARIABLE.to_owned(), "1".to_owned())]);
        let flags = ["muster", "-nosuch=1"].map(OsString::from);
        let failure = explain(&flags, &image).unwrap();
        assert!(failure.message.ends_with("the flag -nosuch is for"));
        assert_eq!(explain(&flags, &Environment::new()), None);
        assert_eq!(explain(&["muster".into(), "up".into()], &image), None);
    }

    #[test]
    fn the_dockerfiles_use_these_names() {
        let plain = include_str!("../deploy/image/Dockerfile");
        assert!(plain.contains(&format!("CMD [\"{NO_COMMAND}\"]")));
        for dockerfile in [plain, include_str!("../deploy/image/nginx.Dockerfile")] {
            assert!(dockerfile.contains(&format!("ENV {IMAGE_VARIABLE}=1")));
        }
    }
}
