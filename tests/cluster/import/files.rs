//! Imported files are ordinary files.

use super::scene;

#[test]
fn imported_files_are_read_written_linked_cut_and_cloned_like_others() {
    let mut scene = scene("");
    scene.mount("--writeback");
    scene.mount("");
    scene.sh(r#"
        works holdfast import /data/set $FROM --owner 12:34 --mode 640 --dir-mode 750
        says '4 new, 0 changed'
        [ -z "$(find $BUCKET -path '*/chunks/*')" ]
        diff -r source $A/data/set
        [ "$(stat -c '%u:%g %a' $B/data/set{,/dir,/dir/one} | xargs)" = '12:34 750 12:34 750 12:34 640' ]
        [ "$(stat -c %y source/large)" = "$(stat -c %y $B/data/set/large)" ]

        cp -a source before; cp -a source expected; head -c 300000 /dev/urandom >patch
        for top in expected $A/data/set; do (
            cd $top
            dd if=$OLDPWD/patch of=large bs=300000 seek=1 conv=notrunc; printf x | dd of=large bs=1 seek=7 conv=notrunc
            cp --reflink=auto large copy; truncate -s 900001 large; truncate -s 950000 large
            fallocate --punch-hole -o 700000 -l 5000 copy
            echo more >>dir/one; ln dir/one link; mv dir/below moved; echo full >empty
        ) done
        sync $A/data/set
        diff -r expected $B/data/set
        holdfast clone $B/data/set $B/clone; holdfast rmr $B/data; diff -r expected $A/clone
        diff -r before source; holdfast fsck --deep"#);
}

#[test]
fn an_object_of_thousands_of_chunks_becomes_one_file_and_counts_in_quotas() {
    let mut scene = scene("");
    scene.mount("");
    scene.sh(r#"
        mark() { printf $1 | dd of=source/huge bs=1 seek=$1 conv=notrunc; }
        truncate -s 200G source/huge; marks='67108860 107374182399 214748364000'
        for at in $marks; do mark $at; done
        mkdir $A/data; holdfast quota set /data --capacity 100GiB
        fails 1 holdfast import /data $FROM; says 'no room'; [ ! -e $A/data/huge ]
        holdfast quota set /data --capacity 201GiB; holdfast import /data $FROM
        [ $(stat -c %s $A/data/huge) = $((200 << 30)) ]
        for at in $marks; do [ $(dd if=$A/data/huge bs=1 skip=$at count=${#at}) = $at ]; done
        works holdfast import /data $FROM; says '5 unchanged'
        [ $(df -B1G --output=avail $A/data | tail -n 1) = 1 ]"#);
}

#[test]
fn no_read_gives_bytes_of_two_versions_and_no_cache_those_of_the_old_one() {
    let mut scene = scene("--encrypt-key key");
    scene.mount(&format!("--encrypt-key $DIR/key --cache-dir $DIR/cache -o {}", crate::caches::disk_cache::ALWAYS));
    scene.mount("--encrypt-key $DIR/key");
    scene.sh(r#"
        holdfast import /data $FROM; cp source/large old
        exec 3<$A/data/large 4<$B/data/large
        holdfast warmup $A/data/large
        head -c 1000000 /dev/urandom >source/large; rm source/dir/one
        unreadable $B/data/large; unreadable $B/data/dir/one
        fails 1 holdfast fsck; says "object $PWD/source/large: it was imported as version"
        says "object $PWD/source/dir/one: it was imported, and is gone"; says '(/data/large): bytes 0 to 999999'
        says 'run `holdfast import` again'

        works holdfast import /data $FROM --delete; says '0 new, 1 changed'; says '1 removed'
        diff -r source $A/data; diff -r source $B/data
        # Descriptors keep their version: from the cache, or not at all.
        cmp old - <&3; fails 1 cat <&4; says 'Input/output error'"#);
    let log = scene.mounts[1].log_text();
    assert!(log.contains("/source/large, imported as version") && log.contains("put that version back"), "{log}");
}

#[test]
fn clones_and_snapshots_share_one_copy() {
    let mut scene = scene("");
    scene.mount("");
    scene.sh(r#"
        holdfast import /data $FROM; holdfast clone $A/data $A/clone; holdfast clone --read-only $A/data $A/snapshot
        works holdfast import / --copy; says 'copied 976'; mv source expected
        [ $(cat $(find $BUCKET -type f -path '*/chunks/*') | wc -c) -lt 1001000 ]
        holdfast rmr $A/data $A/clone; holdfast gc --delete; holdfast fsck --deep; diff -r expected $A/snapshot"#);
}

#[test]
fn copy_moves_the_bytes_into_the_volume_and_then_the_source_can_go() {
    let mut scene = scene("--encrypt-key key --compress zstd --trash-days 1");
    scene.mount("--encrypt-key $DIR/key");
    scene.sh(r#"
        holdfast import /data $FROM; cp -a source expected; rm $A/data/dir/one expected/dir/one
        for top in expected $A/data; do printf written | dd of=$top/large bs=1 seek=300000 conv=notrunc; done
        works holdfast status; says '"imported_bytes": 1000001'
        works holdfast info $A/data/large; says "999993 bytes in $URL"; says "from byte 300007 of $URL/large"
        works holdfast summary --sources --json $A/data; says "\"$URL\": 999997"
        fails 2 holdfast import /data --copy; says key

        export HOLDFAST_ENCRYPT_KEY=key; exec 3<$A/data/large; time=$(stat -c %y%z $A/data/large)
        works holdfast import /data --copy --dry-run; says 'would copy 976'
        works holdfast import /data --copy; says "of files still depend on $URL"
        works holdfast import /data $FROM --dry-run --exclude one; says '2 unchanged'
        mv source/dir/one aside; fails 1 holdfast import / --copy; says 'dir/one, imported as version'
        mv aside source/dir/one; works holdfast import / --copy; says "no file depends on $URL"
        rm -r source
        cmp expected/large - <&3; diff -r expected $A/data; [ "$time" = "$(stat -c %y%z $A/data/large)" ]
        [ $(cat $A/.trash/*/*-one) = one ]
        works holdfast status; says '"sources": []'; holdfast fsck --deep"#);
}
