//! The accepted inputs in the state folder. `tests/confd/recovery.rs` restarts confd beside a real proxy.

use confd_backends::{BackendKind, Login, Vault};

use super::slow_rollback::await_file;
use super::*;

const TEMPLATE: &str = "{{ getv(key='/a') | must_int }} {{ getv(key='/services/web/1') }}";

/// Runs an agent until it has rendered [`TEMPLATE`].
async fn start(fixture: &Fixture, config: Config) -> Agent {
    fixture.resource("app", "reload_cmd: 'true'");
    fixture.template("app", TEMPLATE);
    fixture
        .memory
        .put(&[("/a", "4711"), ("/services/web/1", "first")]);
    let agent = fixture.start_as(config).await;
    wait_for(&agent, "readiness", |status| status.ready).await;
    agent
}

#[tokio::test]
async fn inputs_of_the_first_format_keep_the_files_current() {
    let fixture = Fixture::new();
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kept/inputs-1");
    let home = fixture.directory.path().to_str().unwrap();
    std::fs::create_dir(fixture.path("state")).unwrap();
    for name in ["state.json", "inputs.json"] {
        let text = std::fs::read_to_string(sample.join(name)).unwrap();
        fixture.write(&format!("state/{name}"), &text.replace("DIR", home));
    }
    for name in ["app", "sites"] {
        fixture.write(&format!("confd/conf.d/{name}.yaml"), "[");
    }
    fixture
        .memory
        .put(&[("/a", "bad"), ("/services/web/1", "second")]);
    let agent = fixture.start().await;
    for file in ["out/app", "out/web"] {
        await_file(&fixture, file, |text| text == "4711 second").await;
    }
    agent.stop().await;
}

#[tokio::test]
async fn values_from_vault_are_not_saved() {
    let vault = Vault {
        state_dir: None,
        servers: Vec::new(),
        tls: Default::default(),
        login: Login::Token(String::new()),
        mount: None,
        namespace: None,
        poll_interval: LONG,
        accept_partial: false,
    };
    for backend in [None, Some(BackendKind::Vault(vault))] {
        let (fixture, is_vault) = (Fixture::new(), backend.is_some());
        let mut config = fixture.config();
        if let Some(backend) = backend {
            config.backend = backend;
        }
        start(&fixture, config).await.stop().await;
        let saved = fixture.read("state/inputs.json");
        assert_eq!(saved.contains("\"4711\""), !is_vault, "{saved}");
    }
}

#[tokio::test]
async fn a_folder_that_takes_no_inputs_loses_no_file_and_keeps_no_outdated_ones() {
    let fixture = Fixture::new();
    let agent = start(&fixture, fixture.config()).await;
    await_file(&fixture, "state/inputs.json", |saved| {
        saved.contains("first")
    })
    .await;
    // A folder in the place of the temporary file stands for a full disk.
    std::fs::create_dir(fixture.path("state/inputs.json.new")).unwrap();
    fixture.memory.put(&[("/a", "5")]);
    await_file(&fixture, "out/app", |text| text == "5 first").await;
    await_file(&fixture, "state/inputs.json", str::is_empty).await;
    agent.stop().await;

    fixture.memory.put(&[("/a", "bad")]);
    let agent = fixture.start().await;
    wait_for(&agent, "the error", |status| {
        resource(status, "app").stale.is_some()
    })
    .await;
    assert_eq!(fixture.read("out/app"), "5 first");
    agent.stop().await;
}
