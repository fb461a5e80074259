//! The calls to the engine that Compose has no command for, because they concern single containers.
//! None of them removes a volume.

use std::time::Duration;

use agent::Failure;
use registrator::node::Node;
use serde_json::{Value, json};
use syntax::percent::component;
use tokio::time::timeout;

use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::Image;

/// 2 minutes: removing a container that has written many files is slow. A stop also gets the container's own timeout.
const CALL_TIMEOUT: Duration = Duration::from_secs(120);
/// 20 lines hold most stack traces, and fit on a screen.
const LOG_LINES: usize = 20;

#[derive(Clone, Copy)]
pub(crate) struct Engine<'a>(pub(crate) &'a Node);

impl Engine<'_> {
    /// The containers of a service, without those of `compose run`.
    pub(crate) async fn of_service(
        self,
        project: &str,
        service: &str,
    ) -> Result<Vec<Container>, Failure> {
        let labels = [
            ("project", project),
            ("service", service),
            ("oneoff", "False"),
        ];
        self.labelled(&labels.map(|(key, value)| format!("com.docker.compose.{key}={value}")))
            .await
    }

    /// The containers with all these labels, oldest first.
    pub(crate) async fn labelled(self, labels: &[String]) -> Result<Vec<Container>, Failure> {
        let filters = json!({"label": labels}).to_string();
        let listed = self
            .get(&format!(
                "/containers/json?all=true&filters={}",
                component(&filters)
            ))
            .await?;
        let Some(Value::Array(listed)) = listed else {
            return Err(Failure::new("the engine does not list its containers"));
        };
        let mut all = Vec::new();
        for entry in listed.into_iter().rev() {
            all.extend(self.inspect(Container(entry).id()).await?);
        }
        Ok(all)
    }

    pub(crate) async fn inspect(self, id: &str) -> Result<Option<Container>, Failure> {
        Ok(self
            .get(&format!("/containers/{id}/json"))
            .await?
            .map(Container))
    }

    /// Where an image is from, and its id.
    pub(crate) async fn image(self, name: &str) -> Result<(Image, Value), Failure> {
        let path =
            Vec::from_iter(name.split('/').map(|part| component(part).to_string())).join("/");
        Ok(match self.get(&format!("/images/{path}/json")).await? {
            None => (Image::Absent, Value::Null),
            Some(image) if image["RepoDigests"][0].is_null() => (Image::Local, image["Id"].clone()),
            Some(image) => (Image::Pulled, image["Id"].clone()),
        })
    }

    /// Stops each container with its own signal and timeout.
    pub(crate) async fn stop(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            let grace = Duration::from_secs(one.0["Config"]["StopTimeout"].as_u64().unwrap_or(0));
            let path = format!("/containers/{}/stop", one.id());
            self.call("POST", &path, None, grace).await?;
        }
        Ok(())
    }

    pub(crate) async fn start(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            self.post(&format!("/containers/{}/start", one.id()), None)
                .await?;
        }
        Ok(())
    }

    /// Stops each container, and removes it.
    pub(crate) async fn remove(self, containers: &[Container]) -> Result<(), Failure> {
        for one in containers {
            self.stop(std::slice::from_ref(one)).await?;
            let path = format!("/containers/{}?force=true", one.id());
            self.call("DELETE", &path, None, Duration::ZERO).await?;
        }
        Ok(())
    }

    /// The last lines of a container's log; empty if its log driver keeps none.
    pub(crate) async fn log(self, container: &Container) -> String {
        let path = format!(
            "/containers/{}/logs?stdout=true&stderr=true&tail={LOG_LINES}",
            container.id()
        );
        let body = self
            .call("GET", &path, None, Duration::ZERO)
            .await
            .ok()
            .flatten()
            .unwrap_or_default();
        let (mut text, mut rest) = (Vec::new(), body.as_slice());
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

    pub(crate) async fn post(self, path: &str, body: Option<&Value>) -> Result<(), Failure> {
        let found = self.call("POST", path, body, Duration::ZERO).await?;
        found
            .map(drop)
            .ok_or_else(|| Failure::new(format!("ask the engine for POST {path}: not found")))
    }

    async fn get(self, path: &str) -> Result<Option<Value>, Failure> {
        let body = self.call("GET", path, None, Duration::ZERO).await?;
        let parsed = body.map(|body| serde_json::from_slice(&body)).transpose();
        parsed.map_err(|error| Failure::during("read the engine's response", &error))
    }

    async fn call(
        self,
        method: &str,
        path: &str,
        body: Option<&Value>,
        grace: Duration,
    ) -> Result<Option<Vec<u8>>, Failure> {
        let request = self
            .0
            .request(method, path, body.map(Value::to_string).unwrap_or_default());
        let response = timeout(CALL_TIMEOUT.saturating_add(grace), request).await;
        let response = response.unwrap_or_else(|_| Err("it does not answer".to_owned()));
        response
            .map_err(|reason| Failure::new(format!("ask the engine for {method} {path}: {reason}")))
    }
}
