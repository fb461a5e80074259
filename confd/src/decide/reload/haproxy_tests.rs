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

fn between(old: &str, new: &str) -> Result<Vec<String>, String> {
    let moves = server_changes(old, new)?;
    Ok(moves.iter().flat_map(ServerChange::commands).collect())
}

#[test]
fn changes_become_runtime_api_commands_or_require_a_reload() {
    let table: &[(&str, &str, Expected)] = &[
        ("", "", Ok(&[])),
        ("# the shop\n", "\n   # another comment\n", Ok(&[])),
        (
            "10.0.0.1:80",
            "10.0.0.9:81",
            Ok(&["set server shop/a addr 10.0.0.9 port 81"]),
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
        ("10.0.0.1:80", "web.internal:80", Err("not an IP address")),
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

const STATE: &str = "1
# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port srv_check_addr srv_agent_addr srv_agent_port
3 shop 1 a 10.0.0.1 2 0 5 5 5 1 0 2 0 0 0 0 - 80 - 0 0 - - 0
3 shop 2 b 10.0.0.2 2 0 10 10 5 1 0 2 0 0 0 0 - 80 - 0 0 - - 0
4 admin 1 self 127.0.0.1 2 0 5 5 5 1 0 2 0 0 0 0 - 9001 - 0 0 - - 0
";

#[test]
fn running_server_state_is_compared_with_the_file() {
    let now = parse_server_states(STATE);
    assert_eq!(now.len(), 3);
    assert!(mismatches(FILE, &now).unwrap().is_empty());
    for (from, to, expected) in [
        ("10.0.0.1 2 0", "10.0.0.1 2 1", "shop/a takes no requests"),
        ("10.0.0.1", "10.0.0.7", "shop/a serves at 10.0.0.7:80"),
        ("2 0 10 10", "2 0 3 10", "shop/b has weight 3"),
        ("3 shop 2 b", "3 shop 2 c", "shop/b is missing"),
    ] {
        let mismatches = mismatches(FILE, &parse_server_states(&STATE.replace(from, to))).unwrap();
        assert_eq!(mismatches[0], expected);
    }
    let disabled = FILE.replace("10.0.0.1:80 check", "10.0.0.1:80 check disabled");
    assert_eq!(
        mismatches(&disabled, &now).unwrap(),
        ["shop/a takes requests"]
    );
    let resting = parse_server_states(&STATE.replace("10.0.0.1 2 0", "10.0.0.1 0 5"));
    assert!(mismatches(&disabled, &resting).unwrap().is_empty());
    let back = server_changes(&disabled, FILE).unwrap();
    assert_eq!(back[0].commands(), ["set server shop/a state ready"]);
    let without = FILE.replace("  server a 10.0.0.1:80 check\n", "");
    assert_eq!(
        mismatches(&without, &now).unwrap(),
        ["shop/a still takes requests"]
    );
    let leaving = parse_server_states(&STATE.replace("10.0.0.1 2 0", "10.0.0.1 0 1"));
    assert!(mismatches(&without, &leaving).unwrap().is_empty());
}

#[test]
fn a_server_that_comes_back_before_it_is_gone_is_a_reload() {
    let without = FILE.replace("  server a 10.0.0.1:80 check\n", "");
    let changes = server_changes(&without, FILE).unwrap();
    let reason = check_additions(&changes, &parse_server_states(STATE)).unwrap_err();
    assert_eq!(reason, "shop/a was removed earlier and is still draining");
}

#[test]
fn the_files_of_a_set_are_read_as_one() {
    let (general, shop) = FILE.split_once("# the shop\n").unwrap();
    let certificate = "-----BEGIN \"it's\n";
    let moved = shop.replace("10.0.0.1", "10.0.0.9");
    let files = [
        (general, general),
        (certificate, certificate),
        (shop, moved.as_str()),
    ];
    let (old, new) = concatenate(files).unwrap();
    assert_eq!(
        between(&old, &new).unwrap(),
        ["set server shop/a addr 10.0.0.9 port 80"]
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
