//! `holdfast cert list` and `holdfast cert revoke`: the certificates that a cluster sees, and those that it refuses.

use crate::cli::flags::split;
use crate::cli::output::Output;
use crate::cli::terminal::confirmed;
use crate::cli::tls::TlsFlags;
use crate::cli::{ClusterFlags, block_on, print_json, print_line};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::{authority, machines};
use holdfast_common::error::ClientError;
use holdfast_daemon::credentials::certificate::{Identity, is_key_id, key_id};
use holdfast_daemon::net::tls;
use holdfast_daemon::status::nodes::{certificate_as_json, users};
use holdfast_meta::admin::{certificates, revoke_key};
use holdfast_proto::pb;
use serde_json::json;
use std::collections::BTreeSet;

#[derive(Debug, clap::Args)]
pub struct ListArgs {
    #[command(flatten)]
    cluster: ClusterFlags,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
#[command(override_usage = "holdfast cert revoke [OPTIONS] [META] <CERTIFICATE>")]
pub struct RevokeArgs {
    /// META [default: $HOLDFAST_META], and a PEM file or a key id of `holdfast cert list`
    #[arg(value_name = "META> <CERTIFICATE", num_args = 1..=2, required = true)]
    words: Vec<String>,
    /// Accept the certificate again
    #[arg(long)]
    undo: bool,
    /// With --undo: succeed also if it is not revoked, as after an earlier run
    #[arg(long, requires = "undo")]
    if_exists: bool,
    /// Do not ask for confirmation if several machines use it
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    tls: TlsFlags,
    #[command(flatten)]
    output: Output,
}

pub fn list(args: &ListArgs) -> Result<(), ClientError> {
    let pb::ListCertificatesReply { used, revoked } = block_on(certificates(&args.cluster.load()?.1))?;
    if args.json {
        let revoked: Vec<_> =
            revoked.iter().map(|one| json!({ "key_id": one.key_id, "identity": one.identity })).collect();
        print_json(&json!({ "used": used.iter().map(certificate_as_json).collect::<Vec<_>>(), "revoked": revoked }));
        return Ok(());
    }
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["KEY ID", "OWNER", "UNTIL", "USED AT"]);
    table.add_rows(used.iter().map(|one| [one.key_id.clone(), one.identity.clone(), tls::day(one.ends), users(one)]));
    table.add_rows(revoked.into_iter().map(|one| [one.key_id, one.identity, "revoked".to_owned()]));
    print_line(&table.trim_fmt());
    Ok(())
}

fn revocation_of(word: &str) -> Result<pb::Revocation, ClientError> {
    if is_key_id(word) {
        return Ok(pb::Revocation { key_id: word.to_owned(), identity: String::new() });
    }
    let certificate = authority::read(word.as_ref())?;
    let owner =
        Identity::of(&certificate).map_err(|why| ClientError::Usage(format!("the certificate {word} {why}")))?;
    Ok(pb::Revocation { key_id: key_id(&certificate).unwrap_or_default(), identity: owner.to_string() })
}

pub fn revoke(args: &RevokeArgs) -> Result<(), ClientError> {
    let (meta, word) = split(&args.words);
    let (mut revocation, (_, config)) = (revocation_of(word)?, ClusterFlags { meta, tls: args.tls.clone() }.load()?);
    let pb::ListCertificatesReply { mut used, revoked } = block_on(certificates(&config))?;
    let known = revoked.iter().find(|known| known.key_id == revocation.key_id);
    known.filter(|_| revocation.identity.is_empty()).inspect(|known| revocation.identity.clone_from(&known.identity));
    let is_name_revoked = args.undo && block_on(machines::is_excluded(&config, &revocation))?;
    if args.undo && known.is_none() && !is_name_revoked {
        if args.if_exists {
            args.output.change(false, json!({ "key_id": revocation.key_id }), &format!("{word} is not revoked"));
            return Ok(());
        }
        return Err(ClientError::Failed(format!("{word} is not revoked: see `holdfast cert list`")));
    }
    used.retain(|used| used.key_id == revocation.key_id);
    used.first().inspect(|used| revocation.identity.clone_from(&used.identity));
    let machines = used.iter().map(users).collect::<Vec<_>>().join(", ");
    let is_shared = used.iter().flat_map(|used| &used.addresses).collect::<BTreeSet<_>>().len() > 1;
    if is_shared && !args.undo && !args.yes && !confirmed(&format!("{machines} use it: shut them all out?"))? {
        return Err(ClientError::Failed("nothing was changed".to_owned()));
    }
    block_on(revoke_key(&config, revocation.clone(), args.undo))?;
    if is_name_revoked {
        let accept = machines::op(pb::MachineChange::Invite, &revocation.identity, &revocation.key_id);
        block_on(machines::change(&config, accept))?;
    }
    let text = match (args.undo, used.is_empty()) {
        (true, _) => format!("{word}: accepted again"),
        (false, true) => format!("{word}: revoked; no client of the leader was using it"),
        (false, false) => format!("{word}: revoked; it was in use at {machines}"),
    };
    args.output.change(args.undo || known.is_none(), json!({ "key_id": revocation.key_id }), &text);
    Ok(())
}
