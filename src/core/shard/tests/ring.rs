//! The ring of a test world, which assigns partitions to nodes round-robin.

use super::harness::world::node_id;
use crate::cluster::{ClusterId, LEVEL_MAX, Layout, Role};

/// A layout of `nodes` nodes with `replica_set` replicas per partition.
pub(super) fn layout(nodes: usize, replica_set: usize, partitions: u16) -> Layout {
    let roles = (0..nodes).map(|index| {
        let role = Role {
            name: format!("n{}", index + 1),
            public_key: [0; 32],
            zone: String::from("z"),
            capacity: 1,
            cluster_addr: String::new(),
            client_addr: String::new(),
        };
        (node_id(index), role)
    });
    let table = (0..usize::from(partitions)).map(|partition| {
        (0..replica_set).map(|place| node_id((partition + place) % nodes)).collect()
    });
    Layout {
        epoch: 1,
        previous: [0; 32],
        cluster: ClusterId([1; 16]),
        feature_level: LEVEL_MAX,
        extension: crate::cluster::Extension::default(),
        buckets: crate::api::Buckets::default(),
        partitions,
        replicas: u8::try_from(replica_set).expect("test worlds are small"),
        roles: roles.collect(),
        voters: vec![node_id(0)],
        table: table.collect(),
    }
}
