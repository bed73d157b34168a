//! Parses META, which says where a volume is: `holdfast://host1:port,host2:port,host3:port/volume`.

use holdfast_common::error::ClientError;
use holdfast_proto::limits::volume_name_ok;
use std::fmt;
use std::str::FromStr;

/// The default META.
pub const META_ENV: &str = "HOLDFAST_META";
/// The nodes: `host:port,host:port,...`. If it is set, META may be just a volume's name.
pub const CLUSTER_ENV: &str = "HOLDFAST_CLUSTER";
const PORT_DEFAULT: u16 = 9460;
const SCHEME: &str = "holdfast://";
const EXAMPLE: &str = "holdfast://10.0.0.1:9460,10.0.0.2:9460,10.0.0.3:9460/my-volume";

/// A parsed META.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaUrl {
    /// `host:port` of each metadata node in the URL, in order, without duplicates.
    pub nodes: Vec<String>,
    volume: Option<String>,
}

impl MetaUrl {
    /// Parses the argument of the command line, or HOLDFAST_META without one. The name of a volume gets the nodes of
    /// HOLDFAST_CLUSTER, or else those of HOLDFAST_META.
    ///
    /// # Errors
    /// Usage, with what to do.
    pub fn from_arg_or_env(arg: Option<&str>) -> Result<MetaUrl, ClientError> {
        let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
        let of_meta = || Some(variable(META_ENV)?.parse::<MetaUrl>().ok()?.nodes.join(","));
        let cluster = variable(CLUSTER_ENV).or_else(of_meta);
        let parse = |meta: &str| MetaUrl::parse_with(meta, cluster.as_deref());
        match (arg, variable(META_ENV), &cluster) {
            (Some(arg), ..) => parse(arg),
            (None, Some(meta), _) => parse(&meta).map_err(|error| usage(format!("{META_ENV}: {error}"))),
            (None, None, Some(_)) => parse(""),
            _ => Err(usage(format!("META is missing: give it as an argument or set {META_ENV}, e.g. {EXAMPLE}"))),
        }
    }

    /// As `from_arg_or_env`, for a client that asks no cluster. So the name of a volume is enough.
    ///
    /// # Errors
    /// Usage, with what to do.
    pub fn without_cluster(arg: Option<&str>) -> Result<MetaUrl, ClientError> {
        let meta = arg.map(str::to_owned).or_else(|| std::env::var(META_ENV).ok());
        let volume = match meta.filter(|meta| volume_name_ok(meta)) {
            Some(name) => name,
            None => MetaUrl::from_arg_or_env(arg)?.volume()?.to_owned(),
        };
        Ok(MetaUrl { nodes: Vec::new(), volume: Some(volume) })
    }

    /// Parses a full META. If the nodes are known, it may be a volume's name, or "" for the cluster alone.
    fn parse_with(meta: &str, cluster: Option<&str>) -> Result<MetaUrl, ClientError> {
        match cluster {
            Some(cluster) if meta.is_empty() || volume_name_ok(meta) => {
                let whole = format!("{SCHEME}{cluster}/{meta}");
                whole.parse().map_err(|error| usage(format!("{CLUSTER_ENV}: {error}")))
            }
            _ => meta.parse(),
        }
    }

    /// META of a volume in the same cluster.
    pub fn with_volume(&self, volume: &str) -> String {
        format!("{SCHEME}{}/{volume}", self.nodes.join(","))
    }

    /// The volume's name.
    ///
    /// # Errors
    /// Usage, if META names only the cluster.
    pub fn volume(&self) -> Result<&str, ClientError> {
        self.volume.as_deref().ok_or_else(|| usage(format!("META names no volume: write {self}/VOLUME")))
    }
}

impl FromStr for MetaUrl {
    type Err = ClientError;

    fn from_str(text: &str) -> Result<MetaUrl, ClientError> {
        if text.contains(crate::token::PREFIX) {
            return Err(usage("META is a token: write it into a file, and name that with --token-file".to_owned()));
        }
        MetaUrl::read(text).map_err(|error| usage(holdfast_daemon::credentials::secret::hide(text, &error.to_string())))
    }
}

impl MetaUrl {
    fn read(text: &str) -> Result<MetaUrl, ClientError> {
        let Some(rest) = text.strip_prefix(SCHEME) else {
            let or = if volume_name_ok(text) { format!(", or set {CLUSTER_ENV}") } else { String::new() };
            return Err(usage(format!("META \"{text}\" does not begin with {SCHEME}: write it as {EXAMPLE}{or}")));
        };
        let (hosts, volume) = match rest.split_once('/') {
            Some((hosts, volume)) => (hosts, volume.trim_end_matches('/')),
            None => (rest, ""),
        };
        let mut nodes: Vec<String> = Vec::new();
        for node in hosts.split(',').map(with_port) {
            check_node(&node, text)?;
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        if !volume.is_empty() && !volume_name_ok(volume) {
            return Err(usage(format!(
                "volume name \"{volume}\" is not valid: 1 to 63 of a-z, 0-9 and '-', starting with a letter"
            )));
        }
        Ok(MetaUrl { nodes, volume: (!volume.is_empty()).then(|| volume.to_owned()) })
    }
}

impl fmt::Display for MetaUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(volume) = self.volume.as_ref().filter(|_| self.nodes.is_empty()) {
            return f.write_str(volume);
        }
        write!(f, "{SCHEME}{}", self.nodes.join(","))?;
        match &self.volume {
            Some(volume) => write!(f, "/{volume}"),
            None => Ok(()),
        }
    }
}

/// Adds the default port to a host that has none. A number alone is no host.
pub fn with_port(node: &str) -> String {
    let is_name = !node.contains(':') && !node.bytes().all(|byte| byte.is_ascii_digit());
    if is_name || node.ends_with(']') { format!("{node}:{PORT_DEFAULT}") } else { node.to_owned() }
}

/// `host:port` or `[v6]:port`, port 1 to 65535.
fn check_node(node: &str, whole: &str) -> Result<(), ClientError> {
    let bad = |what: &str| Err(usage(format!("META \"{whole}\": {what}; write it as {EXAMPLE}")));
    if node.is_empty() {
        return bad("an empty host:port");
    }
    if node.contains('@') {
        return bad("credentials do not belong there");
    }
    let Some((host, port)) = node.rsplit_once(':') else {
        return bad(&format!("node \"{node}\" has no host"));
    };
    let bracketed = host.starts_with('[') && host.ends_with(']');
    let plain = !host.is_empty() && host.bytes().all(|b| b.is_ascii_alphanumeric() || b".-_".contains(&b));
    let v6 = bracketed && host.len() > 2 && host[1..host.len() - 1].bytes().all(|b| b.is_ascii_hexdigit() || b == b':');
    if !plain && !v6 {
        return bad(&format!("\"{host}\" is no host name or address (write IPv6 in brackets: [::1]:9460)"));
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(()),
        _ => bad(&format!("\"{port}\" is no port (1 to 65535)")),
    }
}

fn usage(message: String) -> ClientError {
    ClientError::Usage(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(text: &str) -> String {
        text.parse::<MetaUrl>().expect_err(text).to_string()
    }

    #[test]
    fn where_the_nodes_are_known_a_name_is_enough() {
        let nodes = Some("a:1,b:2");
        assert_eq!(MetaUrl::parse_with("photos", nodes), "holdfast://a:1,b:2/photos".parse());
        assert_eq!(MetaUrl::parse_with("", nodes), "holdfast://a:1,b:2".parse());
        assert_eq!(MetaUrl::parse_with("holdfast://c:3/x", nodes), "holdfast://c:3/x".parse());
        assert!(MetaUrl::parse_with("photos", Some("a:")).expect_err("no port").to_string().contains(CLUSTER_ENV));
        assert!(message("photos").contains(CLUSTER_ENV) && !message("no/volume").contains(CLUSTER_ENV));
    }

    #[test]
    fn a_full_url_gives_nodes_in_order_and_the_volume() {
        let url: MetaUrl = "holdfast://a:1,b.example.com:2,[::1]:3/vol-1".parse().unwrap();
        assert_eq!(url.nodes, ["a:1", "b.example.com:2", "[::1]:3"]);
        assert_eq!(url.volume().unwrap(), "vol-1");
        assert_eq!(url.to_string(), "holdfast://a:1,b.example.com:2,[::1]:3/vol-1");
    }

    #[test]
    fn a_node_named_twice_counts_once_and_a_trailing_slash_is_nothing() {
        let url: MetaUrl = "holdfast://a:1,a:1/v/".parse().unwrap();
        assert_eq!(url.nodes, ["a:1"]);
        assert_eq!(url.volume().unwrap(), "v");
    }

    #[test]
    fn a_cluster_without_volume_parses_and_says_so_when_the_volume_is_needed() {
        for text in ["holdfast://a:1", "holdfast://a:1/"] {
            let url: MetaUrl = text.parse().unwrap();
            let error = url.volume().unwrap_err().to_string();
            assert!(error.contains("holdfast://a:1/VOLUME"), "{error}");
        }
    }

    #[test]
    fn a_host_alone_has_the_default_port() {
        let url: MetaUrl = "holdfast://a,a:9460,10.0.0.1,[::1],b:2/v".parse().unwrap();
        assert_eq!(url.nodes, ["a:9460", "10.0.0.1:9460", "[::1]:9460", "b:2"]);
    }

    #[test]
    fn each_mistake_is_named() {
        for (text, part) in [
            ("redis://a:1/v", "does not begin with holdfast://"),
            ("", "does not begin with holdfast://"),
            ("holdfast:///v", "an empty host:port"),
            ("holdfast://a:1,,b:2/v", "an empty host:port"),
            ("holdfast://a:1,2/v", "node \"2\" has no host"),
            ("holdfast://a:0/v", "\"0\" is no port"),
            ("holdfast://a:70000/v", "\"70000\" is no port"),
            ("holdfast://a:x/v", "\"x\" is no port"),
            ("holdfast://:1/v", "no host name"),
            ("holdfast://::1:1/v", "no host name"),
            ("holdfast://u@a:1/v", "credentials do not belong"),
            ("holdfast://a:1/Vol", "volume name \"Vol\" is not valid"),
            ("holdfast://a:1/v/w", "volume name \"v/w\" is not valid"),
        ] {
            assert!(message(text).contains(part), "{text}: {}", message(text));
        }
    }
}
