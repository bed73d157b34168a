//! Random operations of S3, WebDAV and a mount on the tree `real`, with snapshots, copies and restores. The model is
//! the tree `twin`, where the mount does each of them alone. After each step:
//! - Both trees have the same files, owners, modes and ACLs. So no gateway opens a file to more users than a mount.
//! - The listings of both gateways agree with the mount.
//! - A GET returns a version that has existed, and equal ETags have equal bytes, also in snapshots and after restores.

use holdfast_tests::files::files_below;
use holdfast_tests::gateway::{Answer, Gateway, shell_in};
use holdfast_tests::mount::Mount;
use holdfast_tests::shared;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::FileExt;
use std::path::Path;

const DIRS: [&str; 6] = [".", "new", "new/deep", "private", "team", "team/new"];
const PREPARE: &str = "mkdir -m 700 private; mkdir team; chown 1000:2000 private team; chmod 2770 team
setfacl -d -m u:1001:rwx,o::- team";

/// Contents by path.
type Files = BTreeMap<String, String>;

struct World {
    random: StdRng,
    meta: String,
    s3: Gateway,
    dav: Gateway,
    mount: Mount,
    /// The bytes that each ETag has stood for.
    etags: BTreeMap<String, String>,
    /// The seed, and the steps so far.
    trace: Vec<String>,
}

/// Odd seeds have a mount with `--writeback`.
pub fn run(seed: u64, steps: usize) {
    let meta = shared::replicated_cluster().format(&format!("gateways-{seed}"));
    let mount = Mount::start_with(&meta, if seed % 2 == 1 { &["--writeback"] } else { &[] });
    shell_in(&mount.path(""), "mkdir real twin");
    let (s3, dav) = (Gateway::s3(&meta, &[]), Gateway::webdav(&meta, &[]));
    let (random, trace) = (StdRng::seed_from_u64(seed), vec![format!("HOLDFAST_SEED={seed}")]);
    let mut world = World { random, meta, s3, dav, mount, etags: BTreeMap::new(), trace };
    world.on_both(PREPARE);
    for number in 1..=steps {
        // All contents have the same size, which then tells no versions apart.
        let changed = world.step(&format!("{number:04}"));
        world.check(&changed);
        if number % 20 == 0 {
            world.snapshot(number);
        }
        if number % 30 == 0 {
            world.restore(number);
        }
    }
}

fn files_of(tree: &Path) -> Files {
    let name = |path: &Path| path.strip_prefix(tree).expect("is below").display().to_string();
    files_below(tree).iter().map(|path| (name(path), fs::read_to_string(path).expect("reads"))).collect()
}

fn dir_of(path: &str) -> &str {
    path.rsplit_once('/').map_or(".", |(dir, _)| dir)
}

/// The keys of files below `real`, with their ETags.
fn listing(s3: &Gateway) -> BTreeMap<String, String> {
    let answer = s3.ask("GET ?list-type=2&prefix=real%2F", &[]).is(200);
    let all = answer.all("Key").into_iter().zip(answer.all("ETag")).filter(|(key, _)| !key.ends_with('/'));
    all.map(|(key, etag)| (key["real/".len()..].to_owned(), etag.replace("&quot;", "\""))).collect()
}

impl World {
    fn on(&mut self, tree: &str, script: &str) {
        self.trace.push(format!("{tree}: {script}"));
        shell_in(&self.mount.path(tree), script);
    }

    fn on_both(&mut self, script: &str) {
        self.on("real", script);
        self.on("twin", script);
    }

    /// Sends a request about a path of `real`.
    fn ask(&mut self, by_s3: bool, method: &str, path: &str, args: &[&str]) {
        self.trace.push(format!("{}: {method} {path} {args:?}", if by_s3 { "S3" } else { "WebDAV" }));
        let answer = if by_s3 { &self.s3 } else { &self.dav }.ask(&format!("{method} /real/{path}"), args);
        assert!((200..=204).contains(&answer.status), "{answer:?}");
    }

    /// Returns the path that has changed.
    fn step(&mut self, text: &str) -> String {
        let dir = *DIRS.choose(&mut self.random).expect("a directory");
        let to = format!("{dir}/{}", self.random.random_range('a'..='b')).replace("./", "");
        let others: Vec<String> = files_of(&self.mount.path("twin")).into_keys().filter(|path| *path != to).collect();
        let from = others.choose(&mut self.random).cloned();
        let (kind, client) =
            (from.as_ref().map_or(0, |_| self.random.random_range(0..12)), self.random.random_range(0..4));
        let (from, by_s3) = (from.unwrap_or_default(), client >= 2);
        let destination = format!("Destination: /real/{to}");
        let (script, request, args) = match kind {
            0..3 => (format!("printf {text} >{to}"), ("PUT", to.clone()), vec!["-d".to_owned(), text.to_owned()]),
            3 | 4 if by_s3 => {
                (format!("cp {from} {to}"), ("PUT", to.clone()), header(self.s3.copy_source(&format!("real/{from}"))))
            }
            3 | 4 => (format!("cp {from} {to}"), ("COPY", from), header(destination)),
            5 if by_s3 => {
                let source = header(format!("x-amz-rename-source: real/{from}"));
                (format!("mv {from} {to}"), ("PUT", format!("{to}?renameObject=")), source)
            }
            5 => (format!("mv {from} {to}"), ("MOVE", from), header(destination)),
            6..9 => (format!("rm {from}"), ("DELETE", from), Vec::new()),
            _ => return self.step_of_mount(from, to, text),
        };
        let needs_dir = !script.starts_with("rm");
        if needs_dir {
            self.on("twin", &format!("mkdir -p {dir}"));
        }
        if needs_dir && !by_s3 {
            self.on("real", &format!("mkdir -p {dir}"));
        }
        self.on("twin", &script);
        match client {
            0 => self.on("real", &script),
            _ => self.ask(by_s3, request.0, &request.1, &args.iter().map(String::as_str).collect::<Vec<_>>()),
        }
        to
    }

    /// An operation that only a mount has. `from` exists.
    fn step_of_mount(&mut self, from: String, to: String, text: &str) -> String {
        let mode = *[600, 640, 660, 644].choose(&mut self.random).expect("a mode");
        let (script, changed) = match self.random.random_range(0..8) {
            0 => (format!("chmod {mode} {from}; chown 1001:2001 {from}"), from),
            1 => (format!("setfacl -n -m u:1002:r,o::- {from}"), from),
            2 => (format!("chmod o-rx {}", dir_of(&from)), from),
            3 => (format!("touch -r {from} was; printf {text} >{from}; touch -r was {from}; rm was"), from),
            4 => (format!("mkdir -p {}; rm -f {to}; cp -a {from} {to}", dir_of(&to)), to),
            5 => (format!("mkdir -p {}; rm -f {to}; cp -a {from} {to}; printf {text} >{to}", dir_of(&to)), to),
            _ => {
                self.overwrite_under_readers(&from, text);
                return from;
            }
        };
        self.on_both(&script);
        changed
    }

    fn overwrite_under_readers(&mut self, path: &str, text: &str) {
        let old = fs::read_to_string(self.mount.path(&format!("twin/{path}"))).expect("reads");
        self.on("twin", &format!("printf {text} >{path}"));
        let file = fs::File::options().write(true).open(self.mount.path(&format!("real/{path}"))).expect("opens");
        let answers = std::thread::scope(|scope| {
            let get = |gateway: &Gateway| gateway.ask(&format!("GET /real/{path}"), &[]);
            let readers = [&self.s3, &self.dav].map(|gateway| scope.spawn(move || [get(gateway), get(gateway)]));
            file.write_all_at(text.as_bytes(), 0).and_then(|()| file.sync_all()).expect("writes");
            readers.map(|reader| reader.join().expect("ends"))
        });
        // The others were refused, or have broken off.
        for answer in answers.into_iter().flatten().filter(|answer| answer.status == 200 && !answer.body.is_empty()) {
            assert!(answer.body == old || answer.body == text, "{answer:?}");
            self.note_answer(&answer);
        }
    }

    fn note(&mut self, etag: &str, bytes: &str) {
        assert_eq!(self.etags.entry(etag.to_owned()).or_insert_with(|| bytes.to_owned()), bytes, "the ETag {etag}");
    }

    fn note_answer(&mut self, answer: &Answer) {
        self.note(answer.header("etag"), &answer.body);
    }

    fn check_get(&mut self, path: &str, expected: Option<&String>) {
        for answer in [&self.s3, &self.dav].map(|gateway| gateway.ask(&format!("GET /real/{path}"), &[])) {
            assert_eq!(answer.status, if expected.is_some() { 200 } else { 404 }, "{path}");
            if let Some(expected) = expected {
                assert_eq!(answer.body, *expected, "{path}");
                self.note_answer(&answer);
            }
        }
    }

    fn check(&mut self, changed: &str) {
        let files = files_of(&self.mount.path("twin"));
        assert_eq!(files_of(&self.mount.path("real")), files);
        self.check_get(changed, files.get(changed));
        let listed = listing(&self.s3);
        assert_eq!(Vec::from_iter(listed.keys()), Vec::from_iter(files.keys()));
        listed.iter().for_each(|(path, etag)| self.note(etag, &files[path]));

        let dir = format!("real/{}/", dir_of(changed)).replace("./", "");
        if let Ok(entries) = fs::read_dir(self.mount.path(&dir)) {
            let hrefs = self.dav.ask(&format!("PROPFIND /{dir}"), &[]).is(207).all("D:href");
            let shown = hrefs[1..].iter().map(|href| href[1 + dir.len()..].trim_end_matches('/').into());
            assert_eq!(BTreeSet::from_iter(shown), entries.map(|entry| entry.expect("an entry").file_name()).collect());
        }

        // Implied directories leave `real` with their last key.
        let [real, twin] = ["real", "twin"].map(|tree| shell_in(&self.mount.path(tree), "getfacl -R -n ."));
        for rights in real.split("\n\n") {
            assert!(twin.split("\n\n").any(|same| same == rights), "{rights}\nis not among\n{twin}");
        }
    }

    /// Listings leave a snapshot out, and its name still leads to its files.
    fn snapshot(&mut self, number: usize) {
        let (real, label) = (self.mount.path("real"), format!("step{number}"));
        shared::cluster().holdfast(&["snapshot", &real.to_string_lossy(), "--label", &label]).ok("a snapshot");
        let snapshot = shell_in(&real, &format!("echo .snapshots/{label}-*"));
        for (path, bytes) in files_of(&self.mount.path("twin")) {
            self.check_get(&format!("{}/{path}", snapshot.trim()), Some(&bytes));
        }
    }

    /// A restored volume has the same ETags, and its changes get new ones.
    fn restore(&mut self, number: usize) {
        let (cluster, before) = (shared::cluster(), listing(&self.s3));
        let restored = format!("{}-{number}", self.meta);
        cluster.holdfast(&["backup", &self.meta]).ok("a backup");
        let name = restored.rsplit('/').next().expect("a volume");
        cluster.holdfast(&["restore", &self.meta, "--as", name, "--yes"]).ok("a restore");
        let (s3, mount) = (Gateway::s3(&restored, &[]), Mount::start(&restored));
        assert_eq!(listing(&s3), before);
        let text = format!("r{number:03}");
        before.keys().for_each(|path| fs::write(mount.path(&format!("real/{path}")), &text).expect("writes"));
        listing(&s3).values().for_each(|etag| self.note(etag, &text));
    }
}

fn header(line: String) -> Vec<String> {
    vec!["-H".to_owned(), line]
}

impl Drop for World {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}", self.trace.join("\n"));
        }
    }
}
