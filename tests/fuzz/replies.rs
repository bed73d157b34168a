//! The replies of stores to batches of deletions, with the errors in them.

use holdfast_blocks::object::batch;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::RngExt;
use rand::rngs::StdRng;

#[test]
fn replies_to_batches() {
    let valid = |random: &mut StdRng| {
        let status = random.random_range(400..600);
        let words = "é ".repeat(random.random_range(0..500));
        let head = format!("--b\r\nContent-ID: 3\r\n\r\nHTTP/1.1 {status} No\r\nRetry-After: 1\r\n\r\n");
        let error = format!("<Error><Key>a&amp;b</Key><Code>SlowDown</Code><Message>{words}</Message></Error>");
        format!("{head}<DeleteResult>{error}</DeleteResult>").into_bytes()
    };
    let read = |bytes: &[u8]| {
        let text = String::from_utf8_lossy(bytes);
        for left in batch::of_s3(&text).into_iter().chain(batch::of_azure(&text)) {
            assert!(!left.items.is_empty() && !left.error.to_string().contains('\n'));
        }
        Ok(bytes.to_vec())
    };
    Decoder { name: "batch-reply", law: Law::Normal, cases: 1000, valid: &valid, read: &read }.run();
}
