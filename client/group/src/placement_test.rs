//! The shares of members, and what many machines that read in step get from them.

use super::*;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

const BLOCK_BYTES: u32 = 4 << 20;

fn members(count: u64) -> Vec<pb::GroupMember> {
    let member = |id| pb::GroupMember { id, address: format!("m:{id}"), capacity_bytes: 1 << 30, ..Default::default() };
    (0..count).map(member).collect()
}

/// The owners of the blocks of a file that one client has written.
fn owners(members: &[pb::GroupMember], blocks: u32) -> Vec<Vec<usize>> {
    let name = |at: u32| BlockName { slice_id: (7 << 32) + u64::from(at / 16), index: at % 16, len: BLOCK_BYTES };
    let placement = Placement::new(members);
    (0..blocks).map(|at| placement.owners(name(at)).collect()).collect()
}

fn share(owners: &[Vec<usize>], member: usize) -> f64 {
    owners.iter().filter(|owners| owners[0] == member).count() as f64 / owners.len() as f64
}

#[test]
fn a_ninth_member_takes_a_ninth_and_nothing_else_moves() {
    let (before, after) = (owners(&members(8), 20_000), owners(&members(9), 20_000));
    assert!((0..9).all(|member| (share(&after, member) - 1.0 / 9.0).abs() < 0.01));
    assert!(before.iter().zip(&after).all(|(old, new)| old[0] == new[usize::from(new[0] == 8)]));
}

#[test]
fn shares_follow_capacities_also_with_equal_ids() {
    let mut members = members(3);
    (members[1].id, members[2].capacity_bytes) = (0, 2 << 30);
    let owners = owners(&members, 20_000);
    assert!([0.25, 0.25, 0.5].iter().enumerate().all(|(member, due)| (share(&owners, member) - due).abs() < 0.02));
}

#[test]
fn the_owners_are_those_of_earlier_releases() {
    assert_eq!(owners(&members(100), 3), [[45, 41], [55, 73], [72, 73]]);
    assert_eq!([owners(&members(0), 1), owners(&members(1), 1)], [vec![vec![]], vec![vec![0]]]);
}

/// Seconds until all machines have read a warm file. Each is a member, has a line of `rate` bytes a second in each
/// direction, and reads so many blocks ahead. A line carries one block at a time, in the order of the requests.
fn seconds_in_step(machines: usize, blocks: u32, ahead: usize, rate: f64) -> f64 {
    let (owners, took) = (owners(&members(machines as u64), blocks), (f64::from(BLOCK_BYTES) / rate * 1e6) as u64);
    let (mut sent_until, mut received_until) = (vec![0_u64; machines], vec![0_u64; machines]);
    let first = (0..ahead).flat_map(|block| (0..machines).map(move |reader| Reverse((0, block, reader))));
    let mut requests: BinaryHeap<Reverse<(u64, usize, usize)>> = first.collect();
    while let Some(Reverse((now, block, reader))) = requests.pop() {
        let Some(owners) = owners.get(block) else { continue };
        let sent = &mut sent_until[owners[0]];
        *sent = now.max(*sent) + took;
        // A program reads in order, so the window moves on when all blocks up to this one are there.
        received_until[reader] = (received_until[reader] + took).max(*sent);
        requests.push(Reverse((received_until[reader], block + ahead, reader)));
    }
    received_until.into_iter().max().unwrap_or_default() as f64 / 1e6
}

/// With `--nocapture`, prints the table of client/group/src/cache-groups.md.
#[test]
fn a_thousand_machines_in_step_get_many_times_what_one_line_carries() {
    let (blocks, rate) = (1024, 10e9 / 8.0);
    for machines in [16, 100, 1000] {
        let each = |ahead| f64::from(blocks) * f64::from(BLOCK_BYTES) / seconds_in_step(machines, blocks, ahead, rate);
        let [least, usual, large] = [8, 96, 1024].map(each);
        println!("{machines} machines, MB/s each: {:.0?}", [least, usual, large].map(|each| each / 1e6));
        assert!(large <= rate && usual * machines as f64 > 8.0 * rate);
    }
}
