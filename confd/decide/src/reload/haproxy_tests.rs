use super::*;

const FILE: &str = "\
global
  stats socket /run/admin.sock level admin
defaults
  mode http
  default-server inter 1s weight 5
# the shop
backend shop
  balance roundrobin
  server a 10.0.0.1:80 check
  server b 10.0.0.2:80 weight 10 check # the second
listen admin
  bind :9000
  server self 127.0.0.1:9001
";

/// The commands, or a part of the reason against them.
type Expected = Result<&'static [&'static str], &'static str>;

/// What haproxy reports of a backend that it has read from a file.
fn states_of(servers: &backends::Servers) -> States {
    let rows = servers.iter().map(|(name, line)| {
        let (address, port) = backends::socket(&line.address).unwrap_or(("-".to_owned(), 0));
        let (admin, weight) = (u8::from(line.is_disabled()) * 5, line.effective_weight());
        format!(
            "3 b 1 {name} {address} 2 {admin} {weight} 1 5 1 0 2 0 0 0 0 - {port} - 0 0 - - 0\n"
        )
    });
    parse_states(&format!(
        "1\n# be_id be_name\n{}\n",
        rows.collect::<String>()
    ))
    .unwrap()
}

fn changed(old: &str, new: &str) -> Result<Vec<Backend>, String> {
    changed_backends(old, new, &Default::default())
}

fn between(old: &str, new: &str) -> Result<Vec<String>, String> {
    let mut commands = Vec::new();
    for backend in changed(old, new)? {
        commands.extend(Ledger::default().commands(&backend, &states_of(&backend.old))?);
    }
    Ok(commands)
}

#[test]
fn changes_become_runtime_api_commands_or_require_a_reload() {
    let table: &[(&str, &str, Expected)] = &[
        ("", "", Ok(&[])),
        ("# the shop\n", "\n   # another comment\n", Ok(&[])),
        (
            "10.0.0.1:80",
            "10.0.0.9:80",
            Err("the address or the options of shop/a"),
        ),
        (
            "10.0.0.1:80",
            "10.0.0.1:81",
            Err("the address or the options of shop/a"),
        ),
        (
            "weight 10",
            "weight 20",
            Ok(&["set server shop/b weight 20"]),
        ),
        ("weight 10 ", "", Ok(&["set server shop/b weight 5"])),
        (
            "  server a 10.0.0.1:80 check\n",
            "",
            Ok(&["set server shop/a state maint"]),
        ),
        (
            "listen admin",
            "  server c 10.0.0.3:80 check maxconn 5\nlisten admin",
            Ok(&[
                "add server shop/c 10.0.0.3:80 inter 1s weight 5 check maxconn 5",
                "enable health shop/c",
                "enable server shop/c",
            ]),
        ),
        (
            "listen admin",
            "  server c 10.0.0.3:80 agent-check agent-port 1\nlisten admin",
            Ok(&[
                "add server shop/c 10.0.0.3:80 inter 1s weight 5 agent-check agent-port 1",
                "enable agent shop/c",
                "enable server shop/c",
            ]),
        ),
        (
            "listen admin",
            "  server c [::1]:80\nlisten admin",
            Ok(&[
                "add server shop/c [::1]:80 inter 1s weight 5",
                "enable server shop/c",
            ]),
        ),
        // The order of servers has no visible effect.
        (
            "  server a 10.0.0.1:80 check\n  server b 10.0.0.2:80 weight 10 check # the second\n",
            "  server b 10.0.0.2:80 weight 10 check\n  server a 10.0.0.1:80 check\n",
            Ok(&[]),
        ),
        ("mode http", "mode tcp", Err("more than server lines")),
        ("bind :9000", "bind :9002", Err("more than server lines")),
        (
            "backend shop",
            "backend store",
            Err("more than server lines"),
        ),
        ("inter 1s w", "inter 2s w", Err("more than server lines")),
        (
            "10.0.0.1:80 check",
            "10.0.0.1:80",
            Err("the options of shop/a"),
        ),
        (
            "a 10.0.0.1:80",
            "c web.internal:80",
            Err("not an IP address"),
        ),
        (
            "listen admin",
            "  server c 10.0.0.3:80 id 'a b'\nlisten admin",
            Err("cannot be sent"),
        ),
        (
            "listen admin",
            "  server c 10.0.0.3:80 cookie a;quit\nlisten admin",
            Err("cannot be sent"),
        ),
        (
            "listen admin",
            "  server c 10.0.0.3:80 disabled check\nlisten admin",
            Ok(&[
                "add server shop/c 10.0.0.3:80 inter 1s weight 5 check",
                "enable health shop/c",
            ]),
        ),
        (
            "10.0.0.1:80 check",
            "10.0.0.1:80 check disabled",
            Ok(&["set server shop/a state maint"]),
        ),
        (
            "listen admin",
            "  server a 10.0.0.3:80\nlisten admin",
            Err("is defined twice"),
        ),
        ("mode http", "mode \"http", Err("not closed")),
        // A new server comes before the removal of the old one.
        (
            "server a 10.0.0.1:80 check",
            "server c 10.0.0.3:80",
            Ok(&[
                "add server shop/c 10.0.0.3:80 inter 1s weight 5",
                "enable server shop/c",
                "set server shop/a state maint",
            ]),
        ),
        ("server a ", "server a;shutdown ", Err("cannot be sent")),
        ("server a ", "server 'a b' ", Err("cannot be sent")),
    ];
    for (from, to, expected) in table {
        let new = FILE.replacen(from, to, usize::from(!from.is_empty()));
        let result = between(FILE, &new);
        match (&result, expected) {
            (Ok(found), Ok(expected)) => assert_eq!(found, expected, "{from} -> {to}"),
            (Err(found), Err(part)) => assert!(found.contains(part), "{found}"),
            _ => panic!("{from} -> {to}: {result:?}"),
        }
    }
}

#[test]
fn a_backend_whose_running_servers_cannot_be_compared_is_reloaded() {
    for line in ["server-template t 3 name:80", ".if defined(X)"] {
        let old = FILE.replace("balance roundrobin", line);
        let reason = between(&old, &old.replace("weight 10", "weight 20")).unwrap_err();
        assert!(reason.starts_with("shop has a line with"), "{reason}");
    }
}

#[test]
fn the_sections_of_haproxy_3_5_end_a_backend() {
    for section in [
        "loggers all\n  log stdout local0",
        "http-hardening strict\n  all on",
    ] {
        let file = format!("backend a\n{section}\n");
        assert!(is_configuration(section), "{section}");
        let misplaced = between(&file, &format!("{file}  server x 10.0.0.1:80\n"));
        assert!(misplaced.is_err(), "{misplaced:?}");
    }
}

#[test]
fn the_commands_follow_from_the_running_states() {
    let disabled = FILE.replace("10.0.0.1:80 check", "10.0.0.1:80 check disabled");
    let shop = changed(&disabled, FILE).unwrap().remove(0);
    let commands = |running: &str| {
        let running = changed_backends(running, running, &["shop".to_owned()].into()).unwrap();
        let commands = Ledger::default().commands(&shop, &states_of(&running[0].new));
        commands.map_or_else(|reason| reason, |commands| commands.join(", "))
    };
    assert_eq!(commands(FILE), "");
    assert_eq!(commands(&disabled), "set server shop/a state ready");
    for (from, to, expected) in [
        (
            ".0.1:80",
            ".0.7:80",
            "shop/a has another address in haproxy",
        ),
        ("weight 10", "weight 3", "set server shop/b weight 10"),
        (
            "listen",
            "server x 10.0.0.9:80\nlisten",
            "set server shop/x state maint",
        ),
        ("listen", "server x 10.0.0.9:80 disabled\nlisten", ""),
    ] {
        assert_eq!(commands(&FILE.replace(from, to)), expected);
    }
    assert!(parse_states("Can't find backend.\n").is_err());
}

#[test]
fn a_removed_server_is_deleted_after_its_file_and_enabled_if_it_returns() {
    let without = FILE.replace("  server a 10.0.0.1:80 check\n", "");
    let (mut ledger, server) = (Ledger::default(), ("shop".to_owned(), "a".to_owned()));
    let removal = changed(FILE, &without).unwrap();
    ledger.ahead.insert("shop".to_owned());
    ledger.note_sent(&removal[0], &states_of(&removal[0].old));
    assert_eq!(ledger.deletion(&server), None);
    ledger.settle(&removal);
    assert_eq!(ledger.removed(), std::slice::from_ref(&server));
    assert_eq!(ledger.deletion(&server).unwrap(), "del server shop/a");
    ledger.note_deletion(&server, "Server still has connections attached to it");

    let resting = FILE.replace("10.0.0.1:80 check", "10.0.0.1:80 check disabled");
    let states = states_of(&changed(FILE, &resting).unwrap()[0].new);
    let commands = |new: &str| ledger.commands(&changed(&without, new).unwrap()[0], &states);
    assert_eq!(commands(FILE).unwrap(), ["set server shop/a state ready"]);
    let other_options = commands(&FILE.replace(":80 check", ":80")).unwrap();
    assert_eq!(other_options[0], "del server shop/a");
    assert!(commands(&FILE.replace("10.0.0.1", "10.0.0.9")).is_err());

    ledger.note_deletion(&server, "Server deleted.");
    assert_eq!(ledger.removed(), []);
}

#[test]
fn the_files_of_a_set_are_read_as_one() {
    let (general, shop) = FILE.split_once("# the shop\n").unwrap();
    let certificate = "-----BEGIN \"it's\n";
    let weighted = shop.replace("weight 10", "weight 20");
    let files = [
        (general, general),
        (certificate, certificate),
        (shop, weighted.as_str()),
    ];
    let (old, new) = concatenate(files).unwrap();
    assert_eq!(
        between(&old, &new).unwrap(),
        ["set server shop/b weight 20"]
    );
    // A changed certificate needs a reload. So does a change after a comment character that starts no comment at that position.
    for file in [
        (certificate, "-----BEGIN other"),
        ("color: #1", "color: #2"),
    ] {
        assert!(concatenate([file, (shop, shop)]).is_err(), "{file:?}");
    }
}

#[test]
fn default_words_are_those_of_the_section_that_is_named() {
    let file = "defaults one\n  default-server inter 1s\ndefaults two from one\n  default-server ssl\n\
        backend a from one\nSERVER\nbackend b\nSERVER\n";
    let added = |at: usize| {
        let (before, after) = file.split_at(file.match_indices("SERVER").nth(at).unwrap().0);
        let new = before.to_owned() + &after.replacen("SERVER", "  server x 10.0.0.1:80", 1);
        between(&file.replace("SERVER", ""), &new.replace("SERVER", "")).unwrap()
    };
    assert_eq!(added(0)[0], "add server a/x 10.0.0.1:80 inter 1s");
    assert_eq!(added(1)[0], "add server b/x 10.0.0.1:80 inter 1s ssl");
}

#[test]
fn a_socket_that_is_added_keeps_idle_connections() {
    let commands = between("backend a\n", "backend a\n  server x unix@/run/x\n").unwrap();
    assert_eq!(commands[0], "add server a/x unix@/run/x pool-max-conn -1");
}

#[test]
fn a_refused_user_timeout_is_left_out() {
    let refusal = "'tcp-ut' option is not accepted for dynamic server";
    let command = "add server a/b 10.0.0.1:80 tcp-ut 30s weight 1";
    let retried = without_user_timeout(command, refusal);
    assert_eq!(
        retried.as_deref(),
        Some("add server a/b 10.0.0.1:80 weight 1")
    );
    assert_eq!(
        without_user_timeout(command, "New server registered."),
        None
    );
}
