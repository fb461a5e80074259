use catalog::layout::{Kind, Layout};
use catalog::reach;

use super::*;
use crate::decide::agent::tests::web;
use crate::rules::container::{Binding, Network};

/// A host with one container, written like the flags of `docker run` and of the registrator.
struct Case {
    container: Container,
    rules: Rules,
    isolation: Option<Isolation>,
    listeners: Option<Vec<SocketAddr>>,
    others: Vec<Container>,
    has_contained_proxy: bool,
}

fn network(name: &str, id: &str) -> Network {
    Network {
        name: name.to_owned(),
        v4: Some([172, name.as_bytes()[0], 0, id.as_bytes()[0]].into()),
        v6: None,
        driver: Some("bridge".to_owned()),
    }
}

impl Case {
    fn new(words: &str) -> Self {
        let mut rules = Rules::new("n", vec![Layout::new(Kind::Native, "s")]);
        rules.context = crate::rules::routes::Context::for_all_proxies();
        rules.host.detected = vec![[192, 168, 0, 5].into()];
        let mut case = Self {
            container: web("a", 0),
            rules,
            isolation: None,
            listeners: None,
            others: Vec::new(),
            has_contained_proxy: false,
        };
        for word in words.split_whitespace() {
            let (flag, value) = word.split_once(':').unwrap_or((word, ""));
            case.apply(flag, value);
        }
        case
    }

    fn apply(&mut self, flag: &str, value: &str) {
        let (container, rules) = (&mut self.container, &mut self.rules);
        let list = || value.split(',').filter(|item| !item.is_empty());
        let port = |text| Port::parse(text).unwrap();
        match flag {
            "-l" => {
                let (key, value) = value.split_once('=').unwrap();
                container.labels.insert(key.to_owned(), value.to_owned());
            }
            "-e" => container.env.push(value.to_owned()),
            "-p" => {
                let (outer, inner) = value.split_once(':').unwrap();
                let binding = Binding {
                    address: [0, 0, 0, 0].into(),
                    port: outer.parse().unwrap(),
                };
                container.published.insert(port(inner), vec![binding]);
                container.exposed.insert(port(inner));
            }
            "exposes" => container.exposed = list().map(port).collect(),
            "networks" => container.networks = list().map(|name| network(name, "a")).collect(),
            "listens" => self.listeners = Some(list().map(|at| at.parse().unwrap()).collect()),
            "is-muster" => container.setup.is_muster = true,
            "--internal" => rules.internal = true,
            "--ip" => rules.host.configured = vec![value.parse().unwrap()],
            "--network" => rules.preference.networks = vec![value.to_owned()],
            "--opt-in" => rules.admission.opt_in = true,
            "--proxy" => (rules.has_proxy, rules.internal) = (true, true),
            "consul" => rules.layouts = vec![Layout::new(Kind::Consul, "s")],
            "rootless" => self.isolation = Some(Isolation::Rootless),
            "desktop" => self.isolation = Some(Isolation::Desktop),
            "agent-in-container" => {
                rules.host.detected = vec![[172, 17, 0, 2].into()];
                rules.place.is_container = true;
                rules.networks = vec![reach::Network {
                    range: "172.17.0.2/16".parse().unwrap(),
                    bridge: None,
                    link: None,
                }];
            }
            "agent-in-other-container" => {
                self.others.push(web("r", 0));
                rules.host.detected = vec![[10, 0, 0, b'r'].into()];
            }
            "proxy-on" => {
                let mut proxy = web("p", 0);
                (proxy.networks, proxy.exposed) = (vec![network(value, "p")], [].into());
                self.others.insert(0, proxy);
                self.has_contained_proxy = true;
            }
            "beside" => {
                let (image, name) = value.split_once('=').unwrap();
                let mut other = web("b", 0);
                image.clone_into(&mut other.image);
                other.labels.insert("muster.name".into(), name.into());
                self.others.push(other);
            }
            _ => panic!("unknown word {flag}"),
        }
    }

    fn warnings(&self) -> Vec<Warning> {
        let records = healthy_records(&self.others, &self.rules);
        let proxies = self.others.iter().take(self.has_contained_proxy.into());
        let surroundings = Surroundings {
            isolation: self.isolation,
            listeners: self.listeners.as_deref(),
            containers: &self.others,
            records: Some(&records),
            proxies: &proxies.collect::<Vec<_>>(),
            reported_services: &[],
        };
        let evaluation = evaluate(&self.container, &self.rules, State::Up, "");
        warnings(&self.container, &self.rules, &evaluation, surroundings)
    }
}

#[test]
fn each_mistake_gets_one_warning_with_the_setting_that_decides() {
    let table = "
        agent-in-container -p:32768:80                                   | address 172.17.0.2 for the host's
        agent-in-other-container -p:32768:80                             | --ip HOST_ADDRESS
        --internal networks:backend,default                              | also on default; name the network that the proxy shares in the label muster.network
        --proxy agent-in-container networks:backend,default              | muster.network
        --internal networks:backend,default -l:muster.check.tcp=true     | muster.network
        --proxy networks:backend,default proxy-on:default -l:muster.name=w | set the label muster.network=default
        --internal networks:other proxy-on:default -l:muster.name=w      | connect it to the network default
        --internal --network:default networks:other -l:muster.name=w     | no network that --network names (default)
        --ip:127.0.0.1 -p:8081:80 proxy-on:default -l:muster.name=w      | is that container itself
        --internal -l:muster.name=w -l:muster.network=nowhere            | one of its networks: bridge
        --internal exposes:80,9090 -l:muster.name=web                    | the service web stands for its port 80, and not for 9090
        --internal exposes:80,9090 -e:SERVICE_NAME=web                   | registers web-80 and web-9090 and no service web
        --proxy exposes:22,3000 -l:traefik.http.routers.a.rule=Host(`a.test`) | lowest port, 22, and not to 3000
        --internal -e:SERVICE_CHECK_TTL=30s                              | only Consul can run
        rootless --internal                                              | is rootless
        rootless --proxy -p:8081:80 -l:muster.route=a.test               | --ip 127.0.0.1 and without --internal
        rootless --proxy networks: -l:muster.route=a.test                | -p 127.0.0.1:8081:80
        desktop --internal                                               | is Docker Desktop
        --internal listens:0.0.0.0:3000                                  | but on 3000; set its label muster.port=3000
        --internal listens:127.0.0.1:80                                  | listen on 0.0.0.0:80
        -p:80:8080 listens:0.0.0.0:80                                    | -p HOST_PORT:CONTAINER_PORT
        -p:8080:80 -l:muster.port=8080                                   | host's port; it must name the port inside the container, 80
        --internal -p:8080:80 -l:muster.port=8080 listens:0.0.0.0:80     | muster.port names 8080, which is the host's port
        -p:8080:80 -e:SERVICE_8080_NAME=web                              | SERVICE_8080_NAME names 8080
        -p:8080:80 -e:SERVICE_81_NAME=web                                | SERVICE_81_NAME has no effect
        --internal exposes:53/udp -l:muster.port=53                      | write 53/udp
        --internal -e:SERVICE_NAME=web -e:SERVICE_PORT=8080              | muster.port=8080
        --internal exposes: -l:muster.name=web                           | set the label muster.port
        -l:muster.name=web                                               | it is not published
        --internal --opt-in -l:muster.name=web                           | muster.enable=true
        --internal -l:muster.name=\"web\"                                | quotes are part of its service's name
        --internal -l:muster.name=$NAME                                  | contains '$'
        --internal -e:SERVICE_TAGS='a,b'                                 | part of its tag 'a
        --internal -l:muster.name=Web beside:web=web                     | Web and the service web of container b
        --internal -l:muster.name=shop beside:api=shop                   | runs another image, api
        --internal -e:MUSTER_NAME=web                                    | variable MUSTER_NAME is not read; set the label muster.name
        --internal -e:muster.check.http=/                                | set the label muster.check.http
        --internal -e:SERVICE_NMAE=web                                   | did you mean SERVICE_NAME?
        --internal -e:SERVCE_NAME=web                                    | did you mean SERVICE_NAME?
        --internal -e:SERVICE_NAME_80=web                                | did you mean SERVICE_80_NAME?";
    for (words, expected) in table.lines().filter_map(|line| line.split_once(" | ")) {
        let found = Case::new(words).warnings();
        assert!(
            matches!(&found[..], [warning] if warning.text.contains(expected)),
            "{words}: {found:#?}"
        );
    }
}

#[test]
fn a_correct_set_up_gets_no_warning() {
    for words in [
        "",
        "-p:8080:80 -l:muster.name=web listens:[::]:80",
        "agent-in-container --ip:192.168.0.5 -p:8080:80",
        "agent-in-container --internal -p:8080:80",
        "--proxy -l:muster.route=a.test networks:backend,default listens:0.0.0.0:80",
        "--proxy exposes:80,443 -l:muster.name=web -l:traefik.http.routers.a.rule=Host(`a.test`)",
        "--internal networks:backend,default -l:muster.network=default proxy-on:default",
        "--internal networks:backend,default -l:muster.source=network:default",
        "--internal networks:backend,default --network:default -l:muster.name=web",
        "--internal networks:other --network:default proxy-on:default",
        "networks:backend,default -p:8080:80",
        "--internal exposes:80,9090 -l:muster.name=web -l:muster.port=80",
        "--internal exposes:80,9090 -e:SERVICE_80_NAME=web -e:SERVICE_9090_NAME=metrics",
        "--internal exposes:80,9090 -e:SERVICE_NAME=web -e:SERVICE_9090_IGNORE=true",
        "--internal -l:muster.name=web -l:muster.ports.a.port=80 -l:muster.ports.b.port=90",
        "--internal exposes:53,53/udp -l:muster.name=dns",
        "--internal exposes:80,443 listens:0.0.0.0:80",
        "--internal -l:muster.port=3000 listens:0.0.0.0:3000",
        "--internal -p:8080:80 -l:muster.port=8080 listens:0.0.0.0:8080",
        "--internal -l:muster.address=10.9.9.9:80 listens:",
        "--internal is-muster exposes:2379,2380 networks:a,b listens: -e:MUSTER_NAME=h1",
        "--internal -e:SERVICE_CHECK_HTTP=/ping",
        "--internal consul -e:SERVICE_CHECK_HTTP=/ping",
        "--internal -e:SERVICE_CHECK_HTTP=/ping -l:muster.check.http=/ping",
        "rootless --ip:127.0.0.1 -p:8081:80 -l:muster.name=web",
        "rootless agent-in-container --internal -l:muster.name=web",
        "--internal -l:muster.name=Web beside:web=Web",
        "--internal -l:muster.name=web -l:muster.weight=5 beside:canary=web",
        "--internal -e:MASTER_PORT=1 -e:MUSTER_ENDPOINTS=a -e:SERVICE_GAME=a -l:cluster.name=a",
        "-l:muster.name=web -l:muster.enable=false",
        "-e:SERVICE_NAME=web -e:SERVICE_IGNORE=true",
    ] {
        assert_eq!(Case::new(words).warnings(), [], "{words}");
    }
}

#[test]
fn a_warning_about_the_agent_is_the_same_for_every_container() {
    for words in ["rootless --internal", "agent-in-container -p:8080:80"] {
        let (first, mut second) = (Case::new(words), Case::new(words));
        second.container.name = "b".to_owned();
        second.container.networks = vec![network("other", "b")];
        assert!(first.warnings()[0].is_about_agent);
        assert_eq!(first.warnings(), second.warnings());
    }
}
