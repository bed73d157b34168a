//! Makes the commands of remedies work in the caller's shell, and for the cluster that was examined.

use super::units;
use crate::cli::ClusterFlags;
use holdfast_daemon::status::findings::{Command, Finding, Kind, Remedy, quote};
use holdfast_meta::config::MetaConfig;
use holdfast_meta::url::MetaUrl;

/// The assignments that give another command the cluster and the certificate of this one's arguments.
fn assignments(flags: &ClusterFlags, config: &MetaConfig) -> Vec<String> {
    let mut words = Vec::new();
    // The name of a volume and a missing META may take their nodes from different variables.
    let is_default = |meta| MetaUrl::from_arg_or_env(meta).is_ok_and(|url| url.nodes == config.nodes);
    if !is_default(None) || !is_default(Some("")) {
        words.push(format!("HOLDFAST_META= HOLDFAST_CLUSTER={}", quote(&config.nodes.join(","))));
    }
    let tls = &flags.tls;
    for (name, path) in [("HOLDFAST_TLS_CA", &tls.ca), ("HOLDFAST_TLS_CERT", &tls.cert), ("HOLDFAST_TLS_KEY", &tls.key)]
    {
        if let Some(path) = path.as_ref().filter(|path| std::env::var_os(name).as_deref() != Some(path.as_os_str())) {
            words.push(format!("{name}={}", quote(&path.to_string_lossy())));
        }
    }
    words
}

pub fn adapt(findings: &mut [Finding], flags: &ClusterFlags, config: &MetaConfig) {
    let assignments = assignments(flags, config);
    let is_node = assignments.is_empty() && units::is_node();
    for Finding { kind, remedy, .. } in findings {
        for command in remedy.commands.iter_mut().filter(|command| is_node && matches!(command, Command::OnNode(_))) {
            *command = Command::Local(command.line());
        }
        if *kind == Kind::NodeNoMember && assignments.is_empty() && config.tls.is_some() && units::has_systemd() {
            // It also updates this machine's list of nodes.
            let renew = Command::Local("holdfast renew".to_owned());
            *remedy = Remedy::after("make sure that it is not about to join", renew);
        }
        if assignments.is_empty() {
            continue;
        }
        if *kind == Kind::OwnCertificate && !remedy.commands.is_empty() {
            // The command would renew the certificate of the installation instead.
            *remedy = "get a new one from the authority (docs/operate/access.md)".into();
        }
        for command in remedy.commands.iter_mut().filter(|command| matches!(command, Command::Admin(_))) {
            *command = Command::Local(format!("{} {}", assignments.join(" "), command.line()));
        }
    }
}
