//! The rollback of a stop-first update, in which Compose removes the old containers.
//!
//! For each old container there is a holder: a container that never runs, and that keeps the old image and volumes from being
//! pruned. A file in it describes the old container and the baseline. It outlasts a killed run, and its secrets never leave the
//! engine or appear in its events.
//!
//! The old container itself cannot stay: Compose keeps none beside one with the same `container_name`, and would start it.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use agent::Failure;
use catalog::timestamp::parse_nanos;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::deploy::access::context::Context;
use crate::deploy::access::engine::Engine;
use crate::deploy::access::files::File;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::copy::{requests, stands_for};
use crate::deploy::decide::log_files::is_log_folder;
use crate::deploy::decide::plan::image::{SUFFIX, split_tag};
use crate::deploy::decide::update::baseline::Baseline;

/// On a holder, `project/service`.
const SERVICE_LABEL: &str = "muster-deploy.spare-of";
const FILE: &str = "/muster-restore-point.json";
const VERSION: u32 = 1;
/// Version 0.3 had these labels in place of the file.
const ORIGINAL_LABEL: &str = "muster-deploy.original";
const BASELINE_LABEL: &str = "muster-deploy.baseline";
/// Is added to a holder's name once the new version has failed. Labels cannot be changed.
const RESTORING: &str = "-restoring";
/// Ends the name of a copy until it takes the place of the new container.
const COPY_SUFFIX: &str = "-restored";
/// After an hour, the version that a killed run left counts as accepted: its data may no longer suit the one before.
const AGE_MAX: Duration = Duration::from_secs(3600);

/// The content of [`FILE`].
#[derive(Serialize, Deserialize)]
struct Saved {
    version: u32,
    original: Container,
    /// Its configs and secrets.
    files: Vec<File>,
    baseline: Baseline,
}

#[derive(Default)]
pub(crate) struct RestorePoint {
    holders: Vec<Container>,
    /// Those whose container is shared come first. Empty if a run was killed before it had saved all.
    saved: Vec<Saved>,
    /// When the originals ended, in nanoseconds since 1970, once that has been looked up.
    ended_at: Option<i64>,
}

/// How long ago one of the engine's times was.
pub(crate) fn age(time: &str) -> Duration {
    let nanos = parse_nanos(time).unwrap_or(0).unsigned_abs();
    (UNIX_EPOCH + Duration::from_nanos(nanos))
        .elapsed()
        .unwrap_or_default()
}

impl Context<'_> {
    pub(crate) async fn restore_point(&self, name: &str) -> Result<RestorePoint, Failure> {
        let (engine, label) = (
            self.engine(),
            format!("{SERVICE_LABEL}={}/{name}", self.project.name),
        );
        let (holders, mut all) = (engine.labelled(&[label]).await?, Vec::new());
        for holder in &holders {
            all.push(read(engine, holder).await?);
        }
        let mut saved = all
            .into_iter()
            .collect::<Option<Vec<_>>>()
            .unwrap_or_default();
        let group = self.project.group(name);
        saved.sort_by_key(|one| {
            group
                .iter()
                .position(|member| *member == one.original.service())
        });
        Ok(RestorePoint {
            holders,
            saved,
            ended_at: None,
        })
    }

    /// Makes none if an image is gone.
    pub(crate) async fn make_restore_point(
        &self,
        name: &str,
        originals: &[Container],
        baseline: &Baseline,
    ) -> Result<RestorePoint, Failure> {
        let engine = self.engine();
        if self.without_image(originals).await?.is_some() {
            return Ok(RestorePoint::default());
        }
        for one in originals {
            let files = engine
                .copied_files(one, self.project.services[one.service()].file_targets())
                .await?;
            let (mut original, image) = (one.clone(), json!(engine.image_of(one).await?));
            original.0["Image"] = image.clone();
            let saved = Saved {
                version: VERSION,
                original,
                files,
                baseline: baseline.clone(),
            };
            // An image that Compose has built names its project.
            let labels = json!({SERVICE_LABEL: format!("{}/{name}", self.project.name), "muster.enable": "false", "com.docker.compose.project": ""});
            let body = json!({"Image": image, "Entrypoint": ["/never-runs"], "Labels": labels,
                "HostConfig": {"NetworkMode": "none", "Mounts": held_mounts(one)}});
            let id = engine
                .create(&format!("{}-{SUFFIX}", one.name()), &body)
                .await?;
            engine
                .write_files(
                    &id,
                    &[File::private(FILE, json!(saved).to_string().as_bytes())],
                )
                .await?;
        }
        self.restore_point(name).await
    }

    /// Says what a stop-first update of these containers could not restore.
    pub(crate) async fn rollback_limit(
        &self,
        name: &str,
        old: &[Container],
    ) -> Result<Option<String>, Failure> {
        let service = &self.project.services[name];
        let lost_source = |list: &'static str| {
            let mounts = old.iter().flat_map(|one| one.list(list));
            let mut bound = mounts
                .filter(|one| one["Type"] == "bind")
                .filter_map(|one| one["Source"].as_str());
            bound.find(|path| matches!(Path::new(path).try_exists(), Ok(false)))
        };
        Ok(if !service.rolls_back() {
            Some("failure_action asks for no rollback".to_owned())
        } else if let Some(one) = self.without_image(old).await? {
            Some(format!(
                "no rollback is possible, because the image of {} is gone",
                one.name()
            ))
        } else if let Some(path) = lost_source("/HostConfig/Mounts") {
            Some(format!(
                "no rollback is possible, because the old version mounts {path}, which is gone"
            ))
        } else if let Some(path) = lost_source("/Mounts") {
            // The engine makes a folder for the short form of a mount, and Podman for every form.
            Some(format!(
                "a rollback mounts an empty folder in place of {path}, which is gone"
            ))
        } else {
            let has_data = old.iter().any(|one| one.has_data(self.project));
            let limits = [
                (has_data && !service.always_rolls_back())
                    .then_some("it is rolled back only while its data is unchanged"),
                (!service.post_start.is_empty()).then_some("a rollback runs no post_start hook"),
            ];
            let limits: Vec<&str> = limits.into_iter().flatten().collect();
            (!limits.is_empty()).then(|| limits.join("; "))
        })
    }

    async fn without_image<'a>(
        &self,
        containers: &'a [Container],
    ) -> Result<Option<&'a Container>, Failure> {
        for one in containers {
            if self.engine().image_of(one).await?.is_none() {
                return Ok(Some(one));
            }
        }
        Ok(None)
    }
}

impl RestorePoint {
    pub(crate) fn is_empty(&self) -> bool {
        self.saved.is_empty()
    }

    /// A new measurement would show the unproven version, whose errors would then excuse themselves.
    pub(crate) fn baseline(&self) -> Baseline {
        self.saved
            .first()
            .map(|one| one.baseline.clone())
            .unwrap_or_default()
    }

    /// Whether a recent run has replaced or stopped the originals, and has not come to a result.
    pub(crate) fn is_needed(&self, present: &[Container]) -> bool {
        let runs = |saved: &Saved| {
            present
                .iter()
                .any(|one| one.id() == saved.original.id() && one.is_running())
        };
        !present.is_empty() && self.is_recent() && !self.saved.iter().all(runs)
    }

    /// Whether a recent run has given the new version up, and has not finished restoring the originals.
    pub(crate) fn is_restoring(&self) -> bool {
        !self.is_empty()
            && self.is_recent()
            && self
                .holders
                .iter()
                .any(|one| one.name().ends_with(RESTORING))
    }

    fn is_recent(&self) -> bool {
        (self.holders.iter()).all(|holder| age(holder.text("/Created")) < AGE_MAX)
    }

    /// Records that the new version has failed, so that no later run tries it again.
    pub(crate) async fn mark_restoring(&self, engine: Engine<'_>) -> Result<(), Failure> {
        for holder in self
            .holders
            .iter()
            .filter(|one| !one.name().ends_with(RESTORING))
        {
            engine
                .rename(holder.id(), &format!("{}{RESTORING}", holder.name()))
                .await?;
        }
        Ok(())
    }

    /// Undoes [`Self::mark_restoring`], so that the next run does not go on with the rollback.
    pub(crate) async fn unmark_restoring(&self, engine: Engine<'_>) -> Result<(), Failure> {
        for holder in &self.holders {
            let Some(holder) = engine.inspect(holder.id()).await? else {
                continue;
            };
            if let Some(name) = holder.name().strip_suffix(RESTORING) {
                engine.rename(holder.id(), name).await?;
            }
        }
        Ok(())
    }

    /// When the originals ended. The engine soon forgets that, and the time of the restore point then stands for it.
    pub(crate) async fn look_up_end(&mut self, engine: Engine<'_>) -> i64 {
        let created = self
            .holders
            .iter()
            .map(|holder| parse_nanos(holder.text("/Created")));
        let saved_at = created.min().flatten().unwrap_or(0);
        if self.ended_at.is_none() && !self.is_empty() {
            let ids: Vec<&str> = self.saved.iter().map(|one| one.original.id()).collect();
            self.ended_at = engine.first_end(&ids, saved_at).await;
        }
        self.ended_at.unwrap_or(saved_at)
    }

    /// Says why the originals must not start, if the new ones among the `present` containers may have changed their data.
    pub(crate) async fn data_change(
        &mut self,
        engine: Engine<'_>,
        present: &[Container],
    ) -> Option<String> {
        let is_new = |one: &&Container| {
            !self
                .saved
                .iter()
                .any(|saved| stands_for(one, &saved.original))
        };
        let mut mounts = BTreeMap::new();
        for new in present.iter().filter(is_new) {
            for mount in self
                .saved
                .iter()
                .flat_map(|saved| new.data_shared_with(&saved.original))
            {
                mounts.insert(mount["Source"].to_string(), (new.clone(), mount.clone()));
            }
        }
        for (container, mount) in mounts.values() {
            let since = self.look_up_end(engine).await;
            if let Some(reason) = engine.data_change(container, mount, since).await {
                return Some(reason);
            }
        }
        None
    }

    /// Says why the originals must not start, if a new container of another service, such as a migration, has had their data. Its
    /// writes cannot be told from those of the originals, which still ran, so only a folder that got nothing but logs is spared.
    /// `run_age` is the duration of this run.
    pub(crate) async fn earlier_change(
        &self,
        engine: Engine<'_>,
        project: &[Container],
        run_age: Duration,
    ) -> Option<String> {
        let is_own = |one: &Container| {
            self.saved
                .iter()
                .any(|saved| saved.original.service() == one.service())
        };
        let others = project
            .iter()
            .filter(|one| !is_own(one) && age(one.text("/Created")) < run_age);
        for other in others {
            let created = parse_nanos(other.text("/Created")).unwrap_or(0);
            for mount in
                (self.saved.iter()).flat_map(|saved| other.data_shared_with(&saved.original))
            {
                let path = mount["Destination"].as_str().unwrap_or_default();
                if !is_log_folder(Path::new(path))
                    || engine.data_change(other, mount, created).await.is_some()
                {
                    return Some(format!(
                        "the new container {} may have changed the data in {path}",
                        other.name()
                    ));
                }
            }
        }
        None
    }

    /// Creates the originals that are gone, beside the `present` containers. Returns the id and the final name of all. After a
    /// failure, it leaves no copy.
    pub(crate) async fn create_copies(
        &self,
        engine: Engine<'_>,
        present: &[Container],
    ) -> Result<Vec<(String, String)>, Failure> {
        let is_left = |one: &&Container| one.name().ends_with(COPY_SUFFIX) && !one.is_running();
        engine
            .remove(&Vec::from_iter(present.iter().filter(is_left).cloned()))
            .await?;
        let (mut all, mut successors, mut created) = (Vec::new(), BTreeMap::new(), Vec::new());
        for saved in &self.saved {
            let original = &saved.original;
            let id = match present.iter().find(|one| stands_for(one, original)) {
                Some(found) => found.id().to_owned(),
                None => match create_copy(engine, saved, &successors, &mut created).await {
                    Ok(id) => id,
                    Err(failure) => {
                        engine.remove(&created).await?;
                        return Err(failure);
                    }
                },
            };
            successors.insert(original.id().to_owned(), id.clone());
            all.push((id, original.name().to_owned()));
        }
        Ok(all)
    }

    /// Whether a volume would have no container without the holders.
    pub(crate) fn holds_last_volume(&self, present: &[Container]) -> bool {
        let is_held = |name: &str| {
            present
                .iter()
                .flat_map(Container::volumes)
                .any(|(_, other)| other == name)
        };
        !self
            .holders
            .iter()
            .flat_map(Container::volumes)
            .all(|(_, name)| is_held(name))
    }

    pub(crate) async fn discard(self, engine: Engine<'_>) -> Result<(), Failure> {
        engine.remove(&self.holders).await
    }
}

/// `None` if the holder has no description.
async fn read(engine: Engine<'_>, holder: &Container) -> Result<Option<Saved>, Failure> {
    let labels = holder.labels();
    let label = |key: &str| serde_json::from_str::<Value>(labels.get(key)?).ok();
    if let Some(original) = label(ORIGINAL_LABEL) {
        let baseline = Baseline::from_label(&label(BASELINE_LABEL).unwrap_or_default());
        return Ok(Some(Saved {
            version: 0,
            original: Container(original),
            files: Vec::new(),
            baseline,
        }));
    }
    let Some(file) = engine.read_file(holder, FILE).await? else {
        return Ok(None);
    };
    match serde_json::from_slice::<Saved>(&file.content()) {
        Ok(saved) if saved.version == VERSION => Ok(Some(saved)),
        _ => Err(Failure::new(format!(
            "{} holds a restore point that this version cannot read",
            holder.name()
        ))
        .hint(format!(
            "use the muster that made it, or accept the running version with `docker rm {}`",
            holder.name()
        ))),
    }
}

/// The original's volumes. Bind mounts are left out, because their sources may be gone. The image's other volume paths get a
/// tmpfs, so that the engine creates no volume for them.
fn held_mounts(original: &Container) -> Vec<Value> {
    let volumes = BTreeMap::from_iter(original.volumes());
    let declared = original.0["Config"]["Volumes"]
        .as_object()
        .into_iter()
        .flatten();
    let others = declared.filter(|(path, _)| !volumes.contains_key(path.trim_end_matches('/')));
    let held = volumes.iter().map(|(path, name)| {
        json!({"Type": "volume", "Source": name, "Target": path, "ReadOnly": true, "VolumeOptions": {"NoCopy": true}})
    });
    held.chain(others.map(|(path, _)| json!({"Type": "tmpfs", "Target": path})))
        .collect()
}

/// Adds the copy to `created` as soon as it exists.
async fn create_copy(
    engine: Engine<'_>,
    saved: &Saved,
    successors: &BTreeMap<String, String>,
    created: &mut Vec<Container>,
) -> Result<String, Failure> {
    let (original, copy) = (&saved.original, requests(&saved.original, successors));
    let (name, image) = (original.text("/Config/Image"), original.text("/Image"));
    // The engine records the name by which it is asked for the image, and a service is named after that. So a tag that has
    // moved goes back for this moment.
    let tagged = engine.image(name).await?;
    let tagged = tagged.as_ref().and_then(|found| found["Id"].as_str());
    let has_moved = tagged != Some(image);
    if has_moved {
        engine
            .tag(image, &format!("{}:{SUFFIX}", split_tag(name).0))
            .await?;
        engine.tag(image, name).await?;
    }
    let id = engine
        .create(&format!("{}{COPY_SUFFIX}", original.name()), &copy.create)
        .await;
    if let Some(newer) = tagged.filter(|_| has_moved) {
        engine.tag(newer, name).await?;
    }
    let id = id?;
    created.push(Container(json!({"Id": id})));
    for (network, settings) in &copy.networks {
        engine.connect(&id, network, settings).await?;
    }
    engine.write_files(&id, &saved.files).await?;
    Ok(id)
}
