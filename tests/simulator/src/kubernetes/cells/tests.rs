//! Pods, workers and denies in a fleet with cells.

use super::*;

fn serves_all(world: &World) -> bool {
    (world.rps("aws", ""), world.rps("gcp", "")) == (4 * world.demand_percent, 2 * world.demand_percent)
}

/// Both client groups use the cheapest permitted region, which is that of aws.
fn settled(edits: &[(&str, &str)]) -> World {
    let mut world = World::new(edits);
    world.until(400, "steady state", |w| {
        serves_all(w) && w.replicas("eu") == [60, 0, 0, 0] && w.replicas("mailer") == [6, 0, 0, 0]
    });
    world.run(10);
    world
}

fn drain(location: &str) -> OperatorCommand {
    OperatorCommand::Drain(DrainCommand { location: location.to_owned(), ..DrainCommand::default() })
}

fn deny(country: &str) -> OperatorCommand {
    OperatorCommand::Deny { country: country.to_owned(), scope: None, dry_run: false }
}

fn reload(world: &World, cell: &str, edits: &[(&str, &str)]) -> OperatorCommand {
    let (candidate, from) = (fleet(edits), world.model(cell).fleet.revision);
    OperatorCommand::Reload(Box::new(ReloadCommand {
        candidate,
        from,
        yes_remove: true,
        accept_gap: true,
        ..Default::default()
    }))
}

fn lock_holder(world: &World) -> &'static str {
    let owner = tidegate_global::lock::list(&*world.global).unwrap().remove(0).1.owner.unwrap();
    CELLS.into_iter().find(|cell| *cell == owner).unwrap()
}

#[test]
fn owner_scales_for_all_cells_and_a_quiet_fleet_writes_nothing() {
    let world = &mut settled(&[]);
    let writes = |world: &World| world.servers.values().map(|server| server.writes).sum::<usize>();
    let before = writes(world);
    world.run(30);
    assert_eq!(writes(world), before);
    world.demand_percent = 150;
    world.until(60, "scale-up", |w| serves_all(w) && w.replicas("eu")[0] > 85);
    world.run(10);
    assert!(serves_all(world));
    assert!(!world.events.concat().contains("no ready pod"), "{}", world.events.join("\n"));
}

#[test]
fn cut_off_cell_scales_its_own_cluster_and_keeps_its_pods_elsewhere() {
    let world = &mut settled(&[]);
    world.isolated.insert("gcp");
    world.until(15, "local failover", |w| w.rps("gcp", "gcp") == 200);
    world.run(120);
    assert_eq!(world.replicas("eu"), [60, 0, 0, 20], "aws keeps the pods that it has granted to the silent cell");
    world.isolated.clear();
    world.until(600, "failback", |w| serves_all(w) && w.replicas("eu") == [60, 0, 0, 0]);
}

#[test]
fn follower_gets_the_pods_of_all_cells_and_starts_in_a_cut_off_one() {
    let world = &mut settled(&[crate::kubernetes::scenarios::FOLLOWERS]);
    world.until(200, "followers for both cells", |w| w.replicas("cart") == [30, 0, 0, 0]);
    world.isolated.insert("gcp");
    world.until(30, "local failover", |w| w.rps("gcp", "gcp") == 200);
    assert_eq!(world.replicas("cart"), [30, 0, 0, 10]);
}

#[test]
fn deny_in_a_cut_off_cell_spreads_after_healing_and_empties_the_country() {
    let world = &mut settled(&[]);
    world.isolated.insert("gcp");
    world.until(15, "local failover", |w| w.rps("gcp", "gcp") == 200);
    world.request("gcp", deny("DE")).unwrap();
    let refusal = world.request("gcp", reload(world, "gcp", &[("replicas: 6", "replicas: 5")])).unwrap_err();
    assert!(refusal.why.contains("global store"), "{}", refusal.why);
    let waiting =
        |w: &World| w.model("gcp").cell.unwrap().state.enforcement(|confirmed| confirmed.denies.len() == 1).waiting_for;
    world.run(5);
    assert_eq!(waiting(world), ["aws", "azure"]);
    world.isolated.clear();
    world.until(3, "enforcement", |w| waiting(w).is_empty());
    assert_eq!((world.rps("aws", ""), world.rps("gcp", "aws")), (0, 0), "the edges of aws are in DE too");
    world.until(60, "empty country", |w| w.replicas("eu")[0] == 0 && w.replicas("mailer") == [0, 0, 0, 6]);

    let id = world.model("aws").cell.unwrap().state.denies().next().unwrap().0.to_owned();
    world.request("azure", OperatorCommand::Lift { deny: id, approval: None }).unwrap();
    world.until(60, "service after the lift", serves_all);
}

/// Starts a drill in cell `aws`, after which only cell `gcp` sees errors.
fn drill_with_errors_in_gcp() -> World {
    let mut world = settled(&[]);
    let drill = DrillCommand { location: "aws".to_owned(), service: None, duration: Millis(600_000), dry_run: false };
    world.request("aws", OperatorCommand::Drill(drill)).unwrap();
    world.run(5);
    world.seeing_errors.insert("gcp");
    world.until(30, "the drill's end", |w| w.model("gcp").drill().is_none());
    world
}

#[track_caller]
fn assert_aws_stores_the_errors(world: &mut World) {
    let id = world.model("aws").drill().expect("aws has not heard of the end yet").id;
    world.until(5, "the end in aws", |w| w.model("aws").drill().is_none());
    let row = tidegate_store::Store::get(&world.servers["aws"].store, keys::DRILL_END).unwrap();
    let ended = EndedDrill::decode(&row.expect("no cause is stored").value).unwrap();
    assert_eq!((ended.id, ended.cause), (id, EndCause::Errors), "{ended:?}");
    assert!(ended.why.starts_with("in cell gcp, ") && ended.why.contains("shop/eu"), "{ended:?}");
}

#[test]
fn cell_that_starts_a_drill_learns_of_errors_that_only_another_saw() {
    assert_aws_stores_the_errors(&mut drill_with_errors_in_gcp());
}

#[test]
fn cause_of_a_drills_end_survives_a_compaction_in_the_same_step() {
    let world = &mut drill_with_errors_in_gcp();
    world.stopped.insert("aws");
    for _ in 0..32 {
        world.request("gcp", OperatorCommand::Ramp(RampCommand::Pause)).unwrap();
        world.request("gcp", OperatorCommand::Ramp(RampCommand::Resume)).unwrap();
    }
    world.run(1);
    world.stopped.clear();
    assert_aws_stores_the_errors(world);
    assert!(world.model("aws").cell.unwrap().state.shared.entries() < 32, "nothing was compacted");
}

/// Drains the worker's cluster and, after `steps`, applies `fault` for 15 s. Returns whether the move was still under way.
fn move_worker_with(steps: usize, fault: impl Fn(&mut World)) -> bool {
    let world = &mut World::new(&[("scaleDownAfter: 20s }", "scaleDownAfter: 1s }")]);
    world.until(60, "service", |w| serves_all(w) && w.replicas("mailer") == [6, 0, 0, 0]);
    let has_moved = |w: &World| w.replicas("mailer")[0] == 0 && w.replicas("mailer").iter().sum::<u32>() == 6;
    world.request("gcp", drain("aws")).unwrap();
    (0..steps).for_each(|_| world.step());
    let was_moving = !has_moved(world);
    fault(world);
    world.run(15);
    (world.isolated, world.stopped, world.global_down) = Default::default();
    world.until(120, "finished move", has_moved);
    was_moving
}

#[test]
fn worker_moves_once_whenever_a_cell_is_cut_off_or_the_lock_holder_stops() {
    let faults: [&dyn Fn(&mut World); 3] =
        [&|world| world.isolated.extend(["aws"]), &|world| world.isolated.extend(["gcp"]), &|world| {
            world.stopped.extend([lock_holder(world)])
        }];
    for fault in faults {
        let steps = (0..).step_by(3).take_while(|steps| move_worker_with(*steps, fault)).count();
        assert!(steps > 3, "the move had only {steps} steps");
    }
}

#[test]
fn ten_minutes_without_the_global_store_move_traffic_but_no_worker() {
    let world = &mut settled(&[]);
    world.global_down = true;
    world.request("gcp", drain("aws")).unwrap();
    world.until(60, "drained region", |w| serves_all(w) && w.rps("aws", "aws") + w.rps("gcp", "aws") == 0);
    world.run(600);
    assert_eq!(world.replicas("mailer"), [6, 0, 0, 0]);
    world.global_down = false;
    world.until(120, "the worker's move", |w| w.replicas("mailer") == [0, 0, 0, 6]);
}

#[test]
fn region_changes_its_owner_without_shedding() {
    let world = &mut settled(&[]);
    let handover = [("providers: [aws], ", ""), ("providers: [azure]", "providers: [aws, azure]")];
    world.request("aws", reload(world, "aws", &handover)).unwrap();
    for _ in 0..200 {
        world.step();
        assert!(serves_all(world), "{}", world.events.join("\n"));
    }
    world.demand_percent = 150;
    world.until(60, "scale-up by the new owner", |w| serves_all(w) && w.replicas("eu")[0] > 85);
}

#[test]
fn client_group_never_moves_between_cells_and_a_serving_cell_is_not_evicted() {
    let world = &mut settled(&[]);
    let moved = [("clientGroups: [edge], ", ""), ("clientGroups: [edge-nl]", "clientGroups: [edge, edge-nl]")];
    let refusal = world.request("aws", reload(world, "aws", &moved)).unwrap_err();
    assert_eq!(refusal.why, "client group edge would move from cell aws to cell gcp");
    let evict = || OperatorCommand::Evict { cell: "gcp".to_owned() };
    assert_eq!(world.request("aws", evict()).unwrap_err().kind, DenialKind::Cells);
    assert_eq!(world.model("aws").fleet.groups.len(), 1, "a cell plans, and admits edges, for its own groups only");
}

#[test]
fn restarted_server_evicts_a_cell_only_after_listening_for_it() {
    let world = &mut settled(&[]);
    world.isolated.insert("gcp");
    let server = world.servers.get_mut("aws").unwrap();
    server.controller = Controller::new().in_cell("aws", "aws");
    let loaded = persist::load(&server.store, fleet(&[]), "simulated").unwrap();
    world.feed("aws", vec![Input::Loaded(Box::new(loaded))]);
    let evict = || OperatorCommand::Evict { cell: "gcp".to_owned() };
    world.run(1);
    assert_eq!(world.request("aws", evict()).unwrap_err().kind, DenialKind::Cells);
    world.run(3);
    assert!(world.request("aws", evict()).unwrap().messages[0].starts_with("cell gcp is evicted"));
}

#[test]
fn only_a_cell_that_has_joined_coordinates_databases() {
    let world = &mut World::new(&[]);
    world.isolated.insert("gcp");
    world.run(20);
    assert!(world.model("gcp").is_leader);
    assert_eq!(CELLS.map(|cell| world.model(cell).may_coordinate()), [true, true, false]);
}

#[test]
fn empty_store_does_not_join_while_its_cell_is_heard() {
    let world = &mut World::new(&[]);
    let heard = || Input::Cell(CellInput::Gossip { message: None, ages: vec![("gcp".to_owned(), Millis(500))] });
    for _ in 0..80 {
        world.feed("gcp", vec![heard()]);
        world.step();
    }
    assert!(global::head(&*world.global).unwrap().members.keys().eq(["aws", "azure"]));
    world.until(10, "the join", |w| w.model("gcp").may_coordinate());
}

#[test]
fn cell_does_not_fill_an_empty_global_store() {
    let world = &mut World::new(&[]);
    world.until(60, "service", serves_all);
    let (state, empty) = (world.model("aws").cell.unwrap(), Memory::new(8));
    let (empty, proposer) = (
        tidegate_global::over(Arc::new(empty)),
        Proposer { state: &state.state, agreeing: &state.agreeing, wall: Wall(0) },
    );
    assert!(matches!(global::poll(&*empty, proposer, || unreachable!()), Err(global::GlobalError::Empty)));
}
