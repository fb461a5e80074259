//! Builds and pulls the images of a run. `decide/plan/image.rs` says which.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::timestamp::parse_nanos;
use futures::future::join_all;
use serde_json::Value;
use tokio::time::timeout;

use crate::deploy::access::context::Context;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::image::{
    Fetch, ImageFacts, SUFFIX, fingerprint, names_registry, split_tag,
};
use crate::deploy::decide::plan::order::Subject;
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::plan::pins::{self, Pin};

use crate::deploy::terminal::say;

/// For a registry to say whether it has an image.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

/// The outcome for all services.
#[derive(Default)]
pub(crate) struct Fetched<'a> {
    pub(crate) obstacles: Vec<(&'a str, Failure)>,
    /// The tags that keep the earlier images until the run has succeeded.
    pub(crate) pins: Vec<String>,
}

/// Gets the images of some services, one after another.
struct Images<'a> {
    context: &'a Context<'a>,
    /// The names that this run has pulled, built, or found to be local.
    fetched: BTreeSet<String>,
    /// `None` until the first build.
    pinned: Option<Vec<Pin>>,
    /// The services whose images remain to be pulled.
    pulls: Vec<&'a str>,
    outcome: Fetched<'a>,
}

/// Builds one image at a time, since it may be the base of the next. The registries are asked about all others at once.
pub(crate) async fn fetch_all<'a>(
    context: &'a Context<'a>,
    subjects: &[Subject<'a>],
) -> Result<Fetched<'a>, Failure> {
    let (project, mut built, mut others) =
        (context.project, Vec::new(), BTreeMap::<_, Vec<_>>::new());
    for subject in subjects {
        let (service, image) = (&project.services[subject.name], project.image(subject.name));
        match project.builds(&image) {
            _ if service.replicas() == 0 && service.build.is_none() => {}
            true => built.push(*subject),
            false => others.entry(image).or_default().push(*subject),
        }
    }
    // A service may use the image that another one builds.
    built.sort_by_key(|one| project.services[one.name].build.is_none());
    let mut all = Images::of(context, &built).await?;
    for one in join_all(others.values().map(|sharing| Images::of(context, sharing))).await {
        let one = one?;
        all.pulls.extend(one.pulls);
        all.outcome.obstacles.extend(one.outcome.obstacles);
        all.outcome.pins.extend(one.outcome.pins);
    }
    // After a failure, only single pulls tell which images are missing.
    if all.pulls.len() < 2 || !all.pull_together(&all.pulls).await {
        for name in std::mem::take(&mut all.pulls) {
            context.check_interrupt()?;
            let pulled = all.pull(name, &project.image(name)).await;
            all.outcome
                .obstacles
                .extend(pulled.err().map(|failure| (name, failure)));
        }
    }
    context.check_interrupt()?;
    Ok(all.outcome)
}

impl<'a> Images<'a> {
    async fn of(context: &'a Context<'a>, subjects: &[Subject<'a>]) -> Result<Self, Failure> {
        let mut images = Self {
            context,
            fetched: BTreeSet::new(),
            pinned: None,
            pulls: Vec::new(),
            outcome: Fetched::default(),
        };
        for subject in subjects.iter().take_while(|_| !context.is_interrupted()) {
            if let Err(failure) = Box::pin(images.fetch(*subject)).await {
                images.outcome.obstacles.push((subject.name, failure));
            }
        }
        let pinned = images.pinned.take().unwrap_or_default();
        images
            .outcome
            .pins
            .extend(pins::after_builds(context.engine(), pinned).await?);
        Ok(images)
    }

    async fn fetch(&mut self, subject: Subject<'a>) -> Result<(), Failure> {
        let Context { args, project, .. } = self.context;
        let (name, image) = (subject.name, project.image(subject.name));
        if self.fetched.contains(&image) {
            return Ok(());
        }
        if image.ends_with(':') {
            return Err(Failure::new(format!("the image {image} has no tag"))
                .hint("set the variable that the file has there, in the environment or in .env"));
        }
        let found = self.context.engine().image(&image).await?;
        let facts = ImageFacts {
            service: &project.services[name],
            is_present: found.is_some(),
            is_built: project.builds(&image),
            is_database: self.could_replace_database(subject),
            pull: args.pull,
            build: args.build,
        };
        let fetch = facts.fetch();
        if let (Fetch::PullUnlessLocal, Some(found)) = (fetch, &found)
            && self.is_local(name, &image, found).await?
        {
            self.pull_if_newer(subject, &image, found).await?;
            self.fetched.insert(image);
            return Ok(());
        }
        match fetch {
            Fetch::Nothing if found.is_some() => return Ok(()),
            Fetch::Nothing if args.dry_run => say(
                name,
                &format!("needs the image {image}, which is not on this host"),
            ),
            Fetch::Nothing => {
                return Err(
                    Failure::new(format!("the image {image} is not on this host"))
                        .hint(format!("run `docker compose pull {name}` first")),
                );
            }
            Fetch::Build if args.dry_run => say(name, &format!("would build {image}")),
            _ if args.dry_run => say(name, &format!("would pull {image}")),
            Fetch::Build => self.build(name, &image, subject.containers).await?,
            Fetch::Pull | Fetch::PullUnlessLocal => self.pulls.push(name),
            Fetch::PullOrBuild => {
                // Compose's pull succeeds for an image that it could build.
                let pulled = self.pull(name, &image).await;
                if pulled.is_err() || self.context.engine().image(&image).await?.is_none() {
                    self.build(name, &image, subject.containers).await?;
                }
            }
        }
        self.fetched.insert(image);
        Ok(())
    }

    /// Whether a pull could give a service downtime that its file does not ask for, or upgrade the only writer of a volume. A job
    /// often has the image of its database.
    fn could_replace_database(&self, subject: Subject<'_>) -> bool {
        let project = subject.project;
        // A command that runs once and keeps nothing loses nothing to a new image.
        let is_lasting = |name: &str| {
            let mut containers = subject.containers_of(name);
            let has_state =
                containers.any(|one| !one.has_completed() || one.volumes().next().is_some());
            !project.is_job(name)
                && (has_state || !project.services[name].writable_volumes().is_empty())
        };
        let is_database = |name: &str| {
            let is_served = self.context.is_service_served(name, subject.containers);
            let named = Subject {
                name,
                is_served,
                ..subject
            };
            is_lasting(name) && (named.order().is_err() || named.is_only_writer())
        };
        let mut sharing = project
            .services
            .keys()
            .filter(|other| project.image(other) == project.image(subject.name));
        match is_lasting(subject.name) {
            true => is_database(subject.name),
            false => sharing.any(|other| is_database(other)),
        }
    }

    async fn pull(&self, name: &str, image: &str) -> Result<(), Failure> {
        match self.pull_together(&[name]).await {
            true => Ok(()),
            false => Err(cannot_pull(image)),
        }
    }

    async fn pull_together(&self, names: &[&str]) -> bool {
        let Context {
            compose,
            project,
            interrupt,
            ..
        } = self.context;
        for name in names {
            say(name, &format!("pulling {}", project.image(name)));
        }
        compose
            .show(&["pull", "--policy=always"], names, interrupt.clone())
            .await
    }

    /// A registry that deletes old images no longer confirms one that came from it. So if the service already runs the image, and
    /// the registry has that name, the newer of the two counts.
    async fn pull_if_newer(
        &mut self,
        subject: Subject<'_>,
        image: &str,
        found: &Value,
    ) -> Result<(), Failure> {
        let (engine, name) = (self.context.engine(), subject.name);
        let id = found["Id"].as_str().unwrap_or_default();
        let is_doubtful = names_registry(image)
            && found["RepoDigests"][0].is_string()
            && subject
                .containers_of(name)
                .any(|one| one.text("/Image") == id);
        if !is_doubtful || self.context.args.dry_run {
            return Ok(());
        }
        let resolved = timeout(
            REGISTRY_TIMEOUT,
            Box::pin(self.context.compose.resolve(image)),
        )
        .await;
        if !matches!(resolved, Ok(Ok(()))) {
            return Ok(());
        }
        let pin = format!("{}:{SUFFIX}", split_tag(image).0);
        engine.tag(id, &pin).await?;
        self.outcome.pins.push(pin);
        self.pull(name, image).await?;
        let created = |image: &Value| parse_nanos(image["Created"].as_str()?);
        if engine.image(image).await?.as_ref().and_then(created) < created(found) {
            say(
                name,
                &format!("keeping the {image} of this host, which is newer"),
            );
            engine.tag(id, image).await?;
        }
        Ok(())
    }

    async fn build(
        &mut self,
        name: &str,
        image: &str,
        containers: &[Container],
    ) -> Result<(), Failure> {
        if self.pinned.is_none() {
            self.pinned = Some(pins::before_builds(self.context, containers).await?);
        }
        say(name, &format!("building {image}"));
        let Context {
            compose, interrupt, ..
        } = self.context;
        match compose.show(&["build"], &[name], interrupt.clone()).await {
            true => Ok(()),
            false => Err(Failure::new(format!(
                "{image} cannot be built; the service is left as it is"
            ))
            .hint(format!(
                "`docker compose build {name}` shows the same error"
            ))),
        }
    }

    /// Whether an image was built or loaded on this host.
    async fn is_local(&self, name: &str, image: &str, found: &Value) -> Result<bool, Failure> {
        let engine = self.context.engine();
        let Some(digest) = found["RepoDigests"][0]
            .as_str()
            .and_then(|text| text.split('@').nth(1))
        else {
            return Ok(true);
        };
        // Other stores give every image a digest. Docker 29.2 records the origin, and the classic builder a parent.
        if engine.has_classic_store().await? || found["Identity"]["Pull"][0].is_object() {
            return Ok(false);
        }
        let has_parent = found["Parent"]
            .as_str()
            .is_some_and(|parent| !parent.is_empty());
        if found["Identity"]["Build"][0].is_object() || has_parent {
            return Ok(true);
        }
        let reference = format!("{}@{digest}", split_tag(image).0);
        // The engine knows its mirrors and insecure registries, and only Compose has the user's logins.
        let (mut is_absent, mut is_refused) = (false, false);
        let ask = async {
            match engine.is_in_registry(&reference).await {
                Some(true) => return true,
                answer => is_absent = answer.is_some(),
            }
            let resolved = self.context.compose.resolve(&reference).await;
            // Compose gives only text. Docker Hub denies the access to an unknown name too, but accepts the login.
            let says =
                |text| (resolved.as_ref()).is_err_and(|failure| failure.message.contains(text));
            is_absent |= says("not found") || says("manifest unknown");
            is_refused =
                says("incorrect username or password") || says("oauth token: unexpected status");
            resolved.is_ok()
        };
        if timeout(REGISTRY_TIMEOUT, Box::pin(ask)).await == Ok(true) {
            return Ok(false);
        }
        let is_hub_user = is_refused && image.contains('/');
        if !is_absent && (names_registry(image) || is_hub_user) && !self.context.args.dry_run {
            return Err(cannot_pull(image));
        }
        say(
            name,
            &format!(
                "{image} counts as built here, since no registry confirms it; --pull always replaces it"
            ),
        );
        Ok(true)
    }
}

fn cannot_pull(image: &str) -> Failure {
    Failure::new(format!(
        "{image} cannot be pulled; the service is left as it is"
    ))
    .hint("check its name and `docker login`; --pull missing uses an image that is already here")
}

/// The [`fingerprint`] of the image that an update would bring, unless its service already runs that one.
pub(crate) async fn new_image(
    context: &Context<'_>,
    step: &Step,
) -> Result<Option<String>, Failure> {
    if !matches!(step.action, Action::Update(_)) {
        return Ok(None);
    }
    let name = context.project.image(&step.name);
    let image = context.engine().image(&name).await?.unwrap_or_default();
    let id = image["Id"].as_str();
    for one in &step.old {
        if context.engine().image_of(one).await?.as_deref() != id {
            return Ok(id.map(|_| fingerprint(&image)));
        }
    }
    Ok(None)
}
