//! The messages in which `explain` describes what would change a verdict.

use crate::support::*;
use crate::world::World;
use tidegate_domain::*;
use tidegate_planner::health::judge;
use tidegate_planner::why::would_change;

fn said(w: &World, accused: Accused) -> Vec<String> {
    let (_, output) = w.last.as_ref().unwrap();
    let verdict = output.verdicts.iter().find(|v| v.accused == accused).unwrap();
    would_change(verdict, &output.state, &w.fleet, at(w.clock))
}

#[test]
fn every_health_has_its_way_out() {
    let mut w = World::settled(payroll());
    let aws = provider(&w.fleet, "aws");
    let place = region(&w.fleet, "aws/us-east-1");
    let one = Accused::Endpoint(endpoints_in(&w.fleet, place)[0]);
    assert_eq!(
        said(&w, Accused::Provider(aws)),
        [
            "it is down when 4 of its 6 eligible vantages, from at least two providers, see it failing",
            "a provider is down when two of its regions are",
        ]
    );
    assert_eq!(said(&w, one)[1], "it is also down when its region, aws/us-east-1, is down");
    w.dead = vec![place];
    w.run(2_000);
    assert_eq!(
        said(&w, one),
        ["it is healthy when 5 of its 7 eligible vantages, from at least two providers, have seen it healthy for 4.5 s \
          without a break"]
    );
    w.dead.clear();
    w.run(1_500);
    let back = said(&w, one);
    assert!(back[0].ends_with("; they do, and must for 3.5 s more"), "{back:?}");
    // Nearly every vantage is silent.
    let mut input = w.input();
    input.view.reports.iter_mut().skip(2).for_each(|r| *r = None);
    let output = tidegate_planner::cycle(&input);
    let verdict = output.verdicts.iter().find(|v| v.accused == Accused::Provider(aws)).unwrap();
    let words = would_change(verdict, &output.state, &w.fleet, input.now);
    assert_eq!(
        words,
        ["any other verdict needs 3 of its 6 vantages to be eligible, but only 0 are: `tidegate members` says why"]
    );
}

/// The conditions for the AWS verdict in a two-cloud fleet with `vantages` vantages, of which the last `silent` are
/// silent.
fn of_two_clouds(vantages: usize, silent: usize) -> Vec<String> {
    let mut places = three_areas()
        .region("aws/eu-central-1", "DE", "europe", 800, 100)
        .region("azure/westeurope", "NL", "europe", 800, 120)
        .outside("outside/frankfurt", "DE", "europe")
        .service("payroll")
        .endpoints_everywhere(2);
    for (i, place) in ["aws/eu-central-1", "azure/westeurope", "outside/frankfurt"].iter().enumerate().take(vantages) {
        places = places.vantage(&format!("v{i}"), place);
    }
    let fleet = places.build();
    let mut view = all_well(&fleet, at(0));
    view.reports.iter_mut().rev().take(silent).for_each(|r| *r = None);
    let judged = judge(&fleet, &allow_all(&fleet), &view, &State::default(), at(0));
    let aws = Accused::Provider(provider(&fleet, "aws"));
    let verdict = judged.verdicts.iter().find(|v| v.accused == aws).unwrap();
    would_change(verdict, &State::default(), &fleet, at(0))
}

#[test]
fn too_few_vantages_for_any_verdict_are_called_so() {
    let lacks = "too few probers for a verdict: the only vantage outside is in azure: place one in another \
                 provider; `tidegate config check DIR` shows which outages can be detected";
    assert_eq!(of_two_clouds(2, 0), [lacks]);
    let silent =
        "any other verdict needs 2 of its 2 vantages to be eligible, but only 1 are: `tidegate members` says why";
    assert_eq!(of_two_clouds(3, 1), [silent]);
    assert!(of_two_clouds(3, 0)[0].starts_with("it is down when 2 of its 2 eligible vantages, from at least two providers"));
}

#[test]
fn what_the_edges_say_ends_by_itself() {
    let mut w = World::settled(payroll());
    let place = region(&w.fleet, "aws/us-east-1");
    let row = |region, failing: u32| Traffic {
        service: ServiceIx(0),
        region,
        group: GroupIx(0),
        edges: 3,
        erring: 0,
        failing,
        answered: 3 - failing,
        issued: 3_000,
        errors: u64::from(failing) * 1_000,
        slow: 0,
        slow_requests: 0,
        slow_took: Millis(0),
        slow_usual: Millis(0),
    };
    w.traffic = vec![row(place, 3), row(region(&w.fleet, "azure/eastus"), 0)];
    w.tick(500);
    let one = Accused::Endpoint(endpoints_in(&w.fleet, place)[0]);
    let ends = "the passive health check failure of payroll in aws/us-east-1 ends in 60.0 s unless edges see it again";
    assert_eq!(said(&w, one), [ends]);
    assert_eq!(said(&w, Accused::Region(place))[0], ends);
    // One agreeing prober of seven does not make it a probe verdict, so recovery does not wait for the probers.
    w.blind = vec![(vantage(&w.fleet, "outside-1"), place)];
    w.tick(500);
    let (_, output) = w.last.as_ref().unwrap();
    let verdict = output.verdicts.iter().find(|v| v.accused == one).unwrap();
    assert_eq!((verdict.health, verdict.agreeing, verdict.eligible), (Health::Down, 1, 7));
    assert_eq!(said(&w, one), [ends]);
}
