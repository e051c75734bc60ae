//! Creates the buckets that workloads need before they start.

use crate::machines::Host;
use crate::scenario;
use crate::scenario::keyspace::{LINEARIZABLE, ORDINARY};
use crate::world::World;

/// Creates the buckets of ordered keys, if the scenario uses any.
pub(crate) fn create_buckets(world: &mut World) {
    let is_named = world.scenario.steps.iter().any(|step| {
        let scenario::Action::Ask(ask) = &step.action else { return false };
        world.truth.ordered.is_ordered_request(&ask.request)
    });
    if world.env.has_primary() || !is_named && world.env.options.conditional == 0 {
        return;
    }
    let founders = world.env.options.founders();
    let has_both = |host: &Host| host.has_bucket(ORDINARY) && host.has_bucket(LINEARIZABLE);
    for place in (0..founders).cycle().take(5) {
        for name in [ORDINARY, LINEARIZABLE] {
            world.create_bucket(place, name.to_owned(), Some(name == LINEARIZABLE));
        }
        if world.wait(|world| world.hosts[..founders].iter().all(has_both)) {
            return;
        }
    }
    world.truth.violate("V1 a cluster creates a bucket", world.hosts.states());
}

/// Creates a bucket through a RESP client's connection. `policy` holds the fields of the request.
pub(super) fn create_bucket_with(world: &mut World, client: usize, (name, policy): (&str, &str)) {
    let line = format!(r#"{{"cmd":"BUCKET_CREATE","bucket":"{name}",{policy}}}"#) + "\n";
    let founders = world.env.options.founders();
    let has_it = |host: &Host| host.has_bucket(name);
    for place in (0..founders).cycle().take(5) {
        world.with_clients(|_, io| {
            io.connections[client].inbox.get_or_insert_default();
            if io.connect(client, Some(place)) {
                io.send(client, line.clone().into());
            }
        });
        let is_created = world.wait(|world| world.hosts[..founders].iter().all(has_it));
        world.with_clients(|_, io| io.hang_up(client));
        if is_created {
            return;
        }
    }
    world.truth.violate("V1 a cluster creates a bucket", world.hosts.states());
}
