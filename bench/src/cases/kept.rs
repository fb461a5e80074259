//! A confd that runs, and the file it keeps. muster's is called as the original is, so that the original, given with
//! --confd, can take its place: same flags, same resource, same template.

use std::fs::File;
use std::io::Read;
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};

use super::{CaseError, Run};
use crate::contender::Running;

/// Where the one template lies.
const TEMPLATE: &str = "templates/bench.tmpl";

/// Who keeps a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whose {
    /// `muster confd`.
    Muster,
    /// The program that --confd names.
    Original,
}

/// See above.
pub(crate) struct Kept {
    confd: Running,
    destination: PathBuf,
    template: PathBuf,
    /// Becomes readable when a file beside the destination is written or moved there.
    changes: OwnedFd,
}

impl Kept {
    /// Starts a confd with one resource, `more` of it being what is not its source and destination.
    pub(crate) fn start(
        run: &Run<'_>,
        whose: Whose,
        more: &str,
        template: &str,
    ) -> Result<Kept, CaseError> {
        let folder = run.server.folder().canonicalize();
        let folder = folder.map_err(failed("find the folder of the run"))?;
        let destination = folder.join("out/file");
        prepare(&folder, &destination, more, template)
            .map_err(failed("write the resource and its template"))?;
        let changes = watch(&folder.join("out")).map_err(failed("watch the folder of the file"))?;
        let mut command = match (whose, &run.programs.confd) {
            (Whose::Muster, _) => {
                let mut command = Command::new(&run.programs.muster);
                command
                    .arg("confd")
                    .arg("--state-dir")
                    .arg(folder.join("state"));
                command
            }
            (Whose::Original, Some(program)) => Command::new(program),
            (Whose::Original, None) => return Err(CaseError::Unnamed { option: "--confd" }),
        };
        let node = format!("http://{}", run.server.address());
        command
            .args(["-backend", "etcdv3", "-node", &node, "-watch", "-confdir"])
            .arg(&folder);
        Ok(Kept {
            confd: Running::start(command, &folder.join("confd.log"))?,
            destination,
            template: folder.join(TEMPLATE),
            changes,
        })
    }

    /// The id of its process.
    pub(crate) fn process(&self) -> u32 {
        self.confd.id()
    }

    /// Puts what the file holds in the place of `content`; false when there is none yet.
    pub(crate) fn read(&self, content: &mut String) -> bool {
        content.clear();
        let file = File::open(&self.destination);
        file.and_then(|mut file| file.read_to_string(content))
            .is_ok()
    }

    /// Waits until the file may have changed, at most `longest`, and says whether it has.
    pub(crate) fn changed(&self, longest: Duration) -> Result<bool, CaseError> {
        self.look(longest)
            .map_err(|error| failed("wait for the file")(error.into()))
    }

    fn look(&self, longest: Duration) -> rustix::io::Result<bool> {
        let longest = Timespec {
            tv_sec: longest.as_secs() as i64,
            tv_nsec: i64::from(longest.subsec_nanos()),
        };
        let mut waits = [PollFd::from_borrowed_fd(
            self.changes.as_fd(),
            PollFlags::IN,
        )];
        let changed = rustix::event::poll(&mut waits, Some(&longest))? > 0;
        // What changed does not matter, the file is looked at anyway.
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut events = inotify::Reader::new(&self.changes, &mut buffer);
        loop {
            match events.next() {
                Ok(_) => {}
                Err(rustix::io::Errno::WOULDBLOCK) => return Ok(changed),
                Err(error) => return Err(error),
            }
        }
    }

    /// Puts another template in the place of the one there is.
    pub(crate) fn edit(&self, template: &str) -> Result<(), CaseError> {
        std::fs::write(&self.template, template).map_err(failed("edit the template"))
    }

    /// It did not do `what`.
    pub(crate) fn idle(&self, what: &'static str) -> CaseError {
        CaseError::Idle {
            what,
            log: self.confd.last_words(),
        }
    }
}

/// Writes resource and template.
fn prepare(folder: &Path, destination: &Path, more: &str, template: &str) -> std::io::Result<()> {
    for name in ["conf.d", "templates", "out"] {
        std::fs::create_dir_all(folder.join(name))?;
    }
    let resource = format!(
        "[template]\nsrc = \"bench.tmpl\"\ndest = \"{}\"\n{more}",
        destination.display()
    );
    std::fs::write(folder.join("conf.d/bench.toml"), resource)?;
    std::fs::write(folder.join(TEMPLATE), template)
}

fn watch(folder: &Path) -> std::io::Result<OwnedFd> {
    let changes = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(
        &changes,
        folder,
        WatchFlags::MOVED_TO | WatchFlags::CLOSE_WRITE,
    )?;
    Ok(changes)
}

fn failed(operation: &'static str) -> impl FnOnce(std::io::Error) -> CaseError {
    move |source| CaseError::File { operation, source }
}
