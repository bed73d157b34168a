//! What a mount does on other kernels and under security modules, as far as this kernel can show it.

use holdfast_tests::mapping::Mapping;
use holdfast_tests::mount::Mount;
use holdfast_tests::process::{self, wait_for};
use holdfast_tests::shared;
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::process::Command;

const PAGE: usize = 4096;
const UNAME_7_4: &str = r#"
    #include <sys/utsname.h>
    int uname(struct utsname *names) { *names = (struct utsname){.sysname = "Linux", .release = "7.4.0"}; return 0; }
"#;

/// Returns the path of the result.
fn compile(file: &str, source: &str, flags: &[&str]) -> PathBuf {
    let dir = process::scratch_dir("program");
    fs::write(dir.join(file), source).unwrap();
    let mut cc = Command::new("cc");
    cc.args(flags).args(["-o", "compiled", file]).current_dir(&dir);
    process::run(cc).ok("cc");
    dir.join("compiled")
}

/// A store of the same byte dirties a page, as a store into its folio would.
#[test]
fn with_large_folios_only_changed_pages_are_written_back() {
    let (meta, there) = shared::own_volume();
    let here = Mount::start_as(&meta, &[], |mut mount| {
        mount.env("LD_PRELOAD", compile("uname.c", UNAME_7_4, &["-shared", "-fPIC"]));
        mount
    });
    wait_for("the warning", || here.log_text().contains("Linux 7.4 is newer than").then_some(()));
    fs::write(there.path("f"), [b'o'; 3 * PAGE]).unwrap();
    let open = |mount: &Mount| File::options().read(true).write(true).open(mount.path("f")).unwrap();
    let file = open(&here);
    let mut mapping = Mapping::of(&file);
    for (page, byte) in b"aob".iter().enumerate() {
        mapping.bytes()[page * PAGE] = *byte;
    }
    open(&there).write_all_at(b"t", PAGE as u64).unwrap();
    let saved = || {
        file.sync_all().unwrap();
        fs::read(there.path("f")).unwrap().into_iter().step_by(PAGE).collect::<Vec<_>>()
    };
    assert_eq!(saved(), b"atb");
    // Each of these restores bytes that the page had before.
    for byte in *b"oao" {
        mapping.bytes()[0] = byte;
        assert_eq!(saved()[0], byte);
    }
    file.write_all_at(b"w", 0).unwrap();
    mapping.bytes()[0] = b'o';
    assert_eq!(saved(), b"otb");
}

#[test]
fn an_selinux_label_reaches_the_kernel_with_its_commas() {
    const LABEL: &str = r#"context="system_u:object_r:nfs_t:s0:c1,c2""#;
    let (meta, mount) = shared::own_volume();
    mount.umount_when_idle();
    // Only a kernel with SELinux would take the label, so the call fails on all.
    let strace = ["strace", "-f", "-s", "999", "-e", "trace=mount", "-e", "inject=mount:error=EINVAL"];
    let ended = mount.try_again_as(&meta, &["-o", &format!("{LABEL},noexec")], |mount| process::below(&strace, &mount));
    assert!(ended.stderr.contains(&LABEL.replace('"', "\\\"")), "{}", ended.stderr);
}

#[test]
fn another_program_named_umount_gets_the_free_space() {
    let (_, mount) = shared::own_volume();
    let program = process::scratch_dir("program").join("umount");
    process::copy_program("/usr/bin/stat", &program);
    let mut stat = Command::new(program);
    stat.arg("--file-system").arg(&mount.dir);
    process::run(stat).ok("statfs");
}

/// Appends `+` to its standard output with RWF_APPEND, by pwritev2(2) of i386.
#[cfg(target_arch = "x86_64")]
const APPENDER_32: &str = "
    .globl _start
    _start: mov $379, %eax; mov $1, %ebx; mov $vector, %ecx; mov $1, %edx; xor %esi, %esi; xor %edi, %edi
    mov $16, %ebp; int $0x80
    lea -1(%eax), %ebx; mov $1, %eax; int $0x80
    vector: .long byte, 1
    byte: .ascii \"+\"
";

/// Without its agent, the mount has only /proc to tell that the write is an append.
#[cfg(target_arch = "x86_64")]
#[test]
fn the_append_of_a_32_bit_program_leaves_no_hole() {
    let appender = compile("append.s", APPENDER_32, &["-m32", "-nostdlib", "-static"]);
    let (meta, there) = shared::own_volume();
    let here = Mount::start(&meta);
    for (name, has_agent) in [("attached", true), ("detached", false)] {
        fs::write(there.path(name), [b'x'; 9000]).unwrap();
        let file = File::options().read(true).write(true).open(here.path(name)).unwrap();
        if !has_agent {
            here.umount_lazily();
        }
        fs::write(there.path(name), "x").unwrap();
        file.lock().unwrap();
        assert!(Command::new(&appender).stdout(file).status().unwrap().success());
        assert_eq!(fs::read(there.path(name)).unwrap(), b"x+", "{name}");
    }
}
