//! Importing again, and objects that cannot be files.

use super::scene;
use holdfast_tests::faulty_http::{Fault, FaultyHttp};
use holdfast_tests::scene::{OpenBucket, Scene};
use std::fs;

#[test]
fn importing_again_takes_changes_and_never_replaces_what_was_changed_here() {
    let mut scene = scene("");
    scene.mount("--writeback");
    scene.sh(r#"
        cd source; for name in written cut linked tagged chowned gone gone-written; do echo first >$name; done
        : >gone-empty; : >emptied; cd ..
        holdfast import /data $FROM
        (cd $A/data
            echo mine | tee written gone-written taken emptied; : >emptied; : >own-empty; truncate -s 2 cut
            ln linked link; setfattr -n user.tag -v 1 tagged; chown 5:6 chowned; setfacl -m u:7:r chowned)
        (cd source
            echo second | tee written cut linked tagged chowned empty emptied taken new; rm gone*)
        files() { (cd $A/data; stat -c '%i %s %z %n' "$@"); }
        own='written cut linked tagged emptied taken gone-written own-empty'; files $own >own; files $(ls $A/data) >all

        works holdfast import /data $FROM --delete --dry-run; files $(ls $A/data) | diff all -
        says 'new new'; says 'changed empty'; says 'removed gone-empty'; mv said dry
        works holdfast import /data $FROM --delete
        says '1 new, 2 changed (21 B together), 3 unchanged, 2 removed, 6 kept, 0 skipped'
        [ "$(tail -n 1 dry)" = "dry run: $(tail -n 1 said)" ]
        for name in written cut linked tagged emptied taken; do says "kept $name: "; done
        files $own | diff own -; [ $(cat $A/data/written) = mine ]
        for name in chowned empty new; do cmp {source,$A/data}/$name; done
        [ ! -e $A/data/gone -a ! -e $A/data/gone-empty -a $(stat -c %u:%g $A/data/chowned) = 5:6 ]
        getfacl -n $A/data/chowned | grep user:7:r

        # Nothing has changed, and a source whose disk is missing removes nothing.
        works holdfast import /data $FROM --delete; says '0 new, 0 changed'
        mv source away; fails 1 holdfast import /data $FROM --delete; says 'cannot list'
        mkdir source; fails 1 holdfast import /data $FROM --delete; says 'no objects at all'; [ -e $A/data/new ]"#);
}

#[test]
fn patterns_choose_and_what_is_no_file_is_named() {
    let mut scene = scene("--trash-days 1");
    scene.mount("");
    scene.sh(r#"
        works holdfast import /some $FROM --include dir --include '*rge' --exclude 'dir/b*' --dry-run; [ ! -e $A/some ]
        holdfast status | grep -F '"sources": []'
        holdfast import /some $FROM --include dir --include '*rge' --exclude 'dir/b*'
        [ "$(cd $A/some; find . | sort | xargs)" = '. ./dir ./dir/one ./large' ]

        ln -s large source/link; mkfifo source/$'fi\nfo'; echo odd >source/$'no \xff text'
        mkdir source/.trash; echo x >source/.trash/x; : >$A/dir; mkdir $A/large
        fails 1 holdfast import / $FROM
        says 'skipped link: it is a symbolic link'; says 'skipped fi\nfo: it is no regular file'
        says 'skipped .trash/x: its path is in the trash'; says 'skipped large: a directory has its name'
        says 'skipped dir/one: a file has the name of one of its directories'
        cmp {source,$A}/$'no \xff text'
        fails 1 holdfast import /x $FROM/hollow; says 'has no objects'
        fails 1 holdfast import /dir/below $FROM; says 'directory "/dir/below"'
        fails 2 holdfast import /x --copy --delete; fails 2 holdfast import /x
        fails 2 holdfast import $HOLDFAST_META $FROM"#);
}

#[test]
fn keys_that_are_no_paths_and_archived_objects_are_named_with_their_reason() {
    let object = |(key, size, class): (&str, u64, &str)| {
        format!(
            "<Contents><Key>{key}</Key><Size>{size}</Size><ETag>e</ETag>\
             <StorageClass>{class}</StorageClass></Contents>"
        )
    };
    let long = "n".repeat(256);
    let plain = ["../up", "/first", "a", "a//b", "a/b", "bell&#7;", &long, "slash/", "z &amp; z "];
    let others = [("cold", 1, "GLACIER"), ("folder/", 0, ""), ("marker", 0, ""), ("marker/in", 1, "")];
    let objects: String = plain.map(|key| (key, 1, "")).into_iter().chain(others).map(object).collect();
    let page = format!("<ListBucketResult>{objects}</ListBucketResult>").leak();

    let (server, mut scene) = (OpenBucket::start(), Scene::start(""));
    let proxy = FaultyHttp::start(server.port, false);
    proxy.inject("GET", "list-type", Fault::Says(200, page), 2);
    // An import reads some objects.
    for key in ["a/b", "marker/in", "z & z "] {
        let path = server.dir.join(key);
        fs::create_dir_all(path.parent().expect("a directory")).and_then(|()| fs::write(path, "x")).expect("writes");
    }
    proxy.inject("GET", "/bucket/", Fault::Receipt("etag", "e"), u32::MAX);
    scene.use_store(&server.config.through(proxy.port));
    scene.mount("");
    scene.sh(r#"
        for round in first second; do
            fails 1 holdfast import /data $FROM; says '8 skipped'
            says '../up: its key has . or ..'; says '/first: its key has an empty'; says 'a//b: its key has an empty'
            says 'skipped a: other objects need a directory'; says 'bell\u{7}: its key has a control character'
            says 'nnn: a name in its key is longer'; says 'slash/: its key ends with a slash'
            says 'cold: it is archived'
            [ "$(cd $A; find data -mindepth 1 -printf '%P%y\n' | LC_ALL=C sort | xargs -d '\n')" \
                = 'a/bf ad folderd marker/inf markerd z & z f' ]
        done"#);
}

#[test]
fn an_import_that_has_stopped_goes_on_and_unchanged_objects_cost_no_log_entry() {
    let mut scene = scene("--inodes 700");
    scene.sh("mkdir source/many; (cd source/many; seq 1200 | xargs touch)
        fails 1 holdfast import /data $FROM; says 'no room'; holdfast config --inodes 0
        works holdfast import /data $FROM; says ' 0 kept'; echo more >source/many/7");
    let applied = || scene.cluster.status(1).expect("a status").applied;
    let before = applied();
    scene.sh("works holdfast import /data $FROM; says '0 new, 1 changed (5 B together), 1203 unchanged'");
    assert!(applied() - before < 10, "{} log entries", applied() - before);
    scene.mount("");
    scene.sh("diff <(cd source; find . | sort) <(cd $A/data; find . | sort)");
}

#[test]
fn strays_in_a_source_without_its_disk_remove_nothing() {
    let mut scene = scene("");
    scene.mount("");
    scene.sh(r#"
        holdfast import /data $FROM; mv source away; mkdir source
        for stray in 'ln -s /nowhere' mkfifo mkdir touch; do
            $stray "source/stray-${stray%% *}"
            for round in first second; do fails 1 holdfast import /data $FROM --delete; says 'no objects at all'; done
        done
        echo x >source/note; fails 1 holdfast import /data $FROM --delete --exclude note; says 'no objects at all'
        diff <(ls -R away | tail -n +2 | grep -v :) <(ls -R $A/data | tail -n +2 | grep -v :)

        # An empty file that was imported shows that this is the source.
        rm -r source; mv away source; rm -r source/large source/dir
        works holdfast import /data $FROM --delete; says '3 removed'"#);
}

#[test]
fn a_source_that_has_moved_is_followed_by_mounts_imports_and_restored_backups() {
    let mut scene = scene("");
    scene.mount("");
    scene.sh(r#"
        holdfast import /data $FROM; cmp {source,$A/data}/dir/one; holdfast backup
        cp -r source touched; mv source new; mkdir source; unreadable $A/data/large
        fails 1 holdfast fsck; says --moved-from
        fails 1 holdfast import --moved-from nowhere --storage file --bucket new; says 'has no source'
        fails 1 holdfast import --moved-from $URL --storage file --bucket $BUCKET; says overlaps
        fails 1 holdfast import --moved-from $URL --storage file --bucket touched; says '3 imported files cannot be'
        holdfast import --moved-from source --storage file --bucket new; diff -r new $A/data
        works holdfast import /data --storage file --bucket new --delete; says '4 unchanged'
        works holdfast restore --as beside; says 'is back'

        # The old place is free for another source.
        echo other >source/file; holdfast import /other $FROM; cmp {source,$A/other}/file; holdfast fsck
        fails 1 holdfast import --moved-from new $FROM; says 'another source'
        holdfast import --moved-from new --storage file --bucket touched --incomplete
        works holdfast import /data --storage file --bucket touched; says '4 changed'; diff -r touched $A/data"#);
}
