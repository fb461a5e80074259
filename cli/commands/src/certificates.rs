//! `muster certs`: lists, imports, renews and deletes the certificates for HTTPS, and trusts the local CA.
//! `certificates/survey.rs` collects the facts, and `certificates/rows.rs` judges them.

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
use serde_json::Value;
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
                  2  the connection failed\n\n\
                  The global flags and their ETCDCTL_… variables are those of `muster ctl`.\n\n\
                  Examples:\n  muster certs\n  muster certs trust\n  muster certs import /etc/letsencrypt/live\n  \
                  muster certs renew shop.example.com",
    max_term_width = 100
)]
pub struct Args {
    #[command(subcommand)]
    action: Option<Action>,
    /// Key prefix of the native records
    #[arg(long, value_name = "PATH", default_value = PREFIX_DEFAULT, global = true)]
    prefix: String,
    /// Print the list as JSON
    #[arg(long, global = true)]
    json: bool,
    #[command(flatten)]
    globals: Globals,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List each certificate with its issuer, end, front ends and problem; the default
    List,
    /// Store certificates with their keys for all front ends
    Import {
        /// Files or folders, such as those of certbot, acme.sh, lego or Caddy, or Traefik's acme.json
        #[arg(value_name = "PATH", required = true)]
        paths: Vec<PathBuf>,
        /// The front ends' sealing key [default: sealing.key in the default data folder of `muster up`]
        #[arg(long, value_name = "FILE", env = "MUSTER_SEALING_KEY")]
        sealing_key: Option<PathBuf>,
    },
    /// Order a name's certificate now, and wait for the result
    Renew {
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Delete the imported and ordered certificates that the list shows under this name
    Delete {
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Make this machine's curl and browsers accept the local CA
    Trust {
        /// Only print the CA's certificate
        #[arg(long)]
        print: bool,
        /// Further domains that the CA may sign for, as the front ends were given them
        #[arg(
            long,
            value_name = "DOMAINS",
            env = "MUSTER_PRIVATE_DOMAINS",
            value_delimiter = ','
        )]
        private_domains: Vec<String>,
    },
    /// Remove every local CA of muster from this machine
    Untrust,
}

pub(crate) async fn run(args: Args) -> Result<ExitCode, Failure> {
    let action = args.action.unwrap_or(Action::List);
    if matches!(action, Action::Untrust) {
        return trust::remove();
    }
    let globals = args.globals.ready().await?;
    let (link, prefix) = (link(&globals).await?, &args.prefix);
    match action {
        Action::Import { paths, sealing_key } => {
            return import::run(
                &link,
                &Survey::read(&link, prefix).await?,
                &paths,
                sealing_key,
            )
            .await;
        }
        Action::Trust {
            print,
            private_domains,
        } => {
            let survey = trust::announced(&link, prefix).await?;
            return trust::add(&survey, &private_domains, print);
        }
        Action::Renew { name } => renew::run(&link, &canonical(&name)?).await?,
        Action::Delete { name } => delete(&link, prefix, &canonical(&name)?).await?,
        Action::List | Action::Untrust => {
            let all = survey::rows(&link, prefix).await?;
            let style = Style::detect(std::io::stdout().is_terminal(), |name| {
                std::env::var(name).ok()
            });
            write(&match args.json || globals.write_out == "json" {
                true => format!("{}\n", all.iter().map(Row::to_json).collect::<Value>()),
                false => rows::table(&all, survey::now(), style),
            })?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn canonical(name: &str) -> Result<String, Failure> {
    let route = Route::parse(name).map_err(|error| Failure::error(format!("{name:?} {error}")))?;
    Ok(route.host)
}

async fn delete(link: &Link, prefix: &str, name: &str) -> Result<(), Failure> {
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
    write(&format!("{name}: deleted\n"))
}
