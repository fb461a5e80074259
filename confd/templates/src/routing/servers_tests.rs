use super::*;

fn endpoint(node: &str, last: u8, state: State, priority: u32, weight: u64) -> Endpoint {
    Endpoint {
        name: format!("{node}-{last}"),
        haproxy_name: format!("{node}-{last}"),
        socket: (node != "here").then(|| format!("/run/{node}-{last}")),
        node: node.to_owned(),
        address: SocketAddr::from(([172, 17, 0, last], 80)),
        state,
        weight,
        priority,
    }
}

/// Each server's name and haproxy's weight, and whether it is a backup or takes no requests.
fn summary(endpoints: Vec<Endpoint>) -> String {
    let words = servers(endpoints, false, false).into_iter().map(|one| {
        let backup = if one.backup { " backup" } else { "" };
        let idle = if one.serves { "" } else { " idle" };
        format!("{} {}{backup}{idle}", one.name, one.scaled_weight)
    });
    Vec::from_iter(words).join(", ")
}

#[test]
fn the_best_priority_that_takes_requests_is_active() {
    use State::{Down, Draining, Starting, Up};
    for (given, expected) in [
        (
            [(1, Up, 10, 5), (2, Up, 20, 5)],
            "here-1 5, here-2 5 backup",
        ),
        (
            [(1, Draining, 10, 5), (2, Up, 20, 5)],
            "here-1 0 backup idle, here-2 5",
        ),
        (
            [(1, Up, 10, 0), (2, Up, 20, 5)],
            "here-1 0 backup idle, here-2 5",
        ),
        (
            [(1, Draining, 10, 5), (2, Draining, 20, 5)],
            "here-1 0 idle, here-2 0 backup idle",
        ),
        ([(1, Starting, 10, 5), (2, Down, 10, 5)], ""),
        ([(1, Up, 10, 1), (2, Up, 10, 1000)], "here-1 1, here-2 256"),
        // A new container has the address of one whose record is still there.
        ([(1, Draining, 10, 5), (1, Up, 10, 7)], "here-1 7"),
    ] {
        let all =
            given.map(|(last, state, rank, weight)| endpoint("here", last, state, rank, weight));
        assert_eq!(summary(all.into()), expected, "{given:?}");
    }
}

#[test]
fn the_same_address_on_each_host_is_a_server_of_its_own() {
    let all = ["here", "a", "b"].map(|node| endpoint(node, 2, State::Up, 10, 1));
    let found = servers(all.into(), true, true);
    let spellings = found
        .iter()
        .map(|one| (&*one.hostport, &*one.haproxy_address));
    let expected = [
        ("172.17.0.2:80", "172.17.0.2:80"),
        ("unix:/run/a-2", "unix@/run/a-2"),
        ("unix:/run/b-2", "unix@/run/b-2"),
    ];
    assert_eq!(Vec::from_iter(spellings), expected);
    assert_eq!(found[1].fallbacks, ["unix:/run/b-2", "172.17.0.2:80"]);
}

/// The ids are the start of `printf 'a 172.17.0.2:80' | sha256sum`, as in 0.2. Browsers still hold such cookies.
#[test]
fn a_cookie_names_the_host_and_the_real_address_on_every_front_end() {
    let relayed = endpoint("a", 2, State::Up, 10, 1);
    let local = Endpoint {
        socket: None,
        ..relayed.clone()
    };
    assert_eq!(relayed.sticky_id(true), "b41684135ee3159a");
    assert_eq!(local.sticky_id(true), "b41684135ee3159a");
    assert_eq!(local.sticky_id(false), "bbb5caf2912615ee");
}
