//! `muster invite`: asks the running `muster up` to make, list or revoke invitations.

use std::time::Duration;

use agent::Failure;
use catalog::fleet::{Limits, Role};
use catalog::route::Route;
use catalog::timestamp::format_millis;
use fleet::admission::Invitation;
use fleet::{Command, Given, Invite, Outcome};
use serde_json::{Value, json};

use crate::running::Request;

/// A token is a password for the whole fleet.
const LIFETIME_MAX: Duration = Duration::from_hours(10 * 365 * 24);

#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  muster invite                                   print the command that adds a host
  muster invite --uses 2                          for two hosts, with one token
  muster invite --worker --routes '*.example.com' for a host with limited rights
  muster invite --replace h2                      for h2 after a reinstallation

The first invitation opens this host's port 4380 to other hosts."
)]
pub struct InviteArgs {
    #[command(subcommand)]
    action: Option<Action>,
    /// Invite a worker: it runs containers, but gets no vote, no private keys and no proxy
    #[arg(long)]
    worker: bool,
    /// Host names that the worker may claim, comma-separated, such as shop.example.com,*.internal [default: any]
    #[arg(long, value_name = "HOSTS", value_delimiter = ',', requires = "worker", value_parser = route)]
    routes: Vec<String>,
    /// Services that the worker may offer, comma-separated [default: any]
    #[arg(long, value_name = "NAMES", value_delimiter = ',', requires = "worker", value_parser = service)]
    services: Vec<String>,
    /// How long the token is valid
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = lifetime)]
    lifetime: Duration,
    /// How many hosts may join with it
    #[arg(long, value_name = "NUMBER", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    uses: u32,
    /// Let one host take the name and role of this one, whose key is then refused
    #[arg(long, value_name = "NAME", conflicts_with = "uses")]
    replace: Option<String>,
    /// Where other hosts reach this one; for the first invitation [default: the address of the default route, port 4380]
    #[arg(long, value_name = "IP[:PORT]")]
    fleet_address: Option<Given>,
    /// Print only the token
    #[arg(long, short, conflicts_with = "json")]
    quiet: bool,
    #[command(flatten)]
    running: Request,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// List the open invitations
    #[command(visible_alias = "ls", after_help = "Example:\n  muster invite list")]
    List {
        #[command(flatten)]
        running: Request,
    },
    /// Revoke an invitation; hosts that have joined with it stay
    #[command(
        visible_alias = "rm",
        alias = "delete",
        after_help = "Example:\n  muster invite rm 3fa85f64"
    )]
    Remove {
        /// The invitation's id in `muster invite list`, or its token
        id: String,
        #[command(flatten)]
        running: Request,
    },
}

fn route(text: &str) -> Result<String, String> {
    let text = text.trim();
    Route::parse(text)
        .map(|_| text.to_owned())
        .map_err(|reason| format!("it {reason}"))
}

fn service(text: &str) -> Result<String, &'static str> {
    Some(text.trim().to_owned())
        .filter(|name| !name.is_empty())
        .ok_or("a name is empty")
}

pub(crate) fn lifetime(text: &str) -> Result<Duration, &'static str> {
    let time = syntax::duration::parse(&text.trim().to_ascii_lowercase()).ok();
    time.filter(|time| !time.is_zero() && *time <= LIFETIME_MAX)
        .ok_or("expected a time such as 30m or 48h, of at most ten years")
}

/// `1h` instead of `1h0m0s`.
pub(crate) fn short(time: Duration) -> String {
    syntax::duration::format(time)
        .replace("m0s", "m")
        .replace("h0m", "h")
}

pub async fn run(mut args: InviteArgs) -> Result<(), Failure> {
    let command = match args.action.take() {
        Some(Action::List { running }) => {
            args.running = running;
            Command::Invitations
        }
        Some(Action::Remove { id, running }) => {
            args.running = running;
            Command::Revoke { id }
        }
        None => Command::Invite(Invite {
            worker: args.worker,
            limits: Limits {
                routes: args.routes,
                services: args.services,
            },
            replace: args.replace,
            lifetime_ms: u64::try_from(args.lifetime.as_millis()).unwrap_or(u64::MAX),
            uses_max: Some(args.uses),
            address: args.fleet_address,
        }),
    };
    match args.running.ask(command).await? {
        outcome if args.running.json => println!("{}", to_json(&outcome)),
        Outcome::Invited { token, .. } if args.quiet => println!("{token}"),
        Outcome::Invited {
            token,
            invitation,
            host: (name, socket),
            has_proxy,
            ..
        } => {
            let (terms, port) = (&invitation.terms, socket.port());
            let proxy = if has_proxy { " --proxy" } else { "" };
            let node = terms
                .replace
                .as_ref()
                .map(|name| format!(" --node {name}"))
                .unwrap_or_default();
            let hosts = match args.uses {
                1 => "the new host".to_owned(),
                uses => format!("up to {uses} new hosts"),
            };
            println!("Run this on {hosts} within {}:\n", short(args.lifetime));
            println!("  muster up{proxy}{node} --join {token}\n");
            println!(
                "If muster runs there as a service, set MUSTER_JOIN to the token in /etc/default/muster or .env, and restart it."
            );
            println!(
                "Open TCP port {port} between the hosts. They reach {name} at {}.",
                socket.ip()
            );
            let power = match terms.role {
                Role::Member => "A member has full control of the fleet",
                Role::Worker => "A worker can claim routes and read the catalogue",
            };
            println!(
                "{power}, so keep the token secret. To revoke it: muster invite rm {}",
                invitation.id
            );
        }
        Outcome::Invitations(all) if all.is_empty() => println!("no open invitations"),
        Outcome::Invitations(all) => {
            println!(
                "{:<10}{:<8}{:<22}{:<10}LIMITS",
                "ID", "ROLE", "EXPIRES", "USED"
            );
            all.iter()
                .for_each(|one| println!("{}", invitation_row(one).trim_end()));
        }
        _ => println!("revoked; hosts that have joined with it stay"),
    }
    Ok(())
}

fn to_json(outcome: &Outcome) -> Value {
    let describe = |invitation: &Invitation| {
        let terms = &invitation.terms;
        json!({
            "id": invitation.id,
            "role": terms.role,
            "expires": format_millis(terms.expires_at_ms),
            "uses": invitation.uses,
            "uses_max": invitation.uses_max,
            "routes": terms.limits.routes,
            "services": terms.limits.services,
            "replaces": terms.replace,
        })
    };
    match outcome {
        Outcome::Invited {
            token, invitation, ..
        } => {
            let mut object = describe(invitation);
            object["token"] = json!(token);
            object
        }
        Outcome::Invitations(all) => all.iter().map(describe).collect(),
        _ => json!({"result": "revoked"}),
    }
}

fn invitation_row(invitation: &Invitation) -> String {
    let Invitation {
        id,
        terms,
        uses,
        uses_max,
        ..
    } = invitation;
    let used = uses_max.map_or_else(|| uses.to_string(), |most| format!("{uses} of {most}"));
    let lists = [
        ("routes", &terms.limits.routes[..]),
        ("services", &terms.limits.services),
        ("replaces", terms.replace.as_slice()),
    ];
    let limits = lists.iter().filter(|(_, list)| !list.is_empty());
    let limits: Vec<String> = limits
        .map(|(name, list)| format!("{name} {}", list.join(",").escape_debug()))
        .collect();
    let expires = format_millis(terms.expires_at_ms);
    let expires = format!("{}Z", expires.split('.').next().unwrap_or_default());
    format!(
        "{:<10}{:<8}{expires:<22}{used:<10}{}",
        id.escape_debug().to_string(),
        terms.role,
        limits.join("; ")
    )
}
