//! Exports and imports meet.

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
