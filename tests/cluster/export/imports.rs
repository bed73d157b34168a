//! Exports meet imports, and volumes that have moved.

use holdfast_tests::scene::{OpenBucket, Scene};

#[test]
fn an_export_is_imported_with_the_same_names_and_bytes_and_then_no_export_writes_there() {
    let (mut scene, server) = (Scene::start("--block-size 256K"), OpenBucket::start());
    scene.use_store(&server.config);
    scene.mount("");
    scene.sh(r#"mkdir -p $A/tree/'a b/c%20d' $A/tree/z; cd $A/tree
        head -c 700000 /dev/urandom >z/large; : >empty; for name in 'a b/c%20d/e#f?' 'ü+[x]'; do echo $name >"$name"; done
        cd -; holdfast export /tree --storage s3 --bucket $URL/out
        holdfast import /back --storage s3 --bucket $URL/out; diff -r $A/tree $A/back

        echo more >>$A/back/z/large
        for target in $URL $URL/out $URL/out/z ${URL/127.0.0.1/localhost}/out; do
            fails 2 holdfast export /back --storage s3 --bucket $target --delete; says overlaps
        done
        holdfast export /back --storage file --no-sync --bucket $PWD/again; diff -r $A/back again"#);
    let original = std::fs::metadata(server.dir.join("out/z/large")).expect("the source stays");
    assert_eq!(original.len(), 700_000);
}

#[test]
fn a_volume_that_has_moved_deletes_its_objects_or_names_them() {
    let mut scene = Scene::start("");
    scene.variables.push(("TO".to_owned(), "--storage file --no-sync --bucket out --delete".to_owned()));
    scene.mount("");
    // The object `old` gets the mark that version 0.3 writes.
    scene.sh(r#"echo 1 | tee $A/stays $A/goes $A/old; holdfast export / $TO
        mark=$(getfattr --only-values -n user.holdfast.export out/old)
        setfattr -n user.holdfast.export -v ${mark%.*} out/old; rm $A/goes $A/old"#);
    scene.mounts.clear();
    scene.sh(r#"holdfast backup; holdfast restore --as beside
        works holdfast export ${HOLDFAST_META%/*}/beside / $TO --dry-run; says 'kept "goes": another export'
        holdfast dump --output dump; holdfast destroy --confirm vol --keep-objects
        holdfast load dump --storage file --bucket $BUCKET --no-sync --yes
        fails 1 holdfast export / $TO; says 'skipped "old": it is not deleted'; says '1 unchanged, 1 object deleted'
        rm out/old; holdfast export / $TO; [ "$(ls out)" = stays ]"#);
}
