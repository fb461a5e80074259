//! The flags of `muster deploy`.
//! Those that Compose has too keep its names, and are passed on to it.

use std::ffi::OsString;
use std::time::Duration;

use store_client::access::ConnectionArgs;

use crate::deploy::decide::plan::image::Pull;
use crate::deploy::decide::update::downtime::WaitFlags;

/// Flags of `muster deploy`.
#[derive(Clone, Debug, clap::Args)]
#[command(after_help = "\
Examples:
  muster deploy                  update each service that has changed
  VERSION=2 muster deploy web    update one service
  muster deploy --dry-run        print the plan
  muster deploy --yes --build    build, and accept downtime where it cannot be avoided

Run it in the folder of a Compose project, on the host of its containers.
A service's deploy.update_config sets `order` and `monitor` (10s).

Exit statuses: 0 the project is up to date and its routes answer, 1 a step was refused or has failed, 2 usage error.")]
pub struct Args {
    /// Services to update, without their dependencies [default: all]
    #[arg(value_name = "SERVICE")]
    pub(crate) services: Vec<String>,
    /// Compose file; may be repeated
    #[arg(short, long, value_name = "FILE")]
    pub(crate) file: Vec<OsString>,
    /// Name of the Compose project
    #[arg(short, long, value_name = "NAME")]
    project_name: Option<OsString>,
    /// Folder of the project [default: that of the first file]
    #[arg(long, value_name = "FOLDER")]
    project_directory: Option<OsString>,
    /// Profile to enable; may be repeated
    #[arg(long, value_name = "NAME")]
    profile: Vec<OsString>,
    /// File with variables, in place of .env; may be repeated
    #[arg(long, value_name = "FILE")]
    env_file: Vec<OsString>,
    /// Print the plan; build, pull and change nothing
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// With --dry-run: print the plan as one JSON object
    #[arg(long, requires = "dry_run")]
    pub(crate) json: bool,
    /// Restore the old version of these services after an update has stopped at changed data
    #[arg(long, requires = "services", conflicts_with_all = ["dry_run", "build", "pull", "remove_orphans"])]
    pub(crate) rollback: bool,
    /// Accept downtime for the services that cannot run twice
    #[arg(short, long)]
    pub(crate) yes: bool,
    /// Build the images first
    #[arg(long)]
    pub(crate) build: bool,
    /// Drain and remove the containers of services that have left the file
    #[arg(long)]
    pub(crate) remove_orphans: bool,
    /// Which images to pull [default: by pull_policy, or else all but local ones, those that would need --yes, and stop-first ones with a writable volume]
    #[arg(long, value_name = "WHEN")]
    pub(crate) pull: Option<Pull>,
    /// How long a new container may take to become ready, and a job to end; 0 for no limit [default: 60s, or what its health check or an upgrade of its data needs; no limit for a job]
    #[arg(long, value_name = "DURATION", value_parser = syntax::duration::limit)]
    pub(crate) timeout: Option<Duration>,
    /// How long requests in flight may delay the stop of the old version [default: 90s, or a sixth of --gap-wait while new requests wait]
    #[arg(long, value_name = "DURATION", value_parser = syntax::duration::parse)]
    pub(crate) drain_timeout: Option<Duration>,
    /// How long connections through links may stay open before the old version is stopped [default: as --drain-timeout, but only while they carry a call]
    #[arg(long, value_name = "DURATION", value_parser = syntax::duration::parse)]
    pub(crate) link_wait: Option<Duration>,
    /// How long a request may wait while its only container is replaced; 0 turns waiting off [default: 30s, plus a given --drain-timeout or --link-wait]
    #[arg(long, value_name = "DURATION",  value_parser = syntax::duration::parse)]
    pub(crate) gap_wait: Option<Duration>,
    /// Accept a new version that lacks a route of the old one, or a service that your own proxy reads
    #[arg(long)]
    pub(crate) drop_routes: bool,
    /// Accept that a service joins or displaces another project's service of the same name, as in a blue-green update
    #[arg(long)]
    pub(crate) share_names: bool,
    /// Container engine [default: unix:///var/run/docker.sock]
    #[arg(long, value_name = "URL", env = "DOCKER_HOST")]
    docker_host: Option<String>,
    /// Name of this host, if its agent was started with --node [default: the engine's host name]
    #[arg(long, value_name = "NAME")]
    node: Option<String>,
    #[command(flatten)]
    connection: ConnectionArgs,
}

impl Args {
    pub(crate) fn for_compose(&self) -> Vec<OsString> {
        let flags = [
            ("--file", self.file.as_slice()),
            ("--project-name", self.project_name.as_slice()),
            ("--project-directory", self.project_directory.as_slice()),
            ("--profile", &self.profile),
            ("--env-file", &self.env_file),
        ];
        let mut words = Vec::new();
        for (flag, values) in flags {
            words.extend(values.iter().flat_map(|value| [flag.into(), value.clone()]));
        }
        words
    }

    pub(crate) const fn wait_flags(&self) -> WaitFlags {
        WaitFlags {
            gap_wait: self.gap_wait,
            drain_timeout: self.drain_timeout,
            link_wait: self.link_wait,
        }
    }

    pub(crate) fn for_registrator(&self) -> registrator::Args {
        registrator::Args {
            docker_host: self.docker_host.clone(),
            node: self.node.clone(),
            connection: self.connection.clone().without_stray_password(),
            ..registrator::Args::default()
        }
    }
}
