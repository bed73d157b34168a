//! Keeps tests away from the metadata services of clouds. A store without keys asks one for the machine's role, so
//! each test program and its children look for them at a port on which nothing can listen. Only a mock on loopback may
//! take that place.

use std::env;

/// tests/suites/lib.sh has the same.
pub const VARIABLES: [(&str, &str); 4] = [
    ("AWS_METADATA_ENDPOINT", "http://127.0.0.1:0"),
    ("GCE_METADATA_HOST", "127.0.0.1:0"),
    ("GCE_METADATA_IP", "127.0.0.1:0"),
    ("IDENTITY_ENDPOINT", "http://127.0.0.1:0"),
];
const OF_CONTAINERS: [&str; 2] = ["AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", "AWS_CONTAINER_CREDENTIALS_FULL_URI"];

pub fn names_loopback(variable: &str) -> bool {
    env::var(variable).is_ok_and(|place| place.trim_start_matches("http://").starts_with("127.0.0.1:"))
}

#[used]
#[unsafe(link_section = ".init_array")]
static BEFORE_MAIN: extern "C" fn() = redirect;

extern "C" fn redirect() {
    for (name, value) in VARIABLES.into_iter().filter(|(name, _)| !names_loopback(name)) {
        // SAFETY: before main, the process has one thread.
        unsafe { env::set_var(name, value) };
    }
    for name in OF_CONTAINERS.into_iter().filter(|name| !names_loopback(name)) {
        // SAFETY: as above.
        unsafe { env::remove_var(name) };
    }
}
