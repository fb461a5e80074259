//! The calls to the engine that Compose has no command for, because they concern single containers.
//! None of them removes a volume.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::Failure;
use engine_client::exec::StartExecOptions;
use engine_client::models::{
    ContainerCreateResponse, ExecConfig, NetworkConnectRequest, NetworkDisconnectRequest,
};
use engine_client::query_parameters::{
    ListImagesOptionsBuilder, RemoveContainerOptionsBuilder, RemoveImageOptionsBuilder,
    RenameContainerOptionsBuilder, StatsOptions, StopContainerOptionsBuilder,
    TagImageOptionsBuilder,
};
use engine_client::{Client, Error};
use futures::TryStreamExt as _;
use registrator::node::Node;
use serde_json::Value;
use syntax::percent::component;
use tokio::time::timeout;

use crate::deploy::decide::container::Container;
use crate::deploy::decide::log;
use crate::deploy::decide::plan::image::split_tag;
use crate::deploy::decide::update::activity::{self, Activity};

/// 2 minutes: removing a container that has written many files is slow. A stop also gets the container's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// Enough to reach back beyond a minute of the command's own requests.
const SEARCHED_LINES: usize = 2000;

#[derive(Clone, Copy)]
pub(crate) struct Engine<'a>(pub(crate) &'a Node);

impl Engine<'_> {
    /// The containers of a project or of one of its services, without those of `compose run`.
    pub(crate) async fn of_project(
        self,
        project: &str,
        service: Option<&str>,
    ) -> Result<Vec<Container>, Failure> {
        let labels = [
            ("project", Some(project)),
            ("service", service),
            ("oneoff", Some("False")),
        ];
        let labels = labels
            .iter()
            .filter_map(|(key, value)| Some(format!("com.docker.compose.{key}={}", (*value)?)));
        self.labelled(&Vec::from_iter(labels)).await
    }

    /// The containers with all these labels, oldest first.
    pub(crate) async fn labelled(self, labels: &[String]) -> Result<Vec<Container>, Failure> {
        let listed = self
            .find(async |client| client.labelled(labels, true).await)
            .await?;
        let listed =
            listed.ok_or_else(|| Failure::new("the engine does not list its containers"))?;
        let mut all = Vec::new();
        for entry in listed.into_iter().rev() {
            all.extend(self.inspect(&entry.id).await?);
        }
        Ok(all)
    }

    pub(crate) async fn inspect(self, id: &str) -> Result<Option<Container>, Failure> {
        let found = self.find(async |client| client.inspect(id).await).await?;
        Ok(found.map(Container))
    }

    /// Plain JSON, because `bollard` drops `Parent`, which tells an image that was built here.
    pub(crate) async fn image(self, name: &str) -> Result<Option<Value>, Failure> {
        let path = format!("/images/{}/json", image_path(name));
        self.find(async |client| client.json(&path).await).await
    }

    /// The id of a container's image. If that is gone, the id of one with the same manifest.
    pub(crate) async fn image_of(self, container: &Container) -> Result<Option<String>, Failure> {
        let id = container.text("/Image");
        if self.image(id).await?.is_some() {
            return Ok(Some(id.to_owned()));
        }
        // Engines before 28 do not name the manifest, but a Compose that keeps such a container does.
        let digests = [
            "/ImageManifestDescriptor/digest",
            "/Config/Labels/com.docker.compose.image",
        ]
        .map(|pointer| container.text(pointer));
        let options = ListImagesOptionsBuilder::new().manifests(true).build();
        let all = self
            .find(async |client| client.library.list_images(Some(options)).await)
            .await?;
        let found = all.into_iter().flatten().find(|image| {
            let mut manifests = image.manifests.iter().flatten();
            manifests.any(|manifest| manifest.available && digests.contains(&manifest.id.as_str()))
        });
        Ok(found.map(|image| image.id))
    }

    pub(crate) async fn tag(self, id: &str, name: &str) -> Result<(), Failure> {
        let (repository, tag) = split_tag(name);
        let options = TagImageOptionsBuilder::new()
            .repo(repository)
            .tag(tag)
            .build();
        self.require(async |client| client.library.tag_image(id, Some(options)).await)
            .await
    }

    pub(crate) async fn untag(self, name: &str) -> Result<(), Failure> {
        let options = Some(RemoveImageOptionsBuilder::new().noprune(true).build());
        let removed =
            self.find(async |client| client.library.remove_image(name, options, None).await);
        removed.await.map(drop)
    }

    /// Whether it is Docker with its own image store, in which only an image from a registry has a digest.
    pub(crate) async fn has_classic_store(self) -> Result<bool, Failure> {
        if self.client()?.is_podman() {
            return Ok(false);
        }
        let info = self
            .find(async |client| client.library.info().await)
            .await?;
        let status = info.and_then(|info| info.driver_status).unwrap_or_default();
        Ok(!status
            .iter()
            .flatten()
            .any(|text| text.contains("io.containerd.snapshotter")))
    }

    /// `None` if the registry wants a login or does not answer, and for Podman, which cannot ask.
    pub(crate) async fn is_in_registry(self, image: &str) -> Option<bool> {
        if self.client().ok()?.is_podman() {
            return None;
        }
        let found =
            self.find(async |client| client.library.inspect_registry_image(image, None).await);
        match found.await {
            Ok(found) => Some(found.is_some()),
            Err(failure) => ["manifest unknown", "name unknown"]
                .iter()
                .any(|text| failure.message.contains(text))
                .then_some(false),
        }
    }

    /// The names of a network's running containers, by id.
    pub(crate) async fn attached_to(
        self,
        network: &str,
    ) -> Result<BTreeMap<String, String>, Failure> {
        let found = self
            .find(async |client| client.library.inspect_network(network, None).await)
            .await?;
        let all = found
            .and_then(|network| network.containers)
            .into_iter()
            .flatten();
        Ok(all
            .map(|(id, endpoint)| (id.clone(), endpoint.name.unwrap_or(id)))
            .collect())
    }

    pub(crate) async fn connect(
        self,
        id: &str,
        network: &str,
        settings: &Value,
    ) -> Result<(), Failure> {
        let request = NetworkConnectRequest {
            container: id.to_owned(),
            endpoint_config: serde_json::from_value(settings.clone())
                .map_err(|error| Failure::during("read a container's network settings", &error))?,
        };
        self.require(async |client| client.library.connect_network(network, request).await)
            .await
    }

    /// Changes the settings of a stopped container on a network.
    pub(crate) async fn reconnect(
        self,
        id: &str,
        network: &str,
        settings: &Value,
    ) -> Result<(), Failure> {
        let request = NetworkDisconnectRequest {
            container: id.to_owned(),
            force: None,
        };
        self.require(async |client| client.library.disconnect_network(network, request).await)
            .await?;
        self.connect(id, network, settings).await
    }

    /// Returns the id. The body is plain JSON, because it copies a container, and `bollard` drops settings such as `MacAddress`.
    pub(crate) async fn create(self, name: &str, body: &Value) -> Result<String, Failure> {
        let path = format!("/containers/create?name={}", component(name));
        let created: ContainerCreateResponse = self
            .require(async |client| client.post(&path, body).await)
            .await?;
        Ok(created.id)
    }

    pub(crate) async fn rename(self, id: &str, name: &str) -> Result<(), Failure> {
        let options = RenameContainerOptionsBuilder::new().name(name).build();
        self.require(async |client| client.library.rename_container(id, options).await)
            .await
    }

    /// The command lines of a container's processes; none if the engine cannot tell.
    pub(crate) async fn processes(self, container: &Container) -> Vec<String> {
        let top =
            self.require(async |client| client.library.top_processes(container.id(), None).await);
        let rows = top
            .await
            .unwrap_or_default()
            .processes
            .into_iter()
            .flatten();
        rows.filter_map(|mut row| row.pop()).collect()
    }

    /// Starts a command in a container, and returns an id for [`Self::exec_status`].
    pub(crate) async fn exec(
        self,
        container: &Container,
        words: &Value,
    ) -> Result<String, Failure> {
        self.require(async |client| {
            let request = ExecConfig {
                cmd: serde_json::from_value(words.clone())?,
                ..ExecConfig::default()
            };
            let created = client.library.create_exec(container.id(), request).await?;
            let options = StartExecOptions {
                detach: true,
                ..StartExecOptions::default()
            };
            client
                .library
                .start_exec(&created.id, Some(options))
                .await?;
            Ok(created.id)
        })
        .await
    }

    /// `None` while it runs, and if the engine does not tell.
    pub(crate) async fn exec_status(self, id: &str) -> Option<i64> {
        let found = self
            .require(async |client| client.library.inspect_exec(id).await)
            .await
            .ok()?;
        found.exit_code.filter(|_| found.running == Some(false))
    }

    /// Figures that the engine lacks are zero.
    pub(crate) async fn activity(self, container: &Container) -> Activity {
        let options = Some(StatsOptions {
            stream: false,
            one_shot: true,
        });
        let stats = self.require(async |client| {
            client
                .library
                .stats(container.id(), options)
                .try_next()
                .await
        });
        let stats = stats.await.ok().flatten().unwrap_or_default();
        let cpu_nanos = stats.cpu_stats.and_then(|cpu| cpu.cpu_usage?.total_usage);
        let transfers = stats
            .blkio_stats
            .and_then(|blkio| blkio.io_service_bytes_recursive);
        let writes = transfers
            .iter()
            .flatten()
            .filter(|transfer| matches!(transfer.op.as_deref(), Some("write" | "Write")));
        Activity {
            written_bytes: writes.filter_map(|transfer| transfer.value).sum(),
            cpu: Duration::from_nanos(cpu_nanos.unwrap_or(0)),
            log: self.read_log(container, activity::LOG_LINES, true).await,
        }
    }

    /// Stops each container with its own signal and timeout.
    pub(crate) async fn stop(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            let grace = Duration::from_secs(one.0["Config"]["StopTimeout"].as_u64().unwrap_or(0));
            let limit = CALL_TIMEOUT.saturating_add(grace);
            self.call(limit, async |client| {
                existing(client.library.stop_container(one.id(), None).await)
            })
            .await?;
        }
        Ok(())
    }

    pub(crate) async fn stop_within(
        self,
        container: &Container,
        seconds: u32,
    ) -> Result<(), Failure> {
        let seconds = i32::try_from(seconds).unwrap_or(i32::MAX);
        let options = Some(StopContainerOptionsBuilder::new().t(seconds).build());
        let stopped =
            self.find(async |client| client.library.stop_container(container.id(), options).await);
        stopped.await.map(drop)
    }

    pub(crate) async fn start(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            self.require(async |client| client.library.start_container(one.id(), None).await)
                .await?;
        }
        Ok(())
    }

    /// Stops each container, and removes it.
    pub(crate) async fn remove(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            self.stop(std::slice::from_ref(one)).await?;
            let options = Some(RemoveContainerOptionsBuilder::new().force(true).build());
            self.find(async |client| client.library.remove_container(one.id(), options).await)
                .await?;
        }
        Ok(())
    }

    /// The application's last lines in a container's log; empty if its log driver keeps none.
    pub(crate) async fn log(self, container: &Container) -> String {
        log::excerpt(&self.read_log(container, SEARCHED_LINES, false).await)
    }

    /// On Podman, `bollard`'s call first reads the container's description, which it may reject; see [`Client::inspect`].
    async fn read_log(self, container: &Container, lines: usize, has_times: bool) -> String {
        let path = format!(
            "/containers/{}/logs?stdout=true&stderr=true&tail={lines}&timestamps={has_times}",
            container.id()
        );
        let body = self.require(async |client| client.get(&path).await).await;
        let body = body.unwrap_or_default();
        let (mut text, mut rest) = (Vec::new(), &body[..]);
        // Unless the container has a terminal, each piece follows a header with its stream and length.
        while let [0..=2, 0, 0, 0, a, b, c, d, after @ ..] = rest {
            let (piece, next) = after.split_at(
                after
                    .len()
                    .min(u32::from_be_bytes([*a, *b, *c, *d]) as usize),
            );
            text.extend_from_slice(piece);
            rest = next;
        }
        text.extend_from_slice(rest);
        String::from_utf8_lossy(&text).into_owned()
    }

    /// `None` if the engine does not know the object.
    pub(super) async fn find<T>(
        self,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<Option<T>, Failure> {
        self.call(CALL_TIMEOUT, async |client| existing(call(client).await))
            .await
    }

    /// Fails if the engine does not know the object.
    pub(super) async fn require<T>(
        self,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        self.call(CALL_TIMEOUT, call).await
    }

    async fn call<T>(
        self,
        limit: Duration,
        call: impl AsyncFnOnce(&Client) -> Result<T, Error>,
    ) -> Result<T, Failure> {
        let (client, last_request) = self.client()?.recording();
        let reason = match timeout(limit, Box::pin(call(&client))).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) if engine_client::is_not_found(&error) => "not found".to_owned(),
            Ok(Err(error)) => engine_client::reason(&error),
            Err(_) => "it does not answer".to_owned(),
        };
        let request = last_request.lock();
        Err(Failure::new(format!(
            "ask the engine for {request}: {reason}"
        )))
    }

    fn client(self) -> Result<Client, Failure> {
        self.0
            .engine()
            .map_err(|reason| Failure::new(format!("ask the engine: {reason}")))
    }
}

fn existing<T>(response: Result<T, Error>) -> Result<Option<T>, Error> {
    match response {
        Err(error) if engine_client::is_not_found(&error) => Ok(None),
        response => response.map(Some),
    }
}

fn image_path(name: &str) -> String {
    Vec::from_iter(name.split('/').map(|part| component(part).to_string())).join("/")
}
