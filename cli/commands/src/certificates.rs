//! `muster certs`: lists, imports, exports, renews and deletes the certificates for HTTPS, and trusts the local CA.
//! `certificates/survey.rs` collects the facts, and `certificates/rows.rs` evaluates them.

mod export;
mod export_folder;
mod import;
mod renew;
pub(crate) mod rows;
pub(crate) mod survey;
mod trust;
mod trust_stores;

use std::io::IsTerminal as _;
use std::path::PathBuf;
use std::process::ExitCode;

use catalog::certificate::{IMPORTED_PREFIX, ORDERED_PREFIX, untrusted_key};
use catalog::route::Route;
use serde_json::{Value, json};
use store_client::link::{Link, Retry};
use store_client::ops;
use store_ctl::connect::link;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;

use self::rows::Row;
use self::survey::Survey;
use crate::overview::screen::write;
use crate::overview::table::Style;

pub(crate) const PREFIX_DEFAULT: &str = "/services";

/// Flags of `muster certs`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit statuses:\n  0  success\n  1  the action failed, a file was left out, or the store refused or cannot be reached\n  \
                  2  invalid usage, or the login failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster certs\n  muster certs trust\n  \
                  muster certs export mail.example.com /etc/postfix/certs",
    max_term_width = 100
)]
pub struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Key prefix of the native records
    #[arg(long, value_name = "PATH", default_value = PREFIX_DEFAULT, global = true)]
    prefix: String,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    globals: Globals,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the certificates with their issuers, expiry dates and problems; the default
    #[command(visible_alias = "ls", after_help = "Example:\n  muster certs list")]
    List,
    /// Store certificates with their keys, for the proxies of all hosts
    #[command(after_help = "Example:\n  muster certs import /etc/letsencrypt/live")]
    Import {
        /// Files or folders, such as those of certbot, acme.sh, lego or Caddy, or Traefik's acme.json
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,
        #[command(flatten)]
        key: KeyFile,
    },
    /// Write a certificate and its key to a folder, for a mail or MQTT server
    #[command(
        after_help = "Example:\n  muster certs export mail.example.com /etc/postfix/certs && postfix reload"
    )]
    Export {
        /// The host name of a route or of an imported certificate
        #[arg(value_name = "NAME")]
        name: String,
        /// Gets fullchain.pem, privkey.pem, cert.pem and chain.pem; they change only with the certificate
        #[arg(value_name = "FOLDER")]
        folder: PathBuf,
        #[command(flatten)]
        key: KeyFile,
    },
    /// Order a name's certificate now, and wait for the result
    #[command(after_help = "Example:\n  muster certs renew shop.example.com")]
    Renew {
        /// The name in `muster certs list`
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Remove a name's imported and ordered certificates
    #[command(
        visible_alias = "rm",
        alias = "delete",
        after_help = "Example:\n  muster certs rm shop.example.com"
    )]
    Remove {
        /// The name in `muster certs list`
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Make this machine's curl and browsers accept the local CA
    #[command(
        after_help = "Examples:\n  sudo muster certs trust\n  muster certs trust --print > muster.crt"
    )]
    Trust {
        /// Only print the CA's certificate
        #[arg(long)]
        print: bool,
        /// Further domains that the CA may sign for, as in `muster up --private-domains`
        #[arg(
            long,
            value_name = "DOMAINS",
            env = "MUSTER_PRIVATE_DOMAINS",
            value_delimiter = ','
        )]
        private_domains: Vec<String>,
    },
    /// Remove every local CA of muster from this machine
    #[command(after_help = "Example:\n  sudo muster certs untrust")]
    Untrust,
}

#[derive(Debug, clap::Args)]
struct KeyFile {
    /// The secret that encrypts the private keys in the store [default: sealing.key in the default data folder of `muster up`]
    #[arg(long, value_name = "FILE", env = "MUSTER_SEALING_KEY")]
    sealing_key: Option<PathBuf>,
}

/// The result of an action, in both forms of output.
struct Outcome {
    json: Value,
    text: String,
    /// False if a part has failed, which the action has reported.
    is_complete: bool,
}

impl Outcome {
    const fn new(json: Value, text: String) -> Self {
        Self {
            json,
            text,
            is_complete: true,
        }
    }
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let is_json = args.json || args.globals.is_json();
    let outcome = Box::pin(perform(args)).await?;
    if is_json {
        write(&format!("{}\n", outcome.json))?;
    } else {
        write(&outcome.text)?;
    }
    Ok(ExitCode::from(u8::from(!outcome.is_complete)))
}

async fn perform(args: Args) -> Result<Outcome, Failure> {
    let connect = async || link(&args.globals.ready().await?).await;
    let prefix = &args.prefix;
    match args.action.unwrap_or(Action::List) {
        Action::Untrust => Ok(trust::remove()),
        Action::Import { paths, key } => {
            let link = connect().await?;
            let survey = Survey::read(&link, prefix).await?;
            import::run(&link, &survey, &paths, key.sealing_key).await
        }
        Action::Export { name, folder, key } => {
            let (name, link) = (canonical(&name)?, connect().await?);
            let survey = Survey::read(&link, prefix).await?;
            export::run(&link, &survey, &name, &folder, key.sealing_key).await
        }
        Action::Trust {
            print,
            private_domains,
        } => {
            let survey = trust::announced(&connect().await?, prefix).await?;
            trust::add(&survey, &private_domains, print)
        }
        Action::Renew { name } => renew::run(&connect().await?, &canonical(&name)?).await,
        Action::Remove { name } => delete(&connect().await?, prefix, &canonical(&name)?).await,
        Action::List => {
            let all = survey::rows(&connect().await?, prefix).await?;
            let style = Style::detect(std::io::stdout().is_terminal(), |name| {
                std::env::var(name).ok()
            });
            let table = rows::table(&all, agent::clock::unix_seconds(), style);
            Ok(Outcome::new(all.iter().map(Row::to_json).collect(), table))
        }
    }
}

fn canonical(name: &str) -> Result<String, Failure> {
    let route = Route::parse(name).map_err(|error| Failure::error(format!("{name:?} {error}")))?;
    Ok(route.host)
}

async fn delete(link: &Link, prefix: &str, name: &str) -> Result<Outcome, Failure> {
    let (ordered, imported) = (
        format!("{ORDERED_PREFIX}{name}"),
        format!("{IMPORTED_PREFIX}{name}/"),
    );
    let stored = Survey::read(link, prefix).await?.facts.stored;
    let keys = stored.keys().filter(|key| {
        **key == ordered || **key == untrusted_key(name) || key.starts_with(&imported)
    });
    let deletions: Vec<_> = keys.map(ops::delete).collect();
    if deletions.is_empty() {
        return Err(
            Failure::error(format!("the store has no certificate named {name}"))
                .hint("`muster certs` lists all"),
        );
    }
    link.txn(Retry::Short, ops::txn([], deletions, [])).await?;
    Ok(Outcome::new(
        json!({"name": name, "result": "deleted"}),
        format!("{name}: deleted\n"),
    ))
}
