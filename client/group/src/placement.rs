//! Pure: which members own a block, by weighted rendezvous hashing. Each member gets a share by its capacity, and one
//! that comes or goes changes only the blocks that are its own. All releases must compute the same owners.

use holdfast_blocks::keys::BlockName;
use holdfast_proto::pb;
use std::collections::HashSet;

/// The finaliser of SplitMix64.
fn mix(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// The seed and the weight of each member.
#[derive(Debug, Default)]
pub struct Placement(Vec<(u64, f64)>);

impl Placement {
    /// Machines that were made from one image have one id. All but the first are told apart by their addresses.
    pub fn new(members: &[pb::GroupMember]) -> Placement {
        let mut ids = HashSet::new();
        let placed = members.iter().map(|member| {
            let more = if ids.insert(member.id) { "" } else { &member.address };
            let seed = more.bytes().fold(mix(member.id), |seed, byte| mix(seed ^ u64::from(byte)));
            (seed, member.capacity_bytes.max(1) as f64)
        });
        Placement(placed.collect())
    }

    /// The positions of its owner, and of the member that would be its owner otherwise.
    pub fn owners(&self, name: BlockName) -> impl Iterator<Item = usize> + use<> {
        let block = mix(mix(name.slice_id) ^ u64::from(name.index));
        let mut best = [None::<(f64, usize)>; 2];
        for (at, (seed, weight)) in self.0.iter().enumerate() {
            let draw = ((mix(block ^ seed) >> 12) as f64 + 0.5) / (1_u64 << 52) as f64;
            let score = Some((weight / -draw.ln(), at));
            if score > best[0] {
                best = [score, best[0]];
            } else if score > best[1] {
                best[1] = score;
            }
        }
        best.into_iter().flatten().map(|(_, at)| at)
    }
}

#[cfg(test)]
#[path = "placement_test.rs"]
mod tests;
