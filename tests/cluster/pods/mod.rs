//! The CSI driver, called as the kubelet and Kubernetes' provisioner call it. tests/suites/kubernetes.sh has real pods.

mod chart;
mod hand_over;
mod tenants;

use crate::caches::disk_cache::bytes;
use crate::data::stage::Setup;
use crate::security::tls;
use holdfast_csi::DRIVER;
use holdfast_csi::spec::controller_client::ControllerClient;
use holdfast_csi::spec::node_client::NodeClient;
use holdfast_csi::spec::volume_capability::{AccessMode, AccessType, MountVolume, access_mode::Mode};
use holdfast_csi::spec::*;
use holdfast_tests::files::{object_count, write_alone};
use holdfast_tests::mount::{Mount, is_mounted};
use holdfast_tests::process::{self, Leftover, wait_for};
use holdfast_tests::shared;
use holdfast_tests::tls::make_certificates;
use nix::sys::statvfs::statvfs;
use std::fs;
use std::future::Future;
use std::mem::ManuallyDrop;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

/// The driver of one machine, and the controller.
pub struct Driver {
    dir: PathBuf,
    pub runtime: tokio::runtime::Runtime,
    controller: Child,
    node: Option<Child>,
    mounts: Child,
}

impl Driver {
    pub fn start(meta: &str) -> Driver {
        Driver::start_with(meta, &[])
    }

    /// `tls`: flags with the driver's certificate.
    fn start_with(meta: &str, tls: &[&str]) -> Driver {
        // Some distributions have a symbolic link there.
        let dir = process::short_scratch_dir("kubelet").join("link");
        let real = process::short_scratch_dir("real");
        std::os::unix::fs::symlink(&real, &dir).expect("links");
        let runtime = tokio::runtime::Runtime::new().unwrap();
        let kubelet = dir.to_str().unwrap();
        let socket = dir.join("controller.sock");
        let controller = start(&[&["controller", meta, "--listen", socket.to_str().unwrap()], tls].concat());
        let mounts = start_replaced(&dir, &[&["mounts", "--kubelet-dir", kubelet], tls].concat());
        let mut driver = Driver { dir, runtime, controller, node: None, mounts };
        driver.start_node(meta);
        driver
    }

    fn start_node(&mut self, meta: &str) {
        self.start_node_with(&[meta]);
    }

    fn start_node_with(&mut self, args: &[&str]) {
        let kubelet = self.dir.to_str().unwrap();
        self.node = Some(start(&[&["node", "--node-name", "n1", "--kubelet-dir", kubelet], args].concat()));
    }

    fn kill_node(&mut self) {
        let mut node = self.node.take().unwrap();
        node.kill().and_then(|()| node.wait()).expect("ends");
    }

    fn start_mounts(&self) -> Child {
        let log = fs::File::options().append(true).create(true).open(self.mounts_log()).expect("opens");
        let mut command = process::command("holdfast");
        command.args(["csi", "mounts", "--kubelet-dir"]).arg(&self.dir).stderr(log);
        process::spawn(command).expect("starts")
    }

    /// Of all pods of the mounts but the first.
    fn mounts_log(&self) -> PathBuf {
        self.dir.join("mounts.log")
    }

    fn wait_for_spare(&self) {
        let files = format!("/proc/{}/fd", self.node.as_ref().unwrap().id());
        let is_fuse = |file: fs::DirEntry| fs::read_link(file.path()).is_ok_and(|to| to == Path::new("/dev/fuse"));
        wait_for("a spare", || fs::read_dir(&files).expect("lists").flatten().any(is_fuse).then_some(()));
    }

    /// As the end of its container, once the driver holds the mount.
    fn kill_mounts(&mut self) {
        self.wait_for_spare();
        let keeper = self.mount_keeper();
        self.mounts.kill().and_then(|()| self.mounts.wait()).expect("ends");
        // SAFETY: takes no pointers. The keeper leads the group of its server.
        assert_eq!(unsafe { libc::killpg(keeper as i32, libc::SIGKILL) }, 0);
    }

    /// The process that was started for the only mount.
    fn mount_keeper(&self) -> u32 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.mount().pid().expect("a process")));
        let status = status.expect("reads");
        status.lines().find_map(|line| line.strip_prefix("PPid:\t")?.parse().ok()).expect("a parent")
    }

    /// Kills the controller, and starts another one.
    pub fn restart_controller(&mut self, meta: &str) {
        self.controller.kill().and_then(|()| self.controller.wait()).expect("ends");
        self.controller = start(&["controller", meta, "--listen", self.dir.join("controller.sock").to_str().unwrap()]);
    }

    fn own_dir(&self) -> PathBuf {
        self.dir.join("plugins").join(DRIVER)
    }

    pub fn ask<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, tonic::Status>>,
    ) -> Result<T, tonic::Status> {
        self.runtime.block_on(call).map(tonic::Response::into_inner)
    }

    fn channel(&self, socket: &Path) -> Channel {
        let endpoint = Endpoint::from_shared(format!("unix:{}", socket.display())).unwrap();
        wait_for("the driver", || self.runtime.block_on(endpoint.connect()).ok())
    }

    pub fn controller(&self) -> ControllerClient<Channel> {
        ControllerClient::new(self.channel(&self.dir.join("controller.sock")))
    }

    fn node(&self) -> NodeClient<Channel> {
        NodeClient::new(self.channel(&self.own_dir().join("csi.sock")))
    }

    pub fn create(&self, name: &str, bytes: i64) -> Result<Volume, tonic::Status> {
        self.create_in(&[], name, bytes)
    }

    /// Makes a volume of a class with these parameters.
    pub fn create_in(&self, class: &[(&str, &str)], name: &str, bytes: i64) -> Result<Volume, tonic::Status> {
        let request = CreateVolumeRequest {
            name: name.into(),
            capacity_range: Some(CapacityRange { required_bytes: bytes, limit_bytes: 0 }),
            volume_capabilities: vec![ability()],
            parameters: class.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
            ..Default::default()
        };
        self.ask(self.controller().create_volume(request)).map(|reply| reply.volume.unwrap())
    }

    fn publish(&self, volume: &str, pod: &str, readonly: bool) -> Result<PathBuf, tonic::Status> {
        self.publish_as(volume, pod, |request| request.readonly = readonly)
    }

    /// `say` adds what the kubelet knows of the pod.
    fn publish_as(
        &self,
        volume: &str,
        pod: &str,
        say: impl FnOnce(&mut NodePublishVolumeRequest),
    ) -> Result<PathBuf, tonic::Status> {
        let target = self.dir.join("pods").join(pod).join("mount");
        let mut request = NodePublishVolumeRequest {
            volume_id: volume.into(),
            target_path: target.to_string_lossy().into_owned(),
            volume_capability: Some(ability()),
            ..Default::default()
        };
        say(&mut request);
        process::register(Leftover::Mount(target.clone()));
        self.ask(self.node().node_publish_volume(request)).map(|_| target)
    }

    /// With the `mountOptions` of a class.
    fn publish_with(&self, volume: &str, pod: &str, options: &str) -> Result<PathBuf, tonic::Status> {
        let mount_flags = options.split(',').map(str::to_owned).collect();
        let access_type = Some(AccessType::Mount(MountVolume { mount_flags, ..MountVolume::default() }));
        let wanted = Some(VolumeCapability { access_type, ..ability() });
        self.publish_as(volume, pod, |request| request.volume_capability = wanted)
    }

    /// As a new pod of the mounts.
    fn restart_mounts(&mut self) {
        process::signal(self.mounts.id(), libc::SIGTERM);
        self.mounts.wait().expect("ends");
        self.mounts = self.start_mounts();
    }

    fn unpublish(&self, volume: &str, target: &Path) {
        let target_path = target.to_string_lossy().into_owned();
        let request = NodeUnpublishVolumeRequest { volume_id: volume.into(), target_path };
        self.ask(self.node().node_unpublish_volume(request)).expect("unpublishes");
    }

    pub fn delete(&self, volume: &str) -> Result<DeleteVolumeResponse, tonic::Status> {
        let request = DeleteVolumeRequest { volume_id: volume.into(), ..Default::default() };
        self.ask(self.controller().delete_volume(request))
    }

    /// The kept mount, if there is only one.
    fn mount(&self) -> ManuallyDrop<Mount> {
        ManuallyDrop::new(Mount { dir: self.kept()[0].join("fs"), log: PathBuf::new() })
    }

    /// Ended processes for which the keeper of the mounts has not waited.
    fn zombies(&self) -> usize {
        let state = format!(") Z {} ", self.mounts.id());
        let all = fs::read_dir("/proc").expect("lists").map(|entry| entry.unwrap().path().join("stat"));
        all.filter(|stat| fs::read_to_string(stat).is_ok_and(|text| text.contains(&state))).count()
    }

    /// Directories of the mounts that the driver keeps.
    fn kept(&self) -> Vec<PathBuf> {
        let entries = fs::read_dir(self.own_dir().join("mounts")).into_iter().flatten();
        entries.map(|entry| entry.unwrap().path()).collect()
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        for child in [Some(&mut self.controller), self.node.as_mut()].into_iter().flatten() {
            let _ = child.kill();
            let _ = child.wait();
        }
        // The mounts are processes of their own. Those without pods end with their keeper's signal.
        let _ = fs::remove_dir_all(self.own_dir().join("targets"));
        process::signal(self.mounts.id(), libc::SIGTERM);
        let _ = self.mounts.wait();
    }
}

fn start(args: &[&str]) -> Child {
    let mut command = process::command("holdfast");
    command.arg("csi").args(args);
    process::spawn(command).expect("starts")
}

/// Starts the program from a file that is gone afterwards, as after an upgrade.
fn start_replaced(dir: &Path, args: &[&str]) -> Child {
    let file = dir.join("old-holdfast");
    process::copy_program(process::bin("holdfast"), &file);
    let mut command = Command::new(&file);
    process::copy_env(&process::command("holdfast"), &mut command);
    command.arg("csi").args(args);
    let child = process::spawn(command).expect("starts");
    fs::remove_file(&file).expect("removes the program");
    child
}

pub fn ability() -> VolumeCapability {
    VolumeCapability {
        access_mode: Some(AccessMode { mode: Mode::MultiNodeMultiWriter.into() }),
        access_type: Some(AccessType::Mount(MountVolume::default())),
    }
}

#[test]
fn pods_share_a_volume_of_exact_size_and_need_no_driver_to_go_on() {
    let meta = shared::cluster().format("pods");
    let mut driver = Driver::start(&meta);
    let volume = driver.create("pvc-1", 3 << 20).expect("creates");
    assert_eq!((volume.volume_id.as_str(), volume.capacity_bytes), ("pods/csi/pvc-1", 3 << 20));
    assert_eq!(driver.create("pvc-1", 3 << 20).expect("again").volume_id, volume.volume_id);
    assert_eq!(driver.create("pvc-1", 4 << 20).expect_err("too large").code(), tonic::Code::AlreadyExists);
    let id = &volume.volume_id;
    let writer = driver.publish(id, "writer", false).expect("publishes");
    let reader = driver.publish(id, "reader", true).expect("publishes");
    assert_eq!(driver.kept().len(), 1, "one mount serves both");
    fs::write(writer.join("f"), vec![1; 2 << 20]).expect("writes");
    assert_eq!(fs::read(reader.join("f")).expect("reads").len(), 2 << 20);
    assert_eq!(fs::write(reader.join("g"), b"").unwrap_err().raw_os_error(), Some(libc::EROFS));
    let size = |path: &Path| statvfs(path).map(|found| found.blocks() * found.fragment_size()).unwrap();
    assert_eq!(size(&writer), 3 << 20);
    assert!(fs::write(writer.join("g"), vec![1; 2 << 20]).is_err(), "it is full");
    let capacity_range = Some(CapacityRange { required_bytes: 9 << 20, limit_bytes: 0 });
    let more = ControllerExpandVolumeRequest { volume_id: id.clone(), capacity_range, ..Default::default() };
    driver.ask(driver.controller().controller_expand_volume(more)).expect("expands");
    fs::write(writer.join("g"), vec![1; 2 << 20]).expect("there is room");

    // The driver dies. Pods do not notice, and the next one knows them.
    driver.kill_node();
    fs::write(writer.join("h"), b"without a driver").expect("writes");

    // The mount dies too, so nobody holds it. It is made again at the same place, for those who open files anew.
    let keeper = driver.mount_keeper();
    let status = fs::read_to_string(format!("/proc/{keeper}/status")).expect("reads");
    assert!(status.contains(&format!("PPid:\t{}\n", driver.mounts.id())), "the keeper can wait for its end");
    process::signal(keeper, libc::SIGKILL);
    driver.start_node(&meta);
    driver.publish(id, "writer", false).expect("is there already");
    wait_for("the volume to be back", || fs::read(reader.join("h")).ok().filter(|text| text == b"without a driver"));

    for target in [&writer, &reader] {
        driver.unpublish(id, target);
        driver.unpublish(id, target);
        assert!(!target.exists() && !is_mounted(target));
    }
    driver.delete(id).expect("deletes");
    driver.delete(id).expect("nothing is there any more");
    driver.delete("destroyed/csi/pvc-1").expect("its Holdfast volume is gone");
    let gone = driver.publish(id, "late", false).expect_err("there is no such volume");
    assert_eq!(gone.code(), tonic::Code::NotFound);
    let whole = Mount::start(&meta);
    assert_eq!(fs::read_dir(whole.path("csi")).expect("reads").count(), 0);
    fs::create_dir(whole.path("mine")).expect("makes");
    std::os::unix::fs::symlink("/etc", whole.path("link")).expect("links");
    let outside = driver.publish("pods/link", "curious", false).expect_err("a link is no volume");
    assert_eq!(outside.code(), tonic::Code::NotFound);
    let refused = driver.delete("pods/mine").expect_err("not made by the driver");
    assert!(refused.message().contains("by hand") && whole.path("mine").exists());
}

#[test]
fn the_options_of_a_class_give_pods_a_cache_on_disk() {
    let (driver, cache) = (Driver::start(&shared::cluster().format("cached")), process::scratch_dir("cache"));
    let id = driver.create("pvc-1", 9 << 20).expect("creates").volume_id;
    let options = format!("cache-dir={},cache-size=1GiB,{}", cache.display(), crate::caches::disk_cache::ALWAYS);
    let target = driver.publish_with(&id, "pod", &options).expect("publishes");
    fs::write(target.join("f"), vec![1; 2 << 20]).expect("writes");
    wait_for("the cache to have the file", || (crate::security::encryption::size_of(&cache) > 2 << 20).then_some(()));
    driver.unpublish(&id, &target);
}

#[test]
fn the_options_of_a_class_let_pods_read_a_replica() {
    let (cluster, far) = (shared::cluster(), process::scratch_dir("far").display().to_string());
    let meta = cluster.format("replicated");
    cluster.holdfast(&["replica", "add", &meta, "far", "--storage", "file", "--bucket", &far]).ok("add");
    let driver = Driver::start(&meta);
    let id = driver.create("pvc-1", 9 << 20).expect("creates").volume_id;
    let writer = driver.publish(&id, "writer", false).expect("publishes");
    fs::write(writer.join("f"), vec![1; 1 << 20]).expect("writes");
    cluster.holdfast(&["backup", &meta, "--replica", "far"]).ok("copy");
    fs::remove_dir_all(cluster.bucket("replicated")).expect("removes");
    let reader = driver.publish_with(&id, "reader", "replica=far").expect("publishes");
    assert!(fs::read(reader.join("f")).expect("reads") == vec![1; 1 << 20]);
    [writer, reader].iter().for_each(|target| driver.unpublish(&id, target));
}

#[test]
fn a_stage_in_memory_is_refused_and_a_cache_there_is_not() {
    let (driver, memory) =
        (Driver::start(&shared::cluster().format("fleeting")), tempfile::tempdir_in("/dev/shm").unwrap());
    let options = format!("writeback,cache-dir={}", memory.path().display());
    let refused =
        driver.publish_with("fleeting", "staged", &format!("{options},stage-size=1G")).expect_err("in memory");
    assert!(refused.code() == tonic::Code::FailedPrecondition && refused.message().contains("in memory"), "{refused}");
    driver.publish_with("fleeting", "cached", &options).expect("publishes");
}

#[test]
fn a_mount_outlives_its_last_pod_and_its_keeper_until_its_stage_is_uploaded() {
    let setup = Setup::new("outlives", &[]);
    let mut driver = Driver::start(&setup.meta);
    let options = format!("writeback,cache-dir={},free-space-ratio=0,stage-size=1G", setup.cache.display());
    let target = driver.publish_with("outlives", "pod", &options).expect("publishes");
    setup.without_store(|| {
        write_alone(target.join("f"), bytes(1 << 20, 1));
        driver.unpublish("outlives", &target);
        // A new driver does not wait for further pods.
        driver.kill_node();
        driver.start_node(&setup.meta);
        wait_for("the driver to give it up", || {
            driver.kept().iter().all(|dir| !dir.join("wanted.json").exists()).then_some(())
        });
        driver.restart_mounts();
        assert_eq!((driver.kept().len(), setup.staged_files().len()), (1, 1));
        wait_for("a new mount", || driver.mount().pid());
        crate::data::unsaved::unsaved_when(&setup, "its report", |all| all.len() == 1 && all[0]["ended"] == false);
    });
    wait_for("the mount to end", || driver.kept().is_empty().then_some(()));
    assert_eq!((setup.staged_files().len(), object_count(&setup.bucket)), (0, 1));
    assert!(fs::read(Mount::start(&setup.meta).path("f")).expect("reads") == bytes(1 << 20, 1));
}

#[test]
fn nothing_is_left_of_a_volume_that_nobody_claims() {
    let meta = shared::cluster().format("claimed");
    let driver = Driver::start(&meta);
    let id = driver.create("pvc-1", 9 << 20).expect("creates").volume_id;
    let target = driver.publish(&id, "pod", false).expect("publishes");
    fs::write(target.join("f"), vec![1; 2 << 20]).expect("writes");
    let dir = target.to_string_lossy();
    shared::cluster().holdfast(&["clone", "--read-only", &dir, &format!("{dir}/snapshot")]).ok("a snapshot");
    driver.unpublish(&id, &target);
    wait_for("the mount to end", || driver.kept().is_empty().then_some(()));
    assert_eq!(driver.zombies(), 0, "the mount's process has ended, and nobody waits for it");
    driver.delete(&id).expect("deletes");
    // Nothing is mounted, and the data goes nevertheless.
    wait_for("the objects to be deleted", || {
        let mut find = Command::new("find");
        find.arg(shared::cluster().bucket("claimed")).args(["-path", "*/chunks/*", "-type", "f"]);
        process::run(find).ok("find").stdout.is_empty().then_some(())
    });
}

#[test]
fn a_volume_belongs_to_the_users_of_its_class_or_of_its_pod() {
    let meta = shared::cluster().format("users");
    let driver = Driver::start(&meta);
    let access = |dir: &Path| {
        let found = fs::metadata(dir).expect("is there");
        (found.uid(), found.gid(), found.mode() & 0o7777)
    };
    let class = [("uid", "1000"), ("gid", "2000"), ("mode", "2770")];
    let owned = driver.create_in(&class, "owned", 1 << 20).expect("creates").volume_id;
    let of_group = |group: &'static str| {
        move |request: &mut NodePublishVolumeRequest| {
            let mount = MountVolume { volume_mount_group: group.into(), ..Default::default() };
            request.volume_capability.as_mut().unwrap().access_type = Some(AccessType::Mount(mount));
        }
    };
    let dir = driver.publish_as(&owned, "owned", of_group("3000")).expect("publishes");
    assert_eq!(access(&dir), (1000, 2000, 0o2770), "the class has decided");

    let shared = driver.create_in(&[("mode", "0770")], "shared", 1 << 20).expect("creates").volume_id;
    let first = driver.publish_as(&shared, "first", of_group("3000")).expect("publishes");
    assert_eq!(access(&first), (0, 3000, 0o2770));
    fs::write(first.join("f"), b"").expect("writes");
    assert_eq!(access(&first.join("f")).1, 3000, "new files have the group");
    driver.publish_as(&shared, "second", of_group("4000")).expect("publishes");
    assert_eq!(access(&first).1, 3000, "another pod does not take it away");

    // A whole Holdfast volume, as a PersistentVolume that somebody has written.
    let whole = driver.publish_as("users", "whole", of_group("3000")).expect("publishes");
    assert_eq!((whole.join("csi/shared/f").exists(), access(&whole).1), (true, 0));
    assert!(driver.delete("users").expect_err("too much").message().contains("whole"));
    assert!(driver.create_in(&[("mode", "504")], "x", 1).expect_err("a number").message().contains("0770"));
}

#[test]
fn a_pod_whose_secret_is_misnamed_gets_no_volume() {
    let meta = shared::cluster().format("misnamed");
    let driver = Driver::start(&meta);
    let parameter = |end: &str| format!("csi.storage.k8s.io/node-publish-secret-{end}");
    for (name, part) in [("name", "namespace is missing"), ("nmae", "misspelt")] {
        let refused = driver.create_in(&[(&parameter(name), "tenant")], "pvc-1", 1 << 20).expect_err(name);
        assert!(refused.message().contains(part), "{refused}");
    }
    let id = driver.create("pvc-1", 1 << 20).expect("creates").volume_id;
    let with = |name: &'static str| {
        move |request: &mut NodePublishVolumeRequest| drop(request.secrets.insert(name.into(), "x".into()))
    };
    let other_keys = driver.publish_as(&id, "tenant", with("client.pem")).expect_err("no certificate");
    assert!(other_keys.message().contains("tls.crt"), "{other_keys}");
    let empty = |request: &mut NodePublishVolumeRequest| {
        request.volume_context.insert("secret".into(), "team/tenant".into());
    };
    assert!(driver.publish_as(&id, "empty", empty).expect_err("no certificate").message().contains("team/tenant"));
}

#[test]
fn the_driver_uses_a_renewed_certificate() {
    let dir = process::scratch_dir("tls");
    make_certificates(&dir, &["127.0.0.1".to_owned()]);
    let cluster = tls::start(&dir);
    let meta = cluster.meta("renewed");
    tls::leader(&dir, &meta);
    let bucket = cluster.bucket("renewed").to_string_lossy().into_owned();
    fs::create_dir_all(&bucket).expect("bucket");
    let format = ["format", &meta, "--storage", "file", "--bucket", &bucket, "--no-sync"];
    tls::holdfast(&dir, Some("client"), &format).ok("format");
    let file = |name: &str| dir.join(name).to_string_lossy().into_owned();
    let own = [file("ca.pem"), file("driver.pem"), file("driver.key")];
    let put = |authority: &Path| {
        for kind in ["pem", "key"] {
            let from = authority.join(format!("client.{kind}"));
            fs::copy(from, dir.join(format!("driver.{kind}"))).expect("copies");
        }
    };
    put(&dir);
    let driver = Driver::start_with(&meta, &["--tls-ca", &own[0], "--tls-cert", &own[1], "--tls-key", &own[2]]);
    let id = driver.create("pvc-1", 1 << 20).expect("creates").volume_id;
    let pod = driver.publish(&id, "pod", false).expect("publishes");

    // With a certificate of another authority, neither the mount nor the controller gets a new connection.
    let strangers = process::scratch_dir("strangers");
    make_certificates(&strangers, &["127.0.0.1".to_owned()]);
    put(&strangers);
    std::thread::sleep(Duration::from_secs(8));
    cluster.kill(tls::leader(&dir, &meta));
    let file = pod.join("f");
    let writer = std::thread::spawn(move || fs::write(file, b"renewed"));
    std::thread::sleep(Duration::from_secs(2));
    assert!(!writer.is_finished(), "the mount goes on with the old certificate");
    put(&dir);
    writer.join().expect("thread").expect("writes with the renewed certificate");
    driver.create("pvc-2", 1 << 20).expect("the controller has it too");
}
