//! `muster grant`: adds, lists, shows and removes grants, and waits until the hosts have followed.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use catalog::fleet::Role;
use catalog::grant::service::Service;
use catalog::grant::{self, ALL_MEMBERS, Grant, RECORDS, RIGHTS_PREFIX, VERSION};
use cli::grants::{Survey, read, serves_grants};
use cli::printable;
use serde_json::{Value, json};
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::process::print_line;

/// A host follows within milliseconds, and reports at most every 3 s.
const HOSTS_WAIT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(100);

/// Flags of `muster grant`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Each host gives a grant a folder of sockets. A container that mounts it has the grant's rights.\n\n\
                  Exit statuses:\n  0  success\n  1  the grant is invalid or does not exist, or the store refused or cannot be reached\n  \
                  2  invalid usage, or the login failed\n\n\
                  The global flags of `muster ctl` and their ETCDCTL_… variables apply too.\n\n\
                  Examples:\n  muster grant add shop --read /shop/ --connect shop-db\n  \
                  docker run -v /var/lib/muster/grants/shop:/muster:ro my/shop",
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
    /// Create a grant, or add rights to one
    #[command(after_help = "Example:\n  muster grant add shop --read /shop/ --connect shop-db")]
    Add(Add),
    /// List the grants, with their open connections
    #[command(visible_alias = "ls", after_help = "Example:\n  muster grant list")]
    List,
    /// Print a grant's rights, its state on each host, and the lines for Compose
    #[command(after_help = "Example:\n  muster grant show shop")]
    Show {
        /// The name in `muster grant list`
        #[arg(value_name = "NAME")]
        name: String,
    },
    /// Remove a grant, which closes its connections
    #[command(
        visible_alias = "rm",
        alias = "delete",
        after_help = "Example:\n  muster grant rm shop"
    )]
    Remove {
        /// The name in `muster grant list`
        #[arg(value_name = "NAME")]
        name: String,
    },
}

#[derive(Debug, clap::Args)]
struct Add {
    /// Also the name of its folder: lower-case letters, digits and dashes
    #[arg(value_name = "NAME")]
    name: String,
    /// Read and watch the keys below this prefix, such as /shop/
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', value_parser = prefix)]
    read: Vec<String>,
    /// Read and write the keys below this prefix, with leases, locks and elections
    #[arg(long, value_name = "PREFIX", value_delimiter = ',', value_parser = prefix)]
    write: Vec<String>,
    /// Connect to this service on any host; PORT chooses among its container's ports
    #[arg(long, value_name = "SERVICE[:PORT]", value_delimiter = ',')]
    connect: Vec<Service>,
    /// Register the container as an instance of this service
    #[arg(long, value_name = "SERVICE", value_delimiter = ',')]
    register: Vec<String>,
    /// Let such an instance claim this route
    #[arg(long, value_name = "HOST[/PATH]", value_delimiter = ',')]
    route: Vec<String>,
    /// Hosts that get the folder, such as a worker; an existing grant keeps its own [default: all members]
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    hosts: Vec<String>,
    /// Drop the rights that the grant has, instead of adding to them; with --hosts, also its hosts
    #[arg(long)]
    replace: bool,
}

/// `/shop` stands for `/shop/`, and never includes `/shop-admin/`.
fn prefix(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("a prefix cannot be empty".to_owned()),
        text if text.ends_with('*') => {
            Err("a prefix has no wildcard; write it like /shop/".to_owned())
        }
        text => Ok(format!("{}/", text.strip_suffix('/').unwrap_or(text))),
    }
}

/// The command on its own, for [`cli::normalize`].
#[must_use]
pub fn declaration() -> clap::Command {
    <Args as clap::Args>::augment_args(clap::Command::new("grant"))
}

pub async fn run(args: Args) -> Result<ExitCode, Failure> {
    if let Action::Add(add) = &args.action {
        grant::check_name(&add.name).map_err(Failure::error)?;
    }
    let globals = args.globals.ready().await?;
    let link = connect::link(&globals).await?;
    let survey = read(&link, &[]).await?;
    let missing = |name: &str| {
        let hint = syntax::spelling::suggestion(name, survey.grants.keys())
            .unwrap_or_else(|| "`muster grant list` names all".to_owned());
        Failure::error(format!("there is no grant {name:?}")).hint(hint)
    };
    let (value, text): (Value, String) = match args.action {
        Action::Add(add) => {
            let added = show(
                &link,
                &add.run(&link).await?,
                &add.name,
                survey.grant(&add.name),
            )
            .await?;
            tell_refusals(&link, &survey).await;
            added
        }
        Action::List => (
            survey.grants.keys().map(|name| survey.json(name)).collect(),
            survey.list(),
        ),
        Action::Show { name } | Action::Remove { name } if !survey.grants.contains_key(&name) => {
            return Err(missing(&name));
        }
        Action::Show { name } => show(&link, &survey, &name, None).await?,
        Action::Remove { name } => {
            let removed = link
                .txn(
                    Retry::Short,
                    ops::txn([], [ops::delete(format!("{RIGHTS_PREFIX}{name}"))], []),
                )
                .await?;
            await_hosts(&link, &survey, &name, ops::revision_of(&removed)).await?;
            tell_refusals(&link, &survey).await;
            (
                json!({"name": name, "result": "removed"}),
                printable(&format!("{name}: removed")),
            )
        }
    };
    match args.json || globals.is_json() {
        true => print_line(value)?,
        false => print_line(text.trim_end())?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Also reads the records of the grant's services, for their ports. The lines for Compose are left out for the rights that it had
/// `before`.
async fn show(
    link: &Link,
    survey: &Survey,
    name: &str,
    before: Option<&Grant>,
) -> Result<(Value, String), Failure> {
    let services = Vec::from_iter(
        survey
            .grant(name)
            .into_iter()
            .flat_map(|grant| grant.connect.clone()),
    );
    let survey = read(link, &services).await?;
    Ok((survey.json(name), survey.show(name, before)))
}

/// Names the running containers that a change has cut off.
async fn tell_refusals(link: &Link, before: &Survey) {
    if let Ok(now) = read(link, &[]).await {
        for one in now.refusals().difference(&before.refusals()) {
            eprintln!(
                "warning: {}\nhint: {}",
                printable(&one.text),
                printable(&one.hint)
            );
        }
    }
}

impl Add {
    async fn run(&self, link: &Link) -> Result<Survey, Failure> {
        if !serves_grants(link).await? {
            return Err(Failure::error("this store is not that of `muster up`, so no host would serve the grant's sockets").hint(
                "with an external store, limit keys with etcd's users and roles (`muster ctl role --help`), and publish a \
                 service's port on a private network: the relay behind --connect needs the host keys of a fleet",
            ));
        }
        let key = format!("{RIGHTS_PREFIX}{}", self.name);
        loop {
            let survey = read(link, &self.connect).await?;
            let grant = self
                .merged(&survey)
                .map_err(|reason| Failure::error(printable(&reason)).hint("nothing was changed"))?;
            let revision = survey
                .grants
                .get(&self.name)
                .map_or(0, |(revision, _)| *revision);
            let write = ops::txn(
                [ops::modified_at(&key, revision)],
                [ops::put(&key, json!(grant).to_string(), 0)],
                [],
            );
            let written = link.txn(Retry::Short, write).await?;
            if written.succeeded {
                return await_hosts(link, &survey, &self.name, ops::revision_of(&written)).await;
            }
        }
    }

    fn merged(&self, survey: &Survey) -> Result<Grant, String> {
        let stored = survey
            .grants
            .get(&self.name)
            .filter(|_| !self.replace)
            .map(|(_, grant)| grant.clone());
        let stored = stored
            .transpose()
            .map_err(|reason| format!("the stored grant is damaged ({reason}); use --replace"))?;
        let mut hosts = BTreeSet::new();
        let keeps_members = stored.as_ref().is_some_and(Grant::is_on_all_members);
        for name in &self.hosts {
            let host = survey.host(name.trim())?;
            if keeps_members && host.role == Role::Member {
                return Err(format!(
                    "all members have the grant {} already; to limit it to some, use --replace with all rights and hosts",
                    self.name
                ));
            }
            hosts.insert(host.name.clone());
            hosts.extend(keeps_members.then(|| ALL_MEMBERS.to_owned()));
        }
        let mut grant = Grant {
            version: VERSION,
            ..stored.unwrap_or_default()
        };
        // Without its hosts, a grant would spread to all members.
        if let Some(earlier) = survey.grant(&self.name).filter(|_| self.hosts.is_empty()) {
            grant.hosts.clone_from(&earlier.hosts);
        }
        let lists = [
            (&mut grant.read, &self.read),
            (&mut grant.write, &self.write),
            (&mut grant.register, &self.register),
            (&mut grant.routes, &self.route),
        ];
        for (all, added) in lists {
            all.extend(added.iter().map(|one| one.trim().to_owned()));
        }
        for service in &self.connect {
            survey.check_service(service)?;
            grant.connect.insert(service.clone());
        }
        grant.hosts.extend(hosts);
        if grant.readable().chain(&grant.register).count() + grant.connect.len() == 0 {
            return Err("a grant needs --read, --write, --register or --connect".to_owned());
        }
        if grant.register.is_empty() && !grant.routes.is_empty() {
            return Err("--route needs --register".to_owned());
        }
        grant.check().map(|()| grant)
    }
}

/// Waits until the hosts have followed a change, and deletes the records that it no longer allows. Their leases may last for days.
async fn await_hosts(
    link: &Link,
    before: &Survey,
    name: &str,
    revision: i64,
) -> Result<Survey, Failure> {
    let started = Instant::now();
    loop {
        let survey = read(link, &[]).await?;
        for service in before.grant(name).iter().flat_map(|grant| &grant.register) {
            let records = ops::read(&KeyRange::prefix(format!("{RECORDS}{service}/").as_bytes()));
            for pair in link
                .range(Retry::Short, records)
                .await?
                .kvs
                .iter()
                .filter(|pair| before.is_revoked(name, survey.grant(name), pair))
            {
                link.txn(Retry::Short, ops::txn([], [ops::delete(&pair.key)], []))
                    .await?;
            }
        }
        let late = survey.late_hosts(name, revision);
        if late.is_empty() || started.elapsed() >= HOSTS_WAIT {
            for host in BTreeSet::from_iter(before.silent_hosts(name).chain(late)) {
                eprintln!(
                    "note: not yet confirmed by {}; its sockets for services stay as they were until its muster reaches the store",
                    printable(&host)
                );
            }
            return Ok(survey);
        }
        tokio::time::sleep(started.elapsed().min(POLL_PAUSE)).await;
    }
}
