//! Sites in the control plane alone: founding, adding and removing them, and what is refused.

use super::membership::bootstrapped;
use super::ring::{plan, refusal_of, refused, report, run, settle, status};
use super::world::{World, settings};
use crate::cluster::ring::{self, Command};
use crate::cluster::{Phase, RollbackStatus, qualified_zone};

/// Starts nodes that bootstrap together, each in its site.
fn start(sites: &[&str], replicas: u8) -> World {
    let all: Vec<usize> = (0..sites.len()).collect();
    let mut world = World::new(0, &vec![&all[..]; sites.len()]);
    for (node, site) in sites.iter().enumerate() {
        world.nodes[node].settings.zone = qualified_zone(site, "a");
        world.nodes[node].settings.replicas = replicas;
        world.start(node);
    }
    world.run_ms(3_000);
    world
}

fn two_sites() -> World {
    start(&["eu", "eu", "eu", "us", "us", "us"], 3)
}

fn join(world: &mut World, site: &str) -> usize {
    let node = world.add(settings(world.nodes.len(), &[0]));
    world.nodes[node].settings.zone = qualified_zone(site, "a");
    world.start(node);
    world.run_ms(6_000);
    node
}

fn kill(world: &mut World, nodes: impl IntoIterator<Item = usize>) {
    for node in nodes {
        world.kill(node);
    }
    world.run_ms(1_000);
}

fn set_replicas(site: &str, replicas: u8) -> Command {
    Command::SetSiteReplicas { site: site.to_owned(), replicas }
}

fn remove_site(site: &str, force: bool) -> Command {
    Command::RemoveSite { site: site.to_owned(), force }
}

/// Each site as `name:factor/voters`.
fn sites(world: &mut World) -> Vec<String> {
    let sites = status(world, 0).sites.into_iter();
    sites.map(|it| format!("{}:{}/{}", it.name, it.replicas, it.voters)).collect()
}

/// No member of the new site is a voter yet, and one of them has missed the last layout.
#[test]
fn a_forced_removal_continues_from_the_newest_layout_that_any_survivor_has() {
    let mut world = start(&["eu"; 3], 3);
    let (behind, informed) = (join(&mut world, "us"), join(&mut world, "us"));
    kill(&mut world, [behind]);
    run(&mut world, 0, set_replicas("eu", 2)).unwrap();
    world.run_ms(1_000);
    let missed = world.layout(informed).unwrap().epoch;
    kill(&mut world, [0, 1, 2, informed]);
    world.start(behind);
    world.run_ms(3_000);
    let refusal = run(&mut world, behind, remove_site("eu", true)).unwrap_err();
    assert_eq!(refusal.code, ring::CODE_MEMBER_DOWN);
    world.start(informed);
    world.run_ms(3_000);
    run(&mut world, behind, remove_site("eu", true)).unwrap();
    world.run_ms(1_000);
    assert!(world.layout(behind).unwrap().epoch > missed);
    assert_eq!(world.layout(behind), world.layout(informed));
    assert_eq!(world.layout(informed).unwrap().roles.len(), 2);
}

#[test]
fn a_cluster_without_sites_gains_one_and_loses_it_again() {
    let mut world = bootstrapped(3);
    let first = join(&mut world, "us");
    join(&mut world, "us");
    settle(&mut world);
    assert_eq!(sites(&mut world), ["default:3/3", "us:0/0"]);
    let advice = status(&mut world, 0).sites[1].advice.clone().unwrap();
    assert!(advice.contains("`peerage cluster set-replicas 2 --site us`"), "{advice}");
    for command in [set_replicas("us", 3), Command::SetReplicas(2), Command::Add("n3".into())] {
        assert_eq!(refused(&mut world, 0, command), ring::CODE_BAD_REPLICAS);
    }
    assert_eq!(refused(&mut world, 0, set_replicas("ap", 1)), ring::CODE_UNKNOWN_SITE);
    assert_eq!(refused(&mut world, 0, remove_site("default", false)), ring::CODE_LAST_COPY);

    let planned = run(&mut world, first, set_replicas("us", 2)).unwrap();
    assert_eq!((planned.moves, planned.copies), (32, 5));
    assert!(planned.warnings.iter().any(|it| it.contains("--level local")), "{planned:?}");
    settle(&mut world);
    assert_eq!(sites(&mut world), ["default:3/3", "us:2/2"]);
    assert!(plan(&mut world, 0, &set_replicas("us", 2)).unwrap().is_noop);
    let member = status(&mut world, 0).members.remove(first);
    assert_eq!((&*member.site, &*member.zone, member.partitions), ("us", "a", 16));

    assert_eq!(refused(&mut world, 0, remove_site("us", true)), ring::CODE_MEMBER_ALIVE);
    assert_eq!(run(&mut world, 0, remove_site("us", false)).unwrap().sites[1].after, 0);
    settle(&mut world);
    assert!(sites(&mut world).is_empty() && refusal_of(&world, first).starts_with("removed"));
    assert_eq!(world.layout(0).unwrap().replicas, 3);
}

#[test]
fn the_addition_of_a_site_can_be_cancelled() {
    let mut world = bootstrapped(3);
    join(&mut world, "us");
    run(&mut world, 0, set_replicas("us", 1)).unwrap();
    run(&mut world, 0, Command::Cancel).unwrap();
    settle(&mut world);
    assert_eq!(sites(&mut world), ["default:3/3", "us:0/0"]);
}

#[test]
fn a_dead_site_of_two_is_removed_only_by_force() {
    let mut world = two_sites();
    for site in status(&mut world, 0).sites {
        let text = site.if_lost.unwrap();
        assert!(text.contains("INCR") && text.contains("bucket changes"), "{text}");
    }
    kill(&mut world, 3..5);
    assert_eq!(refused(&mut world, 0, remove_site("us", true)), ring::CODE_MEMBER_ALIVE);
    kill(&mut world, [5]);
    for command in [remove_site("us", false), set_replicas("eu", 2)] {
        let text = run(&mut world, 0, command).unwrap_err().text;
        assert!(text.contains("`peerage cluster remove-site us --force`"), "{text}");
    }
    let planned = run(&mut world, 0, remove_site("us", true)).unwrap();
    assert_eq!((planned.partitions_lost, planned.partitions_at_risk), (0, 16));
    assert!(planned.warnings[0].contains("at level local"), "{planned:?}");
    assert!(!status(&mut world, 0).is_settled, "the survivors have yet to reconcile");
    settle(&mut world);
    assert_eq!(sites(&mut world), ["eu:3/3"]);
}

#[test]
fn one_of_three_sites_is_not_needed_for_the_log() {
    let mut world = start(&["ap", "eu", "us"], 1);
    for site in status(&mut world, 0).sites {
        let text = site.if_lost.unwrap();
        assert!(!text.contains("INCR") && !text.contains("bucket changes"), "{text}");
    }
    assert_eq!(refused(&mut world, 0, Command::Remove("n2".into())), ring::CODE_LAST_COPY);
    kill(&mut world, [2]);
    run(&mut world, 0, remove_site("us", true)).unwrap();
    settle(&mut world);
    assert_eq!(sites(&mut world), ["ap:1/1", "eu:1/1"]);
}

#[test]
fn the_majority_of_a_site_is_not_given_up_without_force() {
    let mut world = two_sites();
    report(&mut world, 0..6);
    kill(&mut world, 4..6);
    run(&mut world, 0, Command::Remove("n5".into())).unwrap();
    assert_eq!(refused(&mut world, 0, Command::Remove("n4".into())), ring::CODE_LAST_COPY);
    let planned = plan(&mut world, 0, &Command::ForceRemove(vec!["n4".into()])).unwrap();
    assert_eq!(planned.partitions_at_risk, 16);
}

#[test]
fn a_node_cannot_change_its_site() {
    let mut world = two_sites();
    for zone in [qualified_zone("eu", "a"), String::from("a")] {
        world.kill(5);
        world.nodes[5].settings.zone = zone;
        world.start(5);
        world.run_ms(100);
        let text = refusal_of(&world, 5);
        assert!(text.starts_with("site_differs") && text.contains("--site us"), "{text}");
    }
    world.kill(5);
    let node = world.add(settings(6, &[0]));
    world.nodes[node].settings.name = String::from("n5");
    world.nodes[node].options.replace = true;
    world.start(node);
    world.run_ms(6_000);
    assert!(refusal_of(&world, node).starts_with("site_differs"), "{}", world.describe());
}

#[test]
fn sites_with_too_many_replicas_do_not_bootstrap() {
    let world = start(&["ap", "eu", "us"], 6);
    let Phase::Unborn(text) = &world.view(0).phase else { panic!("{}", world.describe()) };
    assert!(text.contains("lower --replicas"), "{text}");
}

#[test]
fn the_rollback_check_waits_for_the_own_site() {
    let mut world = two_sites();
    kill(&mut world, 0..3);
    world.start(0);
    world.run_ms(1_000);
    assert_eq!(world.view(0).recall, RollbackStatus::Asking);
}
