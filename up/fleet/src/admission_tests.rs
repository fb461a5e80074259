//! Tests of the decision whether a host may join.

use super::*;

const KEY: &[u8] = b"key";
const NOW: u64 = 1_000_000_000;

/// A fleet of `h1`, and `h2` with a good token.
struct Case {
    application: Application,
    invitation: Option<Invitation>,
    before_removal: Vec<String>,
    hosts: Vec<Host>,
    id: &'static str,
    now_ms: u64,
}

fn terms() -> InvitationOptions {
    InvitationOptions {
        expires_at_ms: NOW + 1,
        ..InvitationOptions::default()
    }
}

impl Case {
    fn new() -> Self {
        let mut case = Self {
            application: Application {
                secret: "secret".to_owned(),
                name: "h1".to_owned(),
                socket: "10.0.0.1:4380".parse().unwrap(),
                program: "0.2.7".to_owned(),
                now_ms: NOW,
            },
            invitation: Some(Invitation::new("secret", terms(), Some(2), KEY)),
            before_removal: Vec::new(),
            hosts: Vec::new(),
            id: "one",
            now_ms: NOW,
        };
        case.admit();
        (case.id, case.application.name) = ("two", "h2".to_owned());
        case.at("10.0.0.2:4380");
        case
    }

    fn at(&mut self, socket: &str) {
        self.application.socket = socket.parse().unwrap();
    }

    fn decide(&self) -> Result<Decision, Refusal> {
        let context = Context {
            id: self.id,
            certificate: "",
            invitation: self.invitation.as_ref(),
            before_removal: &self.before_removal,
            hosts: &self.hosts,
            key: KEY,
            own_address: "10.0.0.1".parse().unwrap(),
            program: "0.2.0",
            now_ms: self.now_ms,
        };
        decide(&self.application, &context)
    }

    fn admit(&mut self) {
        let Ok(Decision::Admit {
            host, invitation, ..
        }) = self.decide()
        else {
            panic!("not admitted: {:?}", self.decide());
        };
        self.hosts.push(host);
        self.invitation = Some(*invitation);
    }

    fn replace(&mut self, name: &str) {
        let replace = Some(name.to_owned());
        self.invitation = Some(Invitation::new(
            "secret",
            InvitationOptions { replace, ..terms() },
            None,
            KEY,
        ));
    }
}

#[test]
fn each_bad_application_is_refused_with_its_reason() {
    type Change = fn(&mut Case);
    let cases: [(Change, &str); 16] = [
        (|case| case.invitation = None, "does not know this token"),
        (
            |case| case.application.secret.push('x'),
            "does not know this token",
        ),
        (
            |case| case.invitation.as_mut().unwrap().terms.role = Role::Member,
            "does not know this token",
        ),
        (
            |case| case.invitation = Some(Invitation::new("secret", terms(), None, b"other")),
            "does not know this token",
        ),
        (|case| case.now_ms += 1, "expired at 1970-01-12"),
        (
            |case| case.invitation.as_mut().unwrap().uses = 2,
            "as often as it allows",
        ),
        (
            |case| case.application.program = "0.3.0".to_owned(),
            "runs muster 0.2.0, and this host 0.3.0",
        ),
        (|case| case.application.now_ms += 121_000, "121 s ahead of"),
        (|case| case.application.now_ms -= 3_600_000, "3600 s behind"),
        (
            |case| case.application.name = "a/b".to_owned(),
            "not a valid name",
        ),
        (
            |case| case.application.name = "H1".to_owned(),
            "already has a host called h1",
        ),
        (|case| case.replace("h1"), "for replacing h1"),
        (|case| case.at("127.0.0.1:4380"), "cannot reach"),
        (|case| case.at("169.254.1.1:4380"), "cannot reach"),
        (|case| case.at("[::ffff:127.0.0.1]:4380"), "cannot reach"),
        (
            |case| case.at("10.0.0.1:4380"),
            "h1 already has the address",
        ),
    ];
    for (change, expected) in cases {
        let mut case = Case::new();
        change(&mut case);
        let refusal = case.decide().unwrap_err().to_string();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

#[test]
fn an_interrupted_join_resumes_after_its_token_is_used_up_and_expired() {
    let mut case = Case::new();
    case.admit();
    case.now_ms += 10;
    assert_eq!(case.decide(), Ok(Decision::Resume(case.hosts[1].clone())));
}

#[test]
fn a_workers_token_does_not_resume_as_a_member() {
    let mut case = Case::new();
    case.admit();
    case.hosts[1].role = Role::Member;
    assert_eq!(case.decide(), Err(Refusal::Unknown));
}

#[test]
fn a_replacement_takes_the_name_and_may_keep_the_address() {
    let mut case = Case::new();
    case.replace("h1");
    case.application.name = "H1".to_owned();
    case.at("10.0.0.1:4380");
    let Ok(Decision::Admit { host, replaces, .. }) = case.decide() else {
        panic!("not admitted");
    };
    assert_eq!(
        (&*host.name, &*host.id, &*replaces.unwrap().id),
        ("h1", "two", "one")
    );
}

#[test]
fn a_removed_host_needs_a_later_invitation_or_one_to_replace_it() {
    let mut case = Case::new();
    case.before_removal = vec![invitation_id("another secret")];
    assert!(matches!(case.decide(), Ok(Decision::Admit { .. })));
    case.before_removal.push(invitation_id("secret"));
    assert_eq!(case.decide(), Err(Refusal::Removed("h2".to_owned())));
    case.replace("h2");
    assert!(matches!(case.decide(), Ok(Decision::Admit { .. })));
}
