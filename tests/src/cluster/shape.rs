//! The settings of a test cluster: its nodes, disks and network.

/// How a cluster differs from the usual three nodes.
#[derive(Clone, Debug)]
pub struct Shape {
    pub node_count: u64,
    /// The cluster starts with nodes 1 to this number; the test adds the others. None: with all.
    pub founders: Option<u64>,
    /// Nodes do not fsync.
    pub no_sync: bool,
    /// Ports that nodes advertise: those of a `Proxy` in front of each node.
    pub advertise: Option<Vec<u16>>,
    /// Environment of the nodes. `{id}` in a value becomes the node's id.
    pub env: Vec<(String, String)>,
    /// Size in MiB of a separate disk for each node's data directory (needs root).
    pub disk_mib: Option<u64>,
    /// These disks lose and tear unflushed writes when their power goes.
    pub torn: bool,
    /// Each node is in a network namespace of its own (needs root).
    pub partitions: bool,
    /// With `partitions`: nodes and clients know the nodes by host names (see `Net::with_names`).
    pub names: bool,
    /// Number of clients that get a network namespace too.
    pub clients: u64,
    /// Skip the verification at the end: the test damages the cluster, or the harness has no access to it.
    pub unverified: bool,
}

impl Default for Shape {
    fn default() -> Self {
        Shape {
            node_count: 3,
            founders: None,
            no_sync: false,
            advertise: None,
            env: Vec::new(),
            disk_mib: None,
            torn: false,
            partitions: false,
            names: false,
            clients: 0,
            unverified: false,
        }
    }
}

impl Shape {
    /// Three nodes that do not fsync: for tests that kill no node.
    pub fn without_sync() -> Shape {
        Shape { no_sync: true, ..Shape::default() }
    }

    /// For tests that do not depend on replication: one node that does not fsync. The soak sets HOLDFAST_NODES=3.
    pub fn any_size() -> Shape {
        Shape { node_count: crate::process::env_number("HOLDFAST_NODES", 1), ..Shape::without_sync() }
    }
}
