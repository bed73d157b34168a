//! Pure: reads and edits metad.toml, for `setup` and `init` alike. An edit keeps all comments and other settings.

use super::nodes::{Node, is_generated};
use holdfast_common::error::ClientError;
use std::collections::BTreeSet;
use std::path::Path;
use toml_edit::{DocumentMut, Item, TableLike, Value};

const TEMPLATE: &str = include_str!("../../../../../deploy/config/metad.example.toml");

pub struct NodeConfig(DocumentMut);

/// Adds a setting, or changes its value.
fn set_in(table: &mut dyn TableLike, name: &str, mut value: Value) {
    match table.get_mut(name).and_then(Item::as_value_mut) {
        Some(old) => {
            *value.decor_mut() = old.decor().clone();
            *old = value;
        }
        None => drop(table.insert(name, Item::Value(value))),
    }
}

impl NodeConfig {
    /// `path` is for the error.
    pub fn parse(text: &str, path: &Path) -> Result<NodeConfig, ClientError> {
        text.parse().map(NodeConfig).map_err(|error: toml_edit::TomlError| {
            let before = error.span().and_then(|span| text.get(..span.start)).unwrap_or_default();
            let line = before.matches('\n').count() + 1;
            ClientError::Failed(format!("{}, line {line}: {}; correct that line", path.display(), error.message()))
        })
    }

    /// The example with all its comments. `optional`: settings that the example has only as comments.
    pub fn new(own: &Node, nodes: &[Node], optional: &[&str]) -> Result<NodeConfig, ClientError> {
        let enable = |text: String, name: &&str| text.replace(&format!("# {name} = "), &format!("{name} = "));
        let text = optional.iter().chain(&["secrets-key"]).fold(TEMPLATE.to_owned(), enable);
        let mut config = NodeConfig::parse(&text, "metad.example.toml".as_ref())?;
        config.set("listen", format!("[::]:{}", own.port));
        config.set("advertise", &own.addr);
        config.set_id(own.id);
        config.set_peers(nodes, |_, _| false);
        Ok(config)
    }

    pub fn text(&self) -> String {
        self.0.to_string()
    }

    pub fn set(&mut self, name: &str, value: impl Into<Value>) {
        set_in(self.0.as_table_mut(), name, value.into());
    }

    pub fn id(&self) -> Option<u64> {
        self.0.get("id")?.as_integer()?.try_into().ok()
    }

    fn set_id(&mut self, id: u64) {
        self.set("id", id.cast_signed());
        self.set_founds(id == 1);
    }

    /// Whether the node creates a cluster if its disk is empty.
    pub fn founds(&self) -> bool {
        self.0.get("init").and_then(Item::as_bool).unwrap_or(false)
    }

    pub(crate) fn set_founds(&mut self, founds: bool) {
        if founds != self.founds() {
            self.set("init", founds);
        }
    }

    fn peer_addrs(&self) -> impl Iterator<Item = (u64, &str)> {
        let peers = self.0.get("peers").and_then(Item::as_table_like).into_iter().flat_map(TableLike::iter);
        peers.filter_map(|(id, addr)| Some((id.parse().ok()?, addr.as_str()?)))
    }

    pub fn peers(&self) -> Result<Vec<Node>, ClientError> {
        self.peer_addrs().map(|(id, addr)| Node::known(addr, id)).collect()
    }

    /// Makes `nodes` the peers. A node that stays keeps an address that the operator has chosen.
    /// `hosts`: all that ever got the certificate of a node.
    pub(crate) fn update_peers(&mut self, own: &Node, nodes: &[Node], hosts: &[String]) {
        if own.is_new {
            self.set_id(own.id);
        }
        let is_replaced = |id: u64| nodes.iter().any(|node| node.id == id && node.is_new);
        self.set_peers(nodes, |id, addr| !is_generated(addr, hosts) && !is_replaced(id));
    }

    /// `is_chosen` names the old peers that stay in any case.
    fn set_peers(&mut self, nodes: &[Node], is_chosen: impl Fn(u64, &str) -> bool) {
        let is_current = |id: u64, addr: &str| nodes.iter().any(|node| node.id == id && node.addr == addr);
        let staying = self.peer_addrs().filter(|(id, addr)| is_chosen(*id, addr) || is_current(*id, addr));
        let staying: BTreeSet<u64> = staying.map(|(id, _)| id).collect();
        let old: Vec<u64> = self.peer_addrs().map(|(id, _)| id).collect();
        let item = self.0.entry("peers").or_insert_with(toml_edit::table);
        let Some(peers) = item.as_table_like_mut() else { return };
        for id in old.iter().filter(|id| !staying.contains(id) && nodes.iter().all(|node| node.id != **id)) {
            peers.remove(&id.to_string());
        }
        for node in nodes.iter().filter(|node| !staying.contains(&node.id)) {
            set_in(peers, &node.id.to_string(), (&node.addr).into());
        }
        if let Some(table) = item.as_table_mut() {
            table.sort_values_by(|one, _, other, _| one.parse::<u64>().ok().cmp(&other.parse().ok()));
        }
    }
}

/// Gives the nodes the ids and addresses of their `configurations`, in whatever order they were named. Of two with the
/// same id, the one at that place keeps it. Other nodes get their place, or else the lowest free id.
pub(crate) fn recognise(nodes: &mut [Node], configurations: &[Option<NodeConfig>]) {
    let mut taken = BTreeSet::new();
    for in_place in [true, false] {
        for (node, config) in nodes.iter_mut().zip(configurations) {
            let Some(config) = config else { continue };
            if let Some(id) = config.id().filter(|id| (*id == node.id) == in_place && taken.insert(*id)) {
                node.id = id;
                node.is_new = false;
                node.addr = config.0.get("advertise").and_then(Item::as_str).unwrap_or(&node.addr).to_owned();
            }
        }
    }
    for node in nodes.iter_mut().filter(|node| node.is_new) {
        node.id = [node.id].into_iter().chain(1..).find(|id| taken.insert(*id)).unwrap_or_default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> NodeConfig {
        NodeConfig::parse(text, "metad.toml".as_ref()).expect("parses")
    }

    #[test]
    fn an_absent_setting_is_added_above_the_tables_and_a_present_one_keeps_its_comments() {
        let mut config = parse("id = 1\n[peers]\n1 = 'a:1'\n");
        config.set_founds(true);
        assert_eq!(config.text(), "id = 1\ninit = true\n[peers]\n1 = 'a:1'\n");
        let mut config = parse("# above\n\"init\"=true # behind\n");
        config.set_founds(false);
        assert_eq!(config.text(), "# above\n\"init\"=false # behind\n");
    }

    #[test]
    fn peers_may_be_written_in_one_line() {
        let mut config = parse("id = 1\npeers = { 1 = \"a:1\" }\n");
        let nodes = [Node::known("a:1", 1), Node::known("b:1", 2)].map(|node| node.expect("a node"));
        config.update_peers(&nodes[0], &nodes, &["a".to_owned()]);
        assert_eq!(parse(&config.text()).peers(), Ok(nodes.to_vec()));
    }

    #[test]
    fn an_error_names_the_file_and_the_line() {
        let error = NodeConfig::parse("id = 1\ninit = ja\n", "metad.toml".as_ref()).err().expect("fails");
        assert!(error.to_string().starts_with("metad.toml, line 2: "), "{error}");
    }
}
