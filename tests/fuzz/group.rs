//! What readers send to the member of a cache group.

use bytes::Bytes;
use holdfast_blocks::group::{Request, Shown, Verb};
use holdfast_blocks::keys::BlockName;
use holdfast_group::wire::Head;
use holdfast_proto::limits::BLOCK_BYTES_MAX;
use holdfast_tests::fuzz::{Decoder, Law};
use rand::RngExt;
use rand::rngs::StdRng;

#[test]
fn requests_to_a_member() {
    let valid = |random: &mut StdRng| {
        let len = random.random_range(1..=BLOCK_BYTES_MAX);
        let rest = u64::from(random.random_range(0..len)) >> 16 << 16..len.into();
        let verbs = [Verb::Get, Verb::GetRange(rest.clone()), Verb::Has(rest), Verb::Warm, Verb::Forget];
        let (verb, body) = match verbs.into_iter().nth(random.random_range(0..6)) {
            Some(verb) => (verb, (0, 0)),
            None => (Verb::Put(Bytes::new().into()), (len, random.random())),
        };
        let name = BlockName { slice_id: random.random(), index: random.random(), len };
        let shown = random.random_bool(0.5).then(|| Shown { ino: random.random_range(1..99), chunk: random.random() });
        Head { volume: random.random(), request: Request { verb, name, shown }, body }.encode()
    };
    let read = |bytes: &[u8]| {
        let head = Head::decode(bytes).ok_or("no request")?;
        let too_long = BLOCK_BYTES_MAX + (BLOCK_BYTES_MAX >> 10);
        assert!(head.body.0 < too_long && !head.is_answer(too_long));
        Ok(head.encode())
    };
    Decoder { name: "group-request", law: Law::Normal, cases: 2000, valid: &valid, read: &read }.run();
}
