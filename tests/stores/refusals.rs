//! Errors that cannot pass are reported at once, with their remedy.

use crate::contract::open;
use bytes::Bytes;
use holdfast_blocks::object::ObjectError;
use holdfast_tests::faulty_http::{Fault, FaultyHttp, Quirk};
use holdfast_tests::s3::S3Server;
use holdfast_tests::shared;
use holdfast_tests::stores::StoreConfig;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_error_that_cannot_pass_is_not_tried_again() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let config = StoreConfig::s3(&server).through(proxy.port);
    let store = open(&config.storage());
    let invalid = Fault::Says(400, "<Error><Code>InvalidArgument</Code></Error>");
    for fault in [301, 400, 402, 405, 411, 451, 501, 507].map(Fault::Status).into_iter().chain([invalid]) {
        proxy.inject("", "", fault.clone(), 5);
        let errors = [
            store.put("a", Bytes::from_static(b"x")).await.err(),
            store.get("a").await.err(),
            store.head("a").await.err(),
            store.delete("a").await.err(),
            store.list("").await.err(),
        ];
        assert!(errors.iter().all(|error| matches!(error, Some(ObjectError::Refused(_)))), "{fault:?}: {errors:#?}");
    }
    for fault in [Fault::Says(400, "<Code>RequestTimeout</Code>"), Fault::Says(409, "<Code>OperationAborted</Code>")] {
        proxy.inject("PUT", "", fault, 1);
        store.put("a", Bytes::from_static(b"x")).await.expect("this one passes");
    }
    let mut storage = config.storage();
    storage.url = format!("https://127.0.0.1:{}/bucket", server.port());
    assert!(matches!(open(&storage).get("a").await, Err(ObjectError::Refused(_))), "the port has no TLS");
}

#[test]
fn a_wrong_region_is_named_with_the_right_one() {
    let server = S3Server::start();
    let proxy = FaultyHttp::start(server.port(), false);
    let (config, meta) = (StoreConfig::s3(&server).through(proxy.port), shared::cluster().meta("region"));
    let wrong = "<Error><Code>AuthorizationHeaderMalformed</Code><Region>ap-south-1</Region></Error>";
    proxy.inject("PUT", "", Fault::Says(400, wrong), 1);
    config.format(&meta, &[]).refused(1, "--region ap-south-1");
    proxy.set_quirks(&[Quirk::OtherRegion]);
    config.format(&meta, &[]).refused(1, "--region eu-west-1");
    assert_eq!(proxy.seen().iter().filter(|seen| seen.method == "PUT").count(), 2);
    config.format(&meta, &["--region", "eu-west-1", "--block-size", "64K"]).ok("format");
}
