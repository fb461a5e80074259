//! The driver `haproxy_runtime` with two resources for one haproxy.

use std::fs::File;
use std::path::Path;
use std::time::Duration;

use end_to_end::small_disk::SmallDisk;
use rustix::fs::{CWD, Mode, mkfifoat};

use super::*;

/// haproxy reads this after the servers, and with it the list that `/list` names.
const LATER: &str = "backend later\n  acl listed src -f {{ getv(key='/list') }}\n";

struct TwoFiles {
    agent: Agent,
    _haproxy: Haproxy,
    fixture: Fixture,
    socket: PathBuf,
}

impl TwoFiles {
    /// The files are in `folder`, and haproxy has the server `a`.
    fn start(folder: &Path) -> Self {
        let fixture = Fixture::new();
        let (own, files) = (fixture.confdir.path(), folder.join("haproxy.d"));
        let socket = own.join("admin.sock");
        let head = HAPROXY
            .replace("DIR", &own.display().to_string())
            .replace("PORT", &port::free().to_string())
            .replace("RETRIES", "3");
        let reload = format!(
            "reload: {{driver: haproxy_runtime, socket: {}, master: {}}}",
            socket.display(),
            Haproxy::master_socket(&files).display()
        );
        for (name, key, template) in [
            ("1-shop", "/servers", head.clone() + SERVERS),
            ("2-later", "/list", LATER.to_owned()),
        ] {
            let dest = files.join(format!("{name}.cfg"));
            let resource = format!(
                "src: {name}.tera\ndest: {}\nkeys: [{key}]\nquiet_min: 0s\n{reload}\n",
                dest.display()
            );
            let confdir = &fixture.confdir;
            confdir.write(&format!("templates/{name}.tera"), &template);
            confdir.write(&format!("conf.d/{name}.yaml"), &resource);
        }
        std::fs::create_dir(&files).unwrap();
        std::fs::write(files.join("1-shop.cfg"), head).unwrap();
        let haproxy = Haproxy::start(&files);
        fixture.put("/list", "/dev/null");
        fixture.put("/servers/a", &backend("a").to_string());
        let mut agent = fixture.agent().started();
        agent.process().wait_line("reloaded", wait::LONG);
        runtime::has_servers(&socket, "a");
        Self {
            agent,
            _haproxy: haproxy,
            fixture,
            socket,
        }
    }

    fn replace_a_with_b(&self) {
        self.fixture.put("/servers/b", &backend("b").to_string());
        self.fixture.delete("/servers/a");
    }
}

#[test]
fn the_reload_for_one_file_does_not_undo_the_servers_of_another() {
    let folder = tempfile::tempdir().unwrap();
    let mut two = TwoFiles::start(folder.path());
    // The list is a pipe, so haproxy waits there, and has read the old servers already.
    let list = folder.path().join("list");
    mkfifoat(CWD, &list, Mode::RWXU).unwrap();
    two.fixture.put("/list", &list.display().to_string());
    let pipe = File::options().write(true).open(&list).unwrap();
    two.replace_a_with_b();
    // Nothing shows that confd waits. One that does not sends the servers to the old worker meanwhile.
    std::thread::sleep(Duration::from_millis(500));
    std::fs::remove_file(&list).unwrap();
    std::fs::write(&list, "").unwrap();
    drop(pipe);
    wait::until("the new worker", wait::LONG, || {
        let lists = end_to_end::haproxy::ask(&two.socket, "show acl").unwrap_or_default();
        let is_loaded = lists.contains(&list.display().to_string());
        is_loaded.then_some(()).ok_or(lists)
    });
    runtime::has_servers(&two.socket, "b");
    two.agent.stop();
}

#[test]
fn haproxy_drops_a_server_while_the_disk_of_its_files_is_full() {
    let disk = SmallDisk::new(8);
    let mut two = TwoFiles::start(&disk.mount());
    let text = || std::fs::read_to_string(disk.mount().join("haproxy.d/1-shop.cfg")).unwrap();
    disk.fill();
    two.replace_a_with_b();
    runtime::has_servers(&two.socket, "a- b");
    let process = two.agent.process();
    process.wait_line("No space left on device", wait::LONG);
    assert!(text().contains("server a "));
    runtime::has_servers(&two.socket, "a- b");
    disk.empty();
    runtime::has_servers(&two.socket, "b");
    assert!(text().contains("server b ") && !text().contains("server a "));
    two.agent.stop();
}
