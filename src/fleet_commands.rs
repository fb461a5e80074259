//! `muster invite`, `muster hosts` and `muster recover`. Except for the list of hosts, they ask the running `muster up`.

use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use catalog::fleet::{Limits, Role};
use catalog::route::Route;
use catalog::timestamp::format_millis;
use clap::Parser as _;
use fleet::admission::Invitation;
use fleet::{Command, Folder, Given, Invite, Outcome};

/// Longer than a restart of muster, which must not cost a host its vote.
const REPLACE_AFTER_MIN: Duration = Duration::from_secs(5);
/// A token is a password for the whole fleet.
const LIFETIME_MAX: Duration = Duration::from_hours(10 * 365 * 24);

#[derive(Debug, clap::Args)]
struct Place {
    /// Data folder of the running `muster up` [default: /var/lib/muster as root, else ~/.local/share/muster]
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
}

impl Place {
    fn folder(&self) -> Result<Folder, Failure> {
        crate::up::data_dir(self.data_dir.as_deref()).map(Folder)
    }

    async fn ask(&self, command: Command) -> Result<Outcome, Failure> {
        fleet::ask(&self.folder()?, &command).await
    }
}

#[derive(Debug, clap::Args)]
#[command(after_help = "\
Examples:
  muster invite                                   prints the command that adds a host
  muster invite --worker --routes '*.example.com' for a host that may speak only for its own containers
  muster invite --replace h2                      for h2 after a reinstallation

The first invitation opens this host's port 4380 to other hosts.")]
pub(crate) struct InviteArgs {
    /// Invite a worker: it runs containers, but gets no vote, no private keys and no front end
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
    /// How many hosts may join with it [default: any number]
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    uses: Option<u32>,
    /// Let one host take the name and role of this one, whose key is then refused
    #[arg(long, value_name = "NAME", conflicts_with = "uses")]
    replace: Option<String>,
    /// Where other hosts reach this one; for the first invitation [default: the address of the default route, port 4380]
    #[arg(long, value_name = "IP[:PORT]")]
    fleet_address: Option<Given>,
    /// Print only the token
    #[arg(long, short)]
    quiet: bool,
    /// List the open invitations instead
    #[arg(long, conflicts_with_all = ["worker", "lifetime", "uses", "replace", "fleet_address", "revoke"])]
    list: bool,
    /// Revoke an invitation instead, by its id or its token
    #[arg(long, value_name = "ID", conflicts_with_all = ["worker", "lifetime", "uses", "replace", "fleet_address"])]
    revoke: Option<String>,
    #[command(flatten)]
    place: Place,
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

fn lifetime(text: &str) -> Result<Duration, &'static str> {
    let time = syntax::duration::parse(&text.trim().to_ascii_lowercase()).ok();
    time.filter(|time| !time.is_zero() && *time <= LIFETIME_MAX)
        .ok_or("expected a time such as 30m or 48h, of at most ten years")
}

fn replace_after(text: &str) -> Result<Duration, &'static str> {
    lifetime(text)
        .ok()
        .filter(|time| *time >= REPLACE_AFTER_MIN)
        .ok_or("expected a time such as 5m, of at least 5s")
}

/// `1h` instead of `1h0m0s`.
fn short(time: Duration) -> String {
    syntax::duration::format(time)
        .replace("m0s", "m")
        .replace("h0m", "h")
}

pub(crate) async fn invite(args: InviteArgs) -> Result<(), Failure> {
    let command = match args.revoke {
        Some(id) => Command::Revoke { id },
        None if args.list => Command::Invitations,
        None => Command::Invite(Invite {
            worker: args.worker,
            limits: Limits {
                routes: args.routes,
                services: args.services,
            },
            replace: args.replace,
            lifetime_ms: u64::try_from(args.lifetime.as_millis()).unwrap_or(u64::MAX),
            uses_max: args.uses,
            address: args.fleet_address,
        }),
    };
    match args.place.ask(command).await? {
        Outcome::Invited { token, .. } if args.quiet => println!("{token}"),
        Outcome::Invited {
            token,
            invitation,
            host: (name, socket),
            has_proxy,
            has_one_port,
        } => {
            let (terms, port) = (&invitation.terms, socket.port());
            let proxy = if has_proxy { " --proxy" } else { "" };
            let node = terms
                .replace
                .as_ref()
                .map(|name| format!(" --node {name}"))
                .unwrap_or_default();
            println!(
                "Run this on the new host within {}:\n",
                short(args.lifetime)
            );
            println!("  muster up{proxy}{node} --join {token}\n");
            println!(
                "If muster runs there as a service, set MUSTER_JOIN to the token in /etc/default/muster or .env, and restart it."
            );
            let ports = match has_one_port {
                true => format!("port {port}"),
                false => format!("ports {port} to {}", port.saturating_add(2)),
            };
            println!(
                "Open TCP {ports} between the hosts. They reach {name} at {}.",
                socket.ip()
            );
            let power = match terms.role {
                Role::Member => "A member has full control of the fleet",
                Role::Worker => "A worker can claim routes and read the catalogue",
            };
            println!(
                "{power}, so keep the token secret. To revoke it: muster invite --revoke {}",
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

#[derive(Debug, clap::Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct HostsArgs {
    #[command(subcommand)]
    action: Option<Action>,
    #[command(flatten)]
    list: cli::hosts::Args,
}

#[derive(Debug, clap::Subcommand)]
enum Action {
    /// Remove a host: its vote is handed over, its key is refused and its connections are closed
    Remove {
        /// As `muster hosts` lists it
        name: String,
        /// Do not revoke the open invitations with which it could join again under another name
        #[arg(long)]
        keep_invitations: bool,
        #[command(flatten)]
        place: Place,
    },
    /// Remove this host from its fleet; its `muster up` then exits
    Leave {
        #[command(flatten)]
        place: Place,
    },
    /// Show or set the number of voters, and when a silent one is replaced
    Voters {
        /// Five voters tolerate two failures, and need five members
        #[arg(value_parser = ["3", "5"])]
        count: Option<String>,
        /// Silence after which another member takes a voter's place [default: 5m]
        #[arg(long, value_name = "TIME", value_parser = replace_after)]
        replace_after: Option<Duration>,
        #[command(flatten)]
        place: Place,
    },
}

pub(crate) async fn hosts(args: HostsArgs) -> Result<ExitCode, Failure> {
    let outcome = match args.action {
        None => {
            return Ok(cli::hosts::run(args.list)
                .await
                .unwrap_or_else(|failure| failure.report()));
        }
        Some(Action::Remove {
            name,
            keep_invitations,
            place,
        }) => {
            let (name, revoke) = (Some(name), !keep_invitations);
            place.ask(Command::Remove { name, revoke }).await?
        }
        Some(Action::Leave { place }) => {
            place
                .ask(Command::Remove {
                    name: None,
                    revoke: false,
                })
                .await?
        }
        Some(Action::Voters {
            count,
            replace_after,
            place,
        }) => {
            let count = count.and_then(|count| count.parse().ok());
            let replace_after_seconds = replace_after.map(|time| time.as_secs());
            place
                .ask(Command::Voters {
                    count,
                    replace_after_seconds,
                })
                .await?
        }
    };
    match outcome {
        Outcome::Removed {
            name,
            open_invitations,
            revoked,
        } => {
            println!("removed {name}");
            for id in revoked {
                println!("revoked the invitation {id}, with which it could have joined again");
            }
            if open_invitations > 0 {
                println!(
                    "An open invitation could let it join again under another name: see `muster invite --list`."
                );
            }
        }
        Outcome::Voters(settings) => {
            let (count, after) = (
                settings.voters,
                Duration::from_secs(settings.replace_after_seconds),
            );
            println!(
                "{count} voters, once there are {count} members; a silent one is replaced after {}",
                short(after)
            );
        }
        _ => {}
    }
    Ok(ExitCode::SUCCESS)
}

#[derive(Debug, clap::Args)]
pub(crate) struct RecoverArgs {
    /// Restore this file of `muster ctl snapshot save` instead of continuing with this host's copy; stop `muster up` first
    #[arg(long, value_name = "SNAPSHOT")]
    from: Option<PathBuf>,
    /// Do not ask
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    place: Place,
}

pub(crate) async fn recover(args: &RecoverArgs) -> Result<(), Failure> {
    if let Some(snapshot) = &args.from {
        let foreign = fleet::restore(
            &args.place.folder()?,
            |folder| unpack(snapshot, folder),
            |hosts| {
                println!(
                    "No host that this one reaches has a majority. The whole fleet goes back to this backup, and every \
                     later write is lost."
                );
                println!(
                    "Its hosts are {}. Any other host must join again.",
                    hosts.join(", ")
                );
                confirm(args.yes)
            },
        )
        .await?;
        match foreign {
            None => {
                println!("restored; start `muster up`, and the other hosts follow by themselves");
            }
            Some(ip) => println!(
                "restored, but this machine does not have the host's saved address, {ip}\nUnless that address still \
                 leads here, start `muster up` with --fleet-address and this machine's address. The other hosts then \
                 follow by themselves."
            ),
        }
        return Ok(());
    }
    if let Outcome::Recovery { silent, revision } = args
        .place
        .ask(Command::Recover { confirmed: false })
        .await?
    {
        let silent = if silent.is_empty() {
            "the lost voters".to_owned()
        } else {
            silent.join(", ")
        };
        println!("This host continues as the only voter, with its copy at revision {revision}.");
        println!(
            "Later writes that only {silent} had are lost, also if those hosts are only cut off and come back."
        );
    }
    confirm(args.yes)?;
    args.place.ask(Command::Recover { confirmed: true }).await?;
    println!("recovered; remove the hosts that will not come back with `muster hosts remove NAME`");
    Ok(())
}

/// The restore of `muster utl`, which raises the revision, so that no agent takes old data for new.
fn unpack(snapshot: &Path, folder: &Path) -> Result<(), Failure> {
    #[derive(clap::Parser)]
    struct Line {
        #[command(subcommand)]
        command: store_utl::Snapshot,
    }
    let words = [
        "snapshot".as_ref(),
        "restore".as_ref(),
        "--data-dir".as_ref(),
        folder,
        "--".as_ref(),
        snapshot,
    ];
    let line = Line::try_parse_from(words).map_err(|error| Failure::usage_error(&error))?;
    line.command.run("simple")
}

fn confirm(is_confirmed: bool) -> Result<(), Failure> {
    if is_confirmed {
        return Ok(());
    }
    let mut answer = String::new();
    if std::io::stdin().is_terminal() {
        print!("Continue? [y/N] ");
        std::io::stdout().flush()?;
        std::io::stdin().read_line(&mut answer)?;
    }
    let is_yes = ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str());
    is_yes
        .then_some(())
        .ok_or_else(|| Failure::new("nothing was changed").hint("answer yes, or add --yes"))
}
