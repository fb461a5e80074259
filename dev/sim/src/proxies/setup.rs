//! The user's choices in a run of `simulate --proxies`, and the two resources that follow from them.
//! `inputs.rs` has what changes during the run.

use std::path::Path;

use confd::settings::confdir::{self, CompiledResource};
use confd_decide::agent::Fault;
use confd_decide::defaults::Defaults;
use confd_decide::resource::Definition;
use confd_templates::render::engine::Sources;

use crate::clock::Time;
use crate::invariants::followed::Resource;
use crate::plan::SECOND;
use crate::rng::Rng;

/// The resources' `reload_cmd_timeout`. It is longer than the proxy's start.
pub(super) const RELOAD_TIMEOUT: Time = 2 * SECOND;

/// The parts of a template.
struct Language {
    extension: &'static str,
    limit: &'static str,
    pair: &'static str,
    protections: &'static str,
    servers: &'static str,
    does_not_render: &'static str,
}

/// Reads services.
const TERA: Language = Language {
    extension: "tera",
    limit: "limit {{ getv(key=\"KEY\") | must_int }}\n",
    pair: "pair {{ getv(key=\"KEY\") }}\n",
    protections: "{% for name in ls(path=\"/settings/auth\") %}auth {{ name }}\n{% endfor %}",
    servers: "{% for instance in services(state=\"up\") %}server {{ instance.address }} {{ instance.name }}\
        {% for route in instance.routes %} {{ route.host }}{% endfor %}{% for tag in instance.tags %} {{ tag }}{% endfor %}\
        {% for key, value in instance.meta %} {{ value }}{% endfor %} ;\n{% endfor %}",
    does_not_render: "{{ getv(key=\"/settings/missing\") }}",
};
/// Reads plain keys.
const GO: Language = Language {
    extension: "tmpl",
    limit: "limit {{atoi (getv \"KEY\")}}\n",
    pair: "pair {{getv \"KEY\"}}\n",
    protections: "{{range ls \"/settings/auth\"}}auth {{.}}\n{{end}}",
    servers: "{{range getvs \"/services/*/*\"}}{{$record := json .}}{{if eq $record.state \"up\"}}\
        server {{$record.address}} {{$record.name}}{{range $record.routes}} {{.host}}{{end}}{{range $record.tags}} {{.}}{{end}}\
        {{range $record.meta}} {{.}}{{end}} ;\n{{end}}{{end}}",
    does_not_render: "{{getv \"/settings/missing\"}}",
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Reload {
    /// Checks the files, also while the proxy is stopped.
    Nginx,
    Haproxy,
    /// haproxy with the driver `haproxy_runtime`. Its old worker takes commands while the new one loads.
    Runtime,
    /// Fails in the same way for a stopped proxy as for an invalid file.
    Command,
    /// Never learns the result, so the resources have `verify_hash`.
    Signal,
    /// `--exec` with a proxy whose new workers prove a reload.
    ExecSignal,
    /// `--exec` with a proxy that is restarted, and exits if a file is invalid.
    ExecRestart,
}

#[derive(Debug)]
pub(super) struct Setup {
    pub(super) reload: Reload,
    pub(super) absent: &'static str,
    has_check: bool,
    /// The resources' line for their verification.
    verify: &'static str,
    /// Each service has a file of its own.
    for_each: bool,
    is_go: bool,
    /// The user renews the pair of values that is valid only together.
    pub(super) renews_pair: bool,
}

impl Setup {
    pub(super) fn draw(rng: &mut Rng) -> Self {
        use Reload::{Command, ExecRestart, ExecSignal, Haproxy, Nginx, Runtime, Signal};
        let reloads = [
            Nginx,
            Haproxy,
            Runtime,
            Command,
            Signal,
            ExecSignal,
            ExecRestart,
        ];
        let reload = reloads[rng.place(reloads.len())];
        let verify = match rng.below(4) {
            choice if choice == 0 || reload == Signal => "verify_hash: http://proxy.test/hash",
            1 => "verify_cmd: verify",
            _ => "",
        };
        Self {
            reload,
            absent: ["fault", "fine"][usize::from(reload != Runtime && rng.once_in(2))],
            has_check: rng.once_in(2),
            verify,
            for_each: rng.once_in(3),
            is_go: rng.once_in(2),
            renews_pair: rng.once_in(3),
        }
    }

    pub(super) const fn is_exec(&self) -> bool {
        matches!(self.reload, Reload::ExecSignal | Reload::ExecRestart)
    }

    /// Loads a resource with one of the editions in `inputs.rs`.
    pub(super) fn compile(
        &self,
        resource: Resource,
        edition: &str,
    ) -> Result<CompiledResource, Fault> {
        let language = if self.is_go { GO } else { TERA };
        let name = resource.name();
        let src = format!("{name}.{}", language.extension);
        let text = format!("src: {src}\n{}", self.fields(resource));
        let template: [&str; 6] = [
            &format!("edition {edition}\n"),
            &language.limit.replace("KEY", limit_key(resource)),
            &language.pair.replace("KEY", pair_key(resource)),
            language.protections,
            match resource {
                Resource::Upstreams => language.servers,
                Resource::Timeouts => "",
            },
            match edition {
                "does-not-render" => language.does_not_render,
                "does-not-parse" => "{{",
                _ => "",
            },
        ];
        compile(&Definition {
            file: format!("{name}.yaml"),
            text: text.into(),
            name: name.to_owned(),
            templates: Sources::from([(src, template.concat().into_bytes())]),
        })
    }

    fn fields(&self, resource: Resource) -> String {
        let file = match resource {
            Resource::Timeouts => "dest: /etc/timeouts\nkeys: [/timeouts, /settings/auth]",
            Resource::Upstreams if self.for_each => {
                "for_each: /services\ndest: '/etc/sites/{{name}}'\nkeys: [/settings, '/services/{{name}}']"
            }
            Resource::Upstreams => "dest: /etc/upstreams\nkeys: [/settings, /services]",
        };
        let driver = |driver| format!("reload: {{driver: {driver}, absent: {}}}", self.absent);
        let reload = match self.reload {
            Reload::Nginx => driver("nginx"),
            Reload::Haproxy => driver("haproxy_master, socket: /master"),
            Reload::Runtime => {
                "reload: {driver: haproxy_runtime, socket: /admin, master: /master}".to_owned()
            }
            Reload::Signal => driver("signal, pid_file: /pid"),
            Reload::Command => "reload_cmd: reload".to_owned(),
            Reload::ExecSignal | Reload::ExecRestart => String::new(),
        };
        let check = if self.has_check {
            "check_cmd: check {{src}}"
        } else {
            ""
        };
        let timeout = format!("reload_cmd_timeout: {}s", RELOAD_TIMEOUT / SECOND);
        [
            file,
            "trim_blocks: false",
            check,
            &reload,
            self.verify,
            &timeout,
        ]
        .join("\n")
    }
}

pub(super) fn compile(definition: &Definition) -> Result<CompiledResource, Fault> {
    confdir::compile_saved(Path::new("/confd"), definition, &Defaults::default())
}

/// The key of a resource's setting.
pub(super) const fn limit_key(resource: Resource) -> &'static str {
    match resource {
        Resource::Upstreams => "/settings/limit",
        Resource::Timeouts => "/timeouts/limit",
    }
}

/// The key of a resource's half of the pair.
pub(super) const fn pair_key(resource: Resource) -> &'static str {
    match resource {
        Resource::Upstreams => "/settings/pair",
        Resource::Timeouts => "/timeouts/pair",
    }
}
