//! Options of a store that have no effect are named by each command that takes them, and stop none.

use holdfast_tests::scene::{OpenBucket, Scene};

#[test]
fn an_option_without_an_effect_is_named_with_the_nearest_known_one() {
    let (server, mut scene) = (OpenBucket::start(), Scene::start("--option verify_put=true 2>said-by-format"));
    scene.use_store(&server.config);
    scene.mount("");
    assert!(scene.mounts[0].log_text().contains("verify_put has no effect"), "{}", scene.mounts[0].log_text());
    scene.sh("
        grep 'warning: the option verify_put has no effect.* is verify_puts' said-by-format
        mkdir $A/d; echo x >$A/d/f
        works holdfast export /d $FROM --option encrpytion=AES256 --option verify_puts=true
        says 'encrpytion has no effect'; says 'is encryption'; says 'verify_puts has no effect on an export'
        works holdfast import /in $FROM --option storage_class=STANDARD; says 'storage_class has no effect on an import'
        works holdfast config --region eu-west-1; says 'region has no effect on file'; says 'verify_put has'
        works holdfast config --option region= --option verify_put= --option requests_max=8 --compress lz4
        if says warning; then exit 1; fi");
}
