//! A changed mode or owner reaches the objects in a bucket, although their bytes are the same.

use holdfast_tests::ports;
use holdfast_tests::scene::Scene;

/// The store is the gateway of a second volume, because that keeps the metadata of folder markers too.
#[test]
fn a_changed_mode_or_owner_is_exported_to_a_bucket() {
    let mut scene = Scene::start("");
    scene.variables.push(("STORE".to_owned(), format!("127.0.0.1:{}", ports::free_port())));
    scene.mount("");
    scene.sh(r#"export HOLDFAST_GATEWAY_ACCESS_KEY=team HOLDFAST_GATEWAY_SECRET_KEY=a-long-secret
        export AWS_ACCESS_KEY_ID=team AWS_SECRET_ACCESS_KEY=a-long-secret
        store=${HOLDFAST_META%/*}/store; holdfast format $store --no-sync --bucket ./objects
        holdfast gateway $store $STORE &>gateway.log & gateway=$!; trap 'kill $gateway' EXIT
        curl -sf --noproxy '*' --retry 30 --retry-delay 1 --retry-all-errors http://$STORE/.s3/health/ready
        bucket="--storage s3 --bucket http://$STORE/store/out"
        written() { holdfast export /tree $bucket --json "$@" | jq -r 'select(.event == "write").path' | sort | xargs; }

        umask 022; mkdir -p $A/tree/{dir,empty,filled}; head -c 9M /dev/urandom >$A/tree/large
        echo secret | tee $A/tree/{mode,owner,group,same,dir/below}; written
        echo new >$A/tree/filled/file; written
        (cd $A/tree; chmod 600 mode large; chown 1001 owner; chgrp 1002 group; chmod 700 dir empty; chown 1001 filled)
        changed='dir/below empty/ filled/ group large mode owner'
        [ "$(written --dry-run)" = "$changed" ]; [ "$(written)" = "$changed" ]; [ -z "$(written)" ]

        holdfast import /back $bucket --metadata
        rights() { (cd $A/$1; stat -c '%n %a %u %g' mode owner group same large empty filled); }
        diff <(rights tree) <(rights back); [ "$(stat -c %a $A/back/dir/below)" = 600 ]"#);
}
