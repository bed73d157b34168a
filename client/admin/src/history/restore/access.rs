//! Pure: the grants that come back with a volume. They give nobody more than before, and change nothing for the other
//! volumes of the cluster.

use holdfast_proto::pb;

/// The cluster that gets the volume.
#[derive(Clone, Debug, Default)]
pub struct Target {
    pub enforced: bool,
    pub grants: Vec<pb::Grant>,
    pub has_volumes: bool,
    pub has_tls: bool,
}

#[derive(Debug, Default)]
pub struct Plan {
    pub added: pb::VolumeAccess,
    /// Keys that the old cluster has refused.
    pub revoked: Vec<pb::Revocation>,
    pub revoked_names: Vec<pb::Machine>,
    /// For the operator.
    pub notes: Vec<String>,
}

/// The grant that counts for a client in a volume.
fn grant_of<'a>(grants: &'a [pb::Grant], client: &str, volume: &str) -> Option<&'a pb::Grant> {
    [volume, ""]
        .into_iter()
        .find_map(|volume| grants.iter().find(|grant| grant.client == client && grant.volume == volume))
}

impl Plan {
    fn note<'a>(&mut self, text: &str, grants: impl IntoIterator<Item = &'a pb::Grant>) {
        let mut clients: Vec<&str> = grants.into_iter().map(|grant| &*grant.client).collect();
        clients.dedup();
        self.notes.extend((!clients.is_empty()).then(|| format!("{text}: {}", clients.join(", "))));
    }
}

impl Target {
    /// For a volume of another cluster, which was called `old`. Err: why access would be wider than it was.
    pub fn plan(&self, saved: &pb::VolumeAccess, old: &str, new: &str) -> Result<Plan, &'static str> {
        let enforced = saved.enforced && !self.enforced;
        if enforced && !self.has_tls {
            return Err("this cluster has no TLS: set up certificates");
        }
        if enforced && self.has_volumes {
            return Err("this cluster enforces none, and has other volumes: run `holdfast access enforce` first");
        }
        // A cluster without volumes takes the place of the lost one.
        let is_new = !self.has_volumes;
        let (mut plan, mut grants, mut narrowed) = (Plan::default(), Vec::new(), Vec::new());
        for grant in &saved.grants {
            let here = pb::Grant { volume: new.to_owned(), admin: false, ..grant.clone() };
            if grant.volume == old {
                grants.push(here);
            } else if is_new && grant.volume.is_empty() && grant_of(&self.grants, &grant.client, "").is_none() {
                grants.push(grant.clone());
            } else if !self.grants.contains(grant) {
                grants.extend((grant_of(&saved.grants, &grant.client, old) == Some(grant)).then_some(here));
                narrowed.push(grant);
            }
        }
        let is_own = |grant: &&pb::Grant| match grant.volume.is_empty() {
            true => grant_of(&saved.grants, &grant.client, old).is_none(),
            false => grant.volume == new && !grants.contains(grant),
        };
        plan.note("grants that this cluster had before count for the volume", self.grants.iter().filter(is_own));
        plan.note("grants for all volumes or to administer come back for this volume only", narrowed);
        plan.note("these clients are administrators again", grants.iter().filter(|grant| grant.admin));
        plan.note("these clients have their grants again", grants.iter().filter(|grant| !grant.admin));
        plan.notes.extend(enforced.then(|| "grants are enforced again: see `holdfast access list`".to_owned()));
        let locks_out =
            "this cluster enforces grants, and the old one did not: run `holdfast access grant` for each client";
        plan.notes.extend((self.enforced && !saved.enforced).then(|| locks_out.to_owned()));
        Ok(Plan { added: pb::VolumeAccess { enforced, grants }, ..plan })
    }

    /// For a volume of this cluster, whose grants are still there. Under another name, it gets only those that limit a
    /// client's grant for all volumes.
    pub(crate) fn plan_at_home(&self, old: &str, new: &str) -> Plan {
        let own = self.grants.iter().filter(|grant| grant.volume == old && old != new);
        let (limits, others): (Vec<_>, Vec<_>) =
            own.partition(|grant| grant_of(&self.grants, &grant.client, "").is_some());
        let mut plan = Plan::default();
        plan.note(&format!("grants for \"{old}\" do not count for \"{new}\""), others);
        plan.added.grants =
            limits.into_iter().map(|grant| pb::Grant { volume: new.to_owned(), ..grant.clone() }).collect();
        plan
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All ways in which one client has no grant, a read-only one or a full one: for "v", and for all volumes.
    fn all_grants() -> Vec<Vec<pb::Grant>> {
        let grant = |volume: &str, rights| {
            (rights > 0).then(|| pb::Grant {
                client: "c".into(),
                volume: volume.into(),
                read_only: rights == 1,
                ..Default::default()
            })
        };
        (0..9).map(|number| grant("", number / 3).into_iter().chain(grant("v", number % 3)).collect()).collect()
    }

    /// 0: none, 1: reading, 2: writing. An earlier grant wins, as the cluster's own do.
    fn rights(enforced: bool, grants: &[pb::Grant], volume: &str) -> u8 {
        if enforced { grant_of(grants, "c", volume).map_or(0, |grant| 2 - u8::from(grant.read_only)) } else { 2 }
    }

    #[test]
    fn rights_are_as_they_were_or_the_operator_is_told_and_other_volumes_keep_theirs() {
        for (grants, own) in
            all_grants().into_iter().flat_map(|saved| all_grants().into_iter().map(move |own| (saved.clone(), own)))
        {
            let saved = pb::VolumeAccess { enforced: true, grants };
            for (enforced, has_volumes) in [(false, false), (true, false), (true, true)] {
                let target = Target { enforced, grants: own.clone(), has_volumes, has_tls: true };
                let Plan { added, notes, .. } = target.plan(&saved, "v", "v").expect("fits");
                let after = |volume| rights(enforced || added.enforced, &[&own[..], &added.grants].concat(), volume);
                let is_told = !own.is_empty() && notes.iter().any(|note| note.contains("had before"));
                assert!(after("v") == rights(true, &saved.grants, "v") || is_told, "{saved:?} into {target:?}");
                assert!(!has_volumes || after("other") == rights(true, &own, "other"), "{saved:?} into {target:?}");
            }
        }
    }

    #[test]
    fn a_second_volume_gives_no_more_than_the_first() {
        for grants in all_grants() {
            let target = Target { enforced: true, grants, ..Target::default() };
            let added = target.plan_at_home("v", "old").added.grants;
            assert!(rights(true, &[&target.grants[..], &added].concat(), "old") <= rights(true, &target.grants, "v"));
        }
    }

    #[test]
    fn a_cluster_that_cannot_enforce_grants_is_refused() {
        let saved = pb::VolumeAccess { enforced: true, ..Default::default() };
        for (has_volumes, has_tls) in [(true, true), (false, false)] {
            let target = Target { has_volumes, has_tls, ..Target::default() };
            assert!(
                target.plan(&saved, "v", "v").is_err() && target.plan(&pb::VolumeAccess::default(), "v", "v").is_ok()
            );
        }
    }
}
