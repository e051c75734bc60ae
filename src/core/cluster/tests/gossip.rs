//! Gossip dissemination and its speed.

use super::membership::bootstrapped;
use crate::hash::PartitionId;

#[test]
fn partition_digests_reach_only_the_other_replicas() {
    let mut world = bootstrapped(5);
    let partition = PartitionId(0);
    let row = world.layout(0).unwrap().replica_set(partition).to_vec();
    let speaker = (0..5).find(|&node| row.contains(&world.id(node))).unwrap();
    for (said, digest) in [7, 8, 7].into_iter().enumerate() {
        world.publish_digest(speaker, (partition, digest));
        world.run_ms(1_000);
        for other in (0..5).filter(|&other| other != speaker) {
            let told = world.nodes[other].digests.get(&(world.id(speaker), partition));
            let is_replica = row.contains(&world.id(other));
            assert_eq!(told, is_replica.then_some(&digest), "n{other}, digest {said}");
        }
    }
}
