//! Keeps glibc from loading name service (NSS) modules into this process.
//!
//! A module belongs to the host's glibc, and crashes a static program that was linked with another one. Lookups therefore
//! use only the sources that are part of glibc since 2.34: files and DNS. For a host name that these do not know, the
//! host's `getent` asks the modules. A dynamically linked program does the same, so the tests cover what is published.
//!
//! The linker wraps `getaddrinfo`, so libraries that dial by themselves are covered too.

#![expect(unsafe_code, reason = "Rust's library has no interface to NSS")]

use std::ffi::{CStr, CString, c_char, c_int, c_void};
use std::net::IpAddr;
use std::process::Command;
use std::sync::OnceLock;

/// The sources of host names that need no module.
const BUILT_IN: [&str; 2] = ["files", "dns"];

/// The other databases that a lookup of a user, a group or an address reads.
const FILE_DATABASES: [&CStr; 5] = [c"passwd", c"group", c"initgroups", c"shadow", c"services"];

/// The modules for host names in `nsswitch.conf`, separated by spaces. Unset if it names no module.
static MODULES: OnceLock<String> = OnceLock::new();

/// glibc's `struct addrinfo`.
#[repr(C)]
struct AddressInfo {
    flags: c_int,
    family: c_int,
    socket_type: c_int,
    protocol: c_int,
    address_bytes: u32,
    address: *mut c_void,
    canonical_name: *mut c_char,
    next: *mut Self,
}

unsafe extern "C" {
    /// Replaces a line of `nsswitch.conf` for this process, and stops reloading that file (`nss.h`).
    fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;

    /// glibc's `getaddrinfo`.
    fn __real_getaddrinfo(
        name: *const c_char,
        service: *const c_char,
        hints: *const AddressInfo,
        found: *mut *mut AddressInfo,
    ) -> c_int;
}

/// Call this before the first lookup and the first thread.
pub(crate) fn exclude_modules() {
    let text = std::fs::read("/etc/nsswitch.conf").unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    let line = hosts_line(&text).unwrap_or_default();
    let modules = modules(line).join(" ");
    let is_kept = modules.is_empty()
        && !line.is_empty()
        && CString::new(line).is_ok_and(|line| configure(c"hosts", &line));
    if !is_kept {
        configure(c"hosts", c"files dns");
    }
    for database in FILE_DATABASES {
        configure(database, c"files");
    }
    if !modules.is_empty() {
        MODULES.get_or_init(|| modules);
    }
}

/// False if glibc cannot parse `sources`.
fn configure(database: &CStr, sources: &CStr) -> bool {
    // SAFETY: both are C strings, which glibc only reads during the call.
    unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) == 0 }
}

/// The sources and actions for host names. As in glibc, the last line counts.
fn hosts_line(text: &str) -> Option<&str> {
    text.lines().rev().find_map(|line| {
        let (database, sources) = line.split('#').next()?.split_once(':')?;
        (database.trim() == "hosts").then_some(sources.trim())
    })
}

/// The sources that are not built in, without actions such as `[NOTFOUND=return]`.
fn modules(line: &str) -> Vec<&str> {
    let outside = line.split(']').filter_map(|part| part.split('[').next());
    let sources = outside.flat_map(str::split_whitespace);
    sources.filter(|one| !BUILT_IN.contains(one)).collect()
}

/// The modules' addresses for a name, best first. Empty on a host without `getent`.
fn ask_modules(name: &CStr) -> Vec<IpAddr> {
    let (Some(modules), Ok(name)) = (MODULES.get(), name.to_str()) else {
        return Vec::new();
    };
    let mut getent = Command::new("getent");
    getent.args(["-s", &format!("hosts:{modules}"), "--", "ahosts", name]);
    let output = getent.output().map(|output| output.stdout);
    addresses(&String::from_utf8_lossy(&output.unwrap_or_default()))
}

/// Parses the output of `getent ahosts`, which repeats each address for each type of socket.
fn addresses(output: &str) -> Vec<IpAddr> {
    let first = |line: &str| line.split_whitespace().next()?.parse().ok();
    let mut addresses: Vec<IpAddr> = output.lines().filter_map(first).collect();
    addresses.dedup();
    addresses
}

/// The linker sends every call of `getaddrinfo` here (`build.rs`), also those of libraries that dial by themselves.
///
/// # Safety
/// As for getaddrinfo(3).
#[unsafe(no_mangle)]
unsafe extern "C" fn __wrap_getaddrinfo(
    name: *const c_char,
    service: *const c_char,
    hints: *const AddressInfo,
    found: *mut *mut AddressInfo,
) -> c_int {
    // SAFETY: these are the caller's arguments.
    let mut status = unsafe { __real_getaddrinfo(name, service, hints, found) };
    if status == 0 || name.is_null() {
        return status;
    }
    let mut end = found;
    // SAFETY: a name that is not null is a C string.
    for address in ask_modules(unsafe { CStr::from_ptr(name) }) {
        let address = CString::new(address.to_string()).unwrap_or_default();
        // SAFETY: `end` is `found` or the last link of its list, and a success writes a list there. glibc frees each
        // entry on its own, so lists can be joined.
        unsafe {
            if __real_getaddrinfo(address.as_ptr(), service, hints, end) == 0 {
                status = 0;
                while !(*end).is_null() {
                    end = &raw mut (**end).next;
                }
            }
        }
    }
    status
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_modules_are_the_sources_besides_files_and_dns() {
        for (text, expected) in [
            ("passwd: files systemd\nhosts: files dns # mdns\n", ""),
            (
                "#hosts: resolve\nhosts:\tdns [ !UNAVAIL = return ] files",
                "",
            ),
            ("hosts: nis\n hosts : files myhostname", "myhostname"),
            (
                "hosts: files mdns4_minimal [NOTFOUND=return] resolve[!UNAVAIL=return]dns",
                "mdns4_minimal resolve",
            ),
        ] {
            let found = modules(hosts_line(text).unwrap());
            assert_eq!(found.join(" "), expected, "{text}");
        }
    }

    #[test]
    fn each_address_of_getent_counts_once() {
        let output = "::1  STREAM box\n::1  DGRAM\n10.0.0.1  STREAM\n10.0.0.1  RAW\nerror\n";
        let expected: [IpAddr; 2] = ["::1", "10.0.0.1"].map(|one| one.parse().unwrap());
        assert_eq!(addresses(output), expected);
    }
}
