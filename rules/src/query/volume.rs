//! Volume: settings, usage and sessions of one volume, by name. The settings include the object store's credentials,
//! which a mount needs. So a caller without access to the volume gets EACCES, and others only the keys of their role.

use super::{View, background, losses};
use crate::apply::context::Ruling;
use crate::apply::sessions::{access, key_role};
use crate::apply::tokens;
use crate::apply::tree::trash;
use crate::store::{backup_record, custody_record, read, replica_record, source_record, token_record, upkeep_record};
use holdfast_proto::limits::SOURCES_MAX;
use holdfast_proto::pb::{self, KeyRole};
use holdfast_proto::{FsErrno, ROOT_INO, role_keys};

/// Replaces texts that may name a host or a file.
const HIDDEN: &str = "(shown only with a grant for the whole volume)";
/// The options of the storage that a token's client needs.
const TOKEN_OPTIONS: [&str; 3] = ["compress", "upload_limit", "download_limit"];

pub fn answer(view: &View<'_>, identity: &str, query: &pb::VolumeQuery) -> Ruling<pb::VolumeStatusReply> {
    let Some(granted) = access::of(view.kv, identity, &query.name)? else {
        return Err(access::refusal(view.kv, identity, &query.name)?.into());
    };
    let volume = read::volume_named(view.kv, &query.name)?.ok_or(FsErrno::NoEnt)?;
    let usage = read::usage(view.kv, volume)?;
    let sessions = match query.without_sessions {
        true => Vec::new(),
        false => background::sessions_of(view.kv, volume)?,
    };
    let role = key_role::of(view.kv, identity, granted)?;
    let settings = settings_for(view, volume, role)?;
    let replicas = replicas_for(view, &settings, role)?;
    let sources = source_record::sources(view.kv, volume, SOURCES_MAX)?;
    let mut sources_without_credentials = Vec::new();
    for source in sources.iter().filter(|source| source.needs_credentials) {
        if source_record::secrets(view.kv, volume, source.id)?.is_none() {
            sources_without_credentials.push(source.id);
        }
    }
    let mut status = pb::VolumeStatusReply {
        sources,
        sources_without_credentials,
        settings: Some(settings),
        used_bytes: usage.used_bytes,
        used_inodes: usage.used_inodes,
        orphans: usage.orphans,
        deleted_slices: usage.deleted_slices,
        inline_bytes: usage.inline_bytes,
        sessions: sessions.into_iter().map(|session| session.info).collect(),
        backed_up: backup_record::backed_up(view.kv, volume)?,
        recovery: backup_record::recovery(view.kv, volume)?,
        replicas,
        unsaved: Vec::new(),
        fenced: Vec::new(),
        upkeep: upkeep_record::status(view.kv, volume)?,
        custody: custody_record::status(view.kv, volume)?,
        trash_since: trash::since(view.kv, volume)?.unwrap_or(0),
        waiting_jobs: None,
        cache_groups: Vec::new(),
        live_tokens: if query.without_sessions { 0 } else { token_record::counts(view.kv, volume)?.live },
        token: None,
        losses: match (query.without_sessions, granted.root) {
            (true, _) => None,
            (false, ROOT_INO) => losses::with_paths(view.kv, volume)?,
            (false, _) => losses::reported_by(view.kv, volume, identity)?,
        },
    };
    if granted.root != ROOT_INO {
        hide_others(&mut status, identity);
    }
    Ok(status)
}

/// Only the named settings, so that a new one does not reach tokens unnoticed.
pub(crate) fn for_token(view: &View<'_>, token: pb::Token, query: &pb::VolumeQuery) -> Ruling<pb::VolumeStatusReply> {
    if read::volume_named(view.kv, &query.name)? != Some(token.volume) {
        return Err(FsErrno::Access.into());
    }
    let all = read::settings(view.kv, token.volume)?;
    if !tokens::can_open(&all) {
        return Err(FsErrno::OpNotSupp.into());
    }
    let mut options = all.storage.unwrap_or_default().options;
    options.retain(|name, _| TOKEN_OPTIONS.contains(&name.as_str()));
    let settings = pb::VolumeSettings {
        id: all.id,
        name: all.name,
        // It names the cache on disk, and keeps a running mount from being handed over to another token.
        uuid: u128::from_str_radix(&token.id, 16).unwrap_or_default().to_be_bytes().to_vec().into(),
        storage: Some(pb::Storage { kind: "proxy".to_owned(), options, ..Default::default() }),
        block_size: all.block_size,
        trash_days: all.trash_days,
        inline_max: all.inline_max,
        keep_changes_s: all.keep_changes_s,
        ..Default::default()
    };
    Ok(pb::VolumeStatusReply { settings: Some(settings), token: Some(token.into()), ..Default::default() })
}

/// Removes the hosts, mount points, paths and removals of others, for a caller that is limited to a directory.
fn hide_others(status: &mut pb::VolumeStatusReply, identity: &str) {
    // The numbers stay: gateways and exports remove the temporary files of sessions that are not listed.
    for info in status.sessions.iter_mut().filter(|info| info.identity != identity) {
        *info = pb::SessionInfo { session: info.session, volume: info.volume, ..Default::default() };
    }
    status.trash_since = 0;
    status.live_tokens = 0;
    status.settings.iter_mut().for_each(|settings| settings.snapshot_schedules.clear());
    if let Some(custody) = &mut status.custody {
        custody.evicted_entries = 0;
        custody.evicted = 0;
    }
    let Some(upkeep) = &mut status.upkeep else { return };
    upkeep.machines.clear();
    upkeep.usage = None;
    upkeep.schedules.clear();
    let problems = upkeep.checks.iter_mut().flat_map(|check| [&mut check.error, &mut check.finding]);
    let faults = upkeep.probe.iter_mut().flat_map(|probe| &mut probe.faults).map(|fault| &mut fault.error);
    for text in problems.chain(faults).chain([&mut upkeep.runner]).filter(|text| !text.is_empty()) {
        HIDDEN.clone_into(text);
    }
}

/// The settings, with only the credentials that this role may have.
fn settings_for(view: &View<'_>, volume: u32, role: KeyRole) -> Ruling<pb::VolumeSettings> {
    let mut settings = read::settings(view.kv, volume)?;
    if let Some((owner, keys)) = role_keys::keys_for(&settings, role) {
        settings.storage = settings.storage.as_ref().map(|full| role_keys::with_keys(full, owner, keys));
    }
    if role != KeyRole::Full {
        role_keys::forget(&mut settings);
    }
    if let Some(roles) = &mut settings.role_keys {
        roles.reader.iter_mut().chain(&mut roles.writer).for_each(view.unseal);
    }
    settings.storage.iter_mut().chain(settings.derived_key.as_deref_mut()).for_each(view.unseal);
    Ok(settings)
}

/// Only administrators get the credentials that can write to a replica. Others get those for readers, or none.
fn replicas_for(view: &View<'_>, settings: &pb::VolumeSettings, role: KeyRole) -> Ruling<Vec<pb::Replica>> {
    let mut all = replica_record::all(view.kv, settings.id)?;
    for replica in &mut all {
        let storage = replica.storage.get_or_insert_default();
        if role != KeyRole::Full
            && let Some(readers) = replica.readers.take()
        {
            storage.secrets = readers.secrets;
            storage.sealed = readers.sealed;
            storage.set_role(KeyRole::Reader);
        } else if role != KeyRole::Full {
            *storage = role_keys::with_keys(storage, KeyRole::Reader, &pb::Storage::default());
        }
        (view.unseal)(storage);
    }
    Ok(all)
}
