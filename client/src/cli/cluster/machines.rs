//! `holdfast machines`: joins what the cluster records of its members, sessions, grants and certificates.

use crate::cli::output::Output;
use crate::cli::trust::access::grant_as_json;
use crate::cli::{ClusterFlags, block_on};
use comfy_table::{ContentArrangement, Table, presets};
use holdfast_admin::{access, doctor, machines};
use holdfast_common::error::ClientError;
use holdfast_daemon::net::tls;
use holdfast_daemon::status::nodes::certificate_as_json;
use holdfast_daemon::text::printable::Printable;
use holdfast_meta::admin::{NodeView, certificates, cluster_overview, leader_of};
use holdfast_meta::config::MetaConfig;
use holdfast_proto::pb;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;

const EXAMPLES: &str = "\
A node is a voter, a learner, joining, returning, leaving or down. Other machines are connected, offline, invited (they
have not joined yet) or revoked. Machines that share a certificate have a line each. The cluster knows the version and
the last day of the certificate only while a machine is connected. Only administrators may ask.

Examples:
  holdfast machines
  holdfast machines --json | jq -r '.machines[] | select(.state == \"offline\") | .name'

Exit codes: 0 done, 1 failed, 2 wrong usage.";

const CONNECTED: &str = "connected";

#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Args {
    #[command(flatten)]
    cluster: ClusterFlags,
    #[command(flatten)]
    output: Output,
}

#[derive(Default)]
struct Machine {
    /// As in its certificate, such as client/laptop. Without TLS, the name is that of the host.
    identity: String,
    /// The address of a node, or the host name of a client. Empty: unknown.
    host: String,
    node: Option<u64>,
    state: String,
    /// Of its running programs.
    versions: BTreeSet<String>,
    /// Those in which it has a session.
    volumes: BTreeSet<String>,
    grants: Vec<pb::Grant>,
    certificates: Vec<pb::UsedCertificate>,
}

impl Machine {
    fn role_and_name(&self) -> (&str, &str) {
        self.identity.split_once('/').unwrap_or(("", self.identity.as_str()))
    }
}

/// # Errors
/// The caller is no administrator, or no leader answers.
pub fn run(args: &Args) -> Result<ExitCode, ClientError> {
    let (_, config) = args.cluster.load()?;
    let listed = block_on(access::list(&config))?;
    let all = block_on(gather(&config, &listed))?;
    let object = json!({ "enforced": listed.enforced, "machines": all.iter().map(as_json).collect::<Vec<_>>() });
    args.output.result(&object, &as_table(&all, listed.enforced));
    Ok(ExitCode::SUCCESS)
}

async fn gather(config: &MetaConfig, listed: &pb::ListAccessReply) -> Result<Vec<Machine>, ClientError> {
    let mut all = nodes(&cluster_overview(config).await);
    let volumes = doctor::volumes(config.clone(), false).await?;
    let clients = clients(&volumes, &mut all);
    all.extend(clients);
    let keys = certificates(config).await?;
    for identity in without_session(&all, listed, &keys) {
        let state = state_of(config, &identity, &keys).await?.to_owned();
        all.push(Machine { identity, state, ..Machine::default() });
    }
    for machine in all.iter_mut().filter(|machine| machine.node.is_none()) {
        let client = machine.identity.strip_prefix("client/");
        machine.grants = listed.grants.iter().filter(|grant| Some(grant.client.as_str()) == client).cloned().collect();
        machine.certificates = keys.used.iter().filter(|used| used.identity == machine.identity).cloned().collect();
    }
    all.sort_by_key(|machine| (machine.node.is_none(), machine.node, machine.identity.clone()));
    Ok(all)
}

fn nodes(views: &[NodeView]) -> Vec<Machine> {
    let members = leader_of(views).into_iter().flat_map(|leader| &leader.members);
    let node = |member: &pb::Member| {
        let host = member.addr.rsplit_once(':').map_or(member.addr.as_str(), |(host, _)| host);
        let mut machine = Machine {
            identity: format!("node/{}", host.trim_matches(['[', ']'])),
            host: member.addr.clone(),
            node: Some(member.id),
            state: "down".to_owned(),
            ..Machine::default()
        };
        let mut statuses = views.iter().filter_map(|view| view.status.as_ref().ok());
        let Some(status) = statuses.find(|status| status.id == member.id) else { return machine };
        machine.state.clone_from(&member.state);
        machine.versions.insert(status.version.clone());
        if status.certificate_ends > 0 {
            machine.certificates.push(pb::UsedCertificate {
                key_id: status.key_id.clone(),
                identity: machine.identity.clone(),
                ends: status.certificate_ends,
                ..Default::default()
            });
        }
        machine
    };
    members.map(node).collect()
}

/// The machines that have sessions. A session with the certificate of a node counts for that node.
fn clients(volumes: &[pb::VolumeStatusReply], nodes: &mut [Machine]) -> Vec<Machine> {
    let mut found: BTreeMap<(String, String), Machine> = BTreeMap::new();
    for volume in volumes {
        let name = volume.settings.as_ref().map(|settings| settings.name.clone()).unwrap_or_default();
        for session in volume.sessions.iter().filter(|session| !session.identity.starts_with("token/")) {
            let host = session.host.clone();
            let identity =
                if session.identity.is_empty() { format!("client/{host}") } else { session.identity.clone() };
            let machine = match nodes.iter_mut().find(|node| node.identity == identity) {
                Some(node) => node,
                None => found.entry((identity.clone(), host.clone())).or_insert_with(|| Machine {
                    identity,
                    host,
                    state: CONNECTED.to_owned(),
                    ..Machine::default()
                }),
            };
            machine.versions.insert(session.version.clone());
            machine.volumes.insert(name.clone());
        }
    }
    found.into_values().collect()
}

/// The identities that only a grant, an invitation or a certificate names.
fn without_session(
    known: &[Machine],
    listed: &pb::ListAccessReply,
    keys: &pb::ListCertificatesReply,
) -> BTreeSet<String> {
    let clients = listed.grants.iter().map(|grant| &grant.client).chain(&listed.invited_without_grant);
    let mut identities: BTreeSet<String> = clients.map(|name| format!("client/{name}")).collect();
    identities.extend(keys.used.iter().map(|used| used.identity.clone()));
    identities.extend(keys.revoked.iter().map(|revoked| revoked.identity.clone()));
    identities.remove("");
    for machine in known {
        identities.remove(&machine.identity);
    }
    identities
}

/// Of a machine without a session.
async fn state_of(
    config: &MetaConfig,
    identity: &str,
    keys: &pb::ListCertificatesReply,
) -> Result<&'static str, ClientError> {
    if keys.used.iter().any(|used| used.identity == identity) {
        return Ok(CONNECTED);
    }
    let record = machines::get(config, identity).await?;
    let is_valid = |key: &&pb::MachineKey| keys.revoked.iter().all(|revoked| revoked.key_id != key.key_id);
    let valid: Vec<_> = record.keys.iter().filter(is_valid).collect();
    if valid.is_empty() {
        let is_revoked = record.was_revoked || keys.revoked.iter().any(|revoked| revoked.identity == identity);
        return Ok(if is_revoked || !record.keys.is_empty() { "revoked" } else { "offline" });
    }
    // Joining ends the deadline of a key.
    Ok(if valid.iter().all(|key| key.expires != 0) { "invited" } else { "offline" })
}

fn as_json(machine: &Machine) -> Value {
    let (role, name) = machine.role_and_name();
    json!({
        "name": name,
        "role": role,
        "node": machine.node,
        "host": Some(&machine.host).filter(|host| !host.is_empty()),
        "state": machine.state,
        "versions": machine.versions,
        "volumes": machine.volumes,
        "grants": machine.grants.iter().map(grant_as_json).collect::<Vec<_>>(),
        "certificates": machine.certificates.iter().map(certificate_as_json).collect::<Vec<_>>(),
    })
}

fn rights(machine: &Machine, is_enforced: bool) -> String {
    match machine.role_and_name().0 {
        _ if machine.state == "revoked" => "nothing".to_owned(),
        "monitor" => "read metrics".to_owned(),
        "client" if is_enforced && machine.grants.is_empty() => "nothing".to_owned(),
        "client" if is_enforced => machine.grants.iter().map(access::in_words).collect::<Vec<_>>().join("; "),
        _ => "everything".to_owned(),
    }
}

fn as_table(all: &[Machine], is_enforced: bool) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_content_arrangement(ContentArrangement::Disabled);
    table.set_header(["NAME", "ROLE", "HOST", "STATE", "VERSION", "CERTIFICATE UNTIL", "MAY"]);
    for machine in all {
        let (role, name) = machine.role_and_name();
        let versions = machine.versions.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
        let until = machine.certificates.iter().map(|used| used.ends).min().map(tls::day).unwrap_or_default();
        let may = rights(machine, is_enforced);
        let cells: [&str; 7] = [name, role, &machine.host, &machine.state, &versions, &until, &may];
        // Clients choose their hosts and versions, and a terminal obeys control characters.
        table.add_row(
            cells.map(|cell| if cell.is_empty() { "-".to_owned() } else { Printable::message(cell).to_string() }),
        );
    }
    table.trim_fmt()
}
