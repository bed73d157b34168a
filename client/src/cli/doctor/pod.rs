//! Fits findings to a pod of the Helm chart, where no systemd runs, and where Secrets hold the keys.

use holdfast_daemon::status::findings::{Command, Finding, Kind};

/// The chart sets it in its pods. Other pods may belong to a cluster that runs on machines.
const NAMESPACE: &str = "HOLDFAST_CHART_NAMESPACE";
/// The chart sets it if it runs the metadata nodes too.
const HAS_NODES: &str = "HOLDFAST_CHART_HAS_NODES";

pub fn adapt(findings: &mut Vec<Finding>) {
    let Ok(namespace) = std::env::var(NAMESPACE) else { return };
    // Only the driver's pods mount, and a key in a Secret does not end with a pod.
    findings.retain(|finding| !matches!(finding.kind, Kind::NoFuse | Kind::OneBackupKey));
    let has_nodes = std::env::var_os(HAS_NODES).is_some();
    for finding in findings {
        if let Some(remedy) = remedy(finding, &namespace, has_nodes) {
            finding.remedy = format!("{remedy} (docs/use/kubernetes.md)").into();
        }
    }
}

fn remedy(finding: &Finding, namespace: &str, has_nodes: bool) -> Option<String> {
    let see = |app: &str| format!("see `kubectl -n {namespace} describe pod -l app=holdfast-{app}`");
    let commands = &finding.remedy.commands;
    let renew = format!("{}, or renew it by hand", see("renew"));
    Some(match finding.kind {
        Kind::NodeDown if has_nodes => see("metad"),
        Kind::NodeCertificate if has_nodes => renew,
        Kind::NoUpkeep | Kind::BackupStopped if commands.iter().any(|it| matches!(it, Command::OnNode(_))) => {
            format!("set upkeep.enabled=true in the chart, and {}", see("upkeep"))
        }
        Kind::NoProxy => format!("set proxy.enabled=true in the chart, and {}", see("proxy")),
        Kind::OwnCertificate => format!("check the Secret of this pod; if it expires, {renew}"),
        _ => return None,
    })
}
