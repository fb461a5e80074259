//! `muster policy`: stores, lists, shows and deletes the named policies that route labels refer to.
//! The registrator reads their files and applies them.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;

use catalog::text::plural;
use registrator::cli::policy_files;
use registrator::rules::routes::policy::{self, Definitions, PREFIX, Policies, Policy};
use serde_json::{Value, json};
use store_client::mirror::KeyRange;
use store_ctl::connect::{Connection, RESPONSE_BYTES_MAX, connect, with_timeout};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::request_op::Request;
use store_proto::etcdserverpb::{
    DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

/// 128: etcd's default limit for one transaction.
const WRITES_MAX: usize = 128;

/// Flags of `muster policy`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  a file is invalid, a policy was left out or does not exist, or the store refused or cannot be reached\n  \
                  2  invalid usage, or the login failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster policy apply policies.yaml\n  muster policy apply /etc/traefik/dynamic/\n  muster policy show office",
    max_term_width = 100
)]
pub struct Args {
    #[command(subcommand)]
    action: Action,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    globals: Globals,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Store policies from muster's YAML, Traefik's configuration, a Compose file or a Caddyfile
    #[command(after_help = "Example:\n  muster policy apply policies.yaml")]
    Apply {
        /// Files or folders; policies that they do not name stay as they are
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,
    },
    /// List the policies
    #[command(visible_alias = "ls", after_help = "Example:\n  muster policy list")]
    List,
    /// Print the settings of a policy, and those that are not applied
    #[command(after_help = "Example:\n  muster policy show office")]
    Show {
        /// The name in `muster policy list`
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Remove a policy, which closes the routes that use it
    #[command(
        visible_alias = "rm",
        alias = "delete",
        after_help = "Example:\n  muster policy rm office"
    )]
    Remove {
        /// The name in `muster policy list`
        #[arg(value_name = "NAME")]
        name: String,
    },
}

struct Store {
    client: KvClient<Connection>,
    globals: Globals,
    is_json: bool,
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let read = match &args.action {
        Action::Apply { paths } => Some(read_files(paths)?),
        _ => None,
    };
    let globals = args.globals.ready().await?;
    let mut store = Store {
        client: KvClient::new(connect(&globals).await?)
            .max_decoding_message_size(RESPONSE_BYTES_MAX),
        is_json: args.json || globals.is_json(),
        globals,
    };
    match args.action {
        Action::Apply { .. } => return store.apply(read.unwrap_or_default()).await,
        Action::List => store.list().await?,
        Action::Show { name } => store.show(&policy::canonical_name(&name)).await?,
        Action::Remove { name } => store.delete(&policy::canonical_name(&name)).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn read_files(paths: &[PathBuf]) -> Result<policy::file::Parsed, Failure> {
    let read = policy_files::read(paths)
        .map_err(|reason| Failure::error(reason).hint("no policy was changed"))?;
    for unused in &read.unused {
        eprintln!("note: not used from {unused}");
    }
    if read.policies.is_empty() && read.incomplete.is_empty() {
        let hint = match read.is_compose || read.has_entry_points {
            true => {
                "these files have nothing to import, and nothing was changed; if the proxy reads further files, apply those"
            }
            false => {
                "nothing was changed; a file needs `policies`, Traefik's `http.middlewares` or `tls.options`, or Caddy's snippets"
            }
        };
        return Err(Failure::error("no policy was found").hint(hint));
    }
    Ok(read)
}

fn definitions(policies: Policies) -> Definitions {
    let mut definitions = Definitions::default();
    definitions.policies = policies;
    definitions
}

fn missing(name: &str) -> Failure {
    Failure::error(format!("there is no policy {name}")).hint("`muster policy list` names all")
}

/// A heading with indented lines. They come from the store, and must not control the terminal.
fn section(heading: &str, lines: impl Iterator<Item = String>) -> String {
    let lines = std::iter::once(heading.to_owned())
        .chain(lines.map(|line| format!("  {}", syntax::secret::hide("", &line))));
    lines
        .map(|line| line.trim_end().replace(char::is_control, "?") + "\n")
        .collect()
}

fn as_json(name: &str, definitions: &Definitions) -> Value {
    let policy = crate::overview::redacted("", json!(definitions.policies.get(name)));
    json!({"name": name, "policy": policy, "notes": definitions.review(name)})
}

impl Store {
    async fn read(&mut self) -> Result<Policies, Failure> {
        let (key, range_end) = KeyRange::prefix(PREFIX.as_bytes()).to_wire();
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..RangeRequest::default()
        };
        let found = with_timeout(&self.globals, self.client.range(request)).await?;
        Ok(policy::read(
            found
                .kvs
                .iter()
                .map(|pair| (&pair.key[..], &pair.value[..])),
        ))
    }

    fn print(&self, value: &Value, text: &str) -> Result<(), Failure> {
        let text = match self.is_json {
            true => &format!("{value}\n"),
            false => text,
        };
        let written = std::io::stdout().write_all(text.as_bytes());
        written.map_err(|cause| Failure::io(format!("write to stdout: {cause}")))
    }

    async fn apply(&mut self, read: policy::file::Parsed) -> Result<ExitCode, Failure> {
        let mut all = self.read().await?;
        let (mut writes, mut results) = (Vec::new(), Vec::new());
        for (name, mut policy) in read.policies {
            if let Some(Some(earlier)) = all.get(&name) {
                policy.keep_other_kind(earlier);
            }
            let value = json!(policy).to_string();
            let result = match all.insert(name.clone(), Some(policy.clone())) {
                None => "created",
                Some(before) if before == Some(policy) => "unchanged",
                Some(_) => "changed",
            };
            let put = PutRequest {
                key: format!("{PREFIX}{name}").into(),
                value: value.into(),
                ..PutRequest::default()
            };
            writes.extend((result != "unchanged").then_some(RequestOp {
                request: Some(Request::RequestPut(put)),
            }));
            results.push((name, result));
        }
        for part in writes.chunks(WRITES_MAX) {
            let request = TxnRequest {
                success: part.to_vec(),
                ..TxnRequest::default()
            };
            with_timeout(&self.globals, self.client.txn(request)).await?;
        }
        let definitions = definitions(all);
        let stored = results
            .into_iter()
            .map(|(name, result)| (definitions.review(&name), name, result));
        let is_complete = read.incomplete.is_empty();
        let left_out = read
            .incomplete
            .into_iter()
            .map(|(name, reason)| (vec![reason], name, "left out"));
        let (mut list, mut text) = (Vec::new(), String::new());
        for (notes, name, result) in stored.chain(left_out) {
            list.push(json!({"name": name, "result": result, "notes": notes}));
            text.push_str(&section(&format!("{name}: {result}"), notes.into_iter()));
        }
        self.print(&list.into(), &text)?;
        Ok(ExitCode::from(u8::from(!is_complete)))
    }

    async fn list(&mut self) -> Result<(), Failure> {
        let definitions = definitions(self.read().await?);
        let all = &definitions.policies;
        let width = all.keys().map(String::len).max().unwrap_or(0);
        let line = |(name, policy): (&String, &Option<Policy>)| {
            let kinds = policy.iter().flat_map(Policy::kinds).collect::<Vec<_>>();
            let notes = match definitions.review(name).len() {
                0 => String::new(),
                count => format!(" ({} in `muster policy show`)", plural(count, "note")),
            };
            section(
                &format!("{name:width$}  {}{notes}", kinds.join(", ")),
                std::iter::empty(),
            )
        };
        let text: String = match all.is_empty() {
            true => "no policies; add some with `muster policy apply FILE`\n".to_owned(),
            false => all.iter().map(line).collect(),
        };
        let list = all.keys().map(|name| as_json(name, &definitions));
        self.print(&list.collect(), &text)
    }

    async fn show(&mut self, name: &str) -> Result<(), Failure> {
        let definitions = definitions(self.read().await?);
        let policy = definitions
            .policies
            .get(name)
            .ok_or_else(|| missing(name))?;
        let notes = definitions
            .review(name)
            .into_iter()
            .map(|note| format!("note: {note}"));
        let lines = policy.iter().flat_map(Policy::lines).chain(notes);
        self.print(&as_json(name, &definitions), &section(name, lines))
    }

    async fn delete(&mut self, name: &str) -> Result<(), Failure> {
        let request = DeleteRangeRequest {
            key: format!("{PREFIX}{name}").into(),
            ..DeleteRangeRequest::default()
        };
        if with_timeout(&self.globals, self.client.delete_range(request))
            .await?
            .deleted
            == 0
        {
            return Err(missing(name));
        }
        self.print(
            &json!({"name": name, "result": "deleted"}),
            &format!("{name}: deleted\n"),
        )
    }
}
