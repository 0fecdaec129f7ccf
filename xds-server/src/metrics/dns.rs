//! The metrics of edges, DNS names and DNS servers. All have labels, so a fleet without edges exports none of them.

use super::{HEALTHS, SERIES_MAX, int};
use crate::dns::DnsConnection;
use prometheus::Result;
use std::collections::BTreeSet;
use tidegate_controller::Model;
use tidegate_domain::{DnsPlan, EdgeVerdict, Ingress};
use tidegate_process::metrics::Registry;

/// Returns the number of label sets that it omits.
pub(super) fn export(make: &Registry, model: &Model, connections: &[DnsConnection]) -> Result<i64> {
    let ingress = &model.fleet.ingress;
    verdicts(make, ingress, &model.edge_verdicts)?;
    entries(make, model)?;
    servers(make, ingress, model.generation, connections)?;
    match &model.plan {
        Some(plan) => shares(make, ingress, &plan.dns),
        None => Ok(0),
    }
}

fn entries(make: &Registry, model: &Model) -> Result<()> {
    let unserved =
        make.gauges("group_unserved_names", "DNS names that a live client group cannot serve.", &["group"])?;
    for (group, edge) in model.entries.values().flat_map(|entry| &entry.edges) {
        unserved.with_label_values(&[group]).add(i64::from(edge.failure.is_some()));
    }
    let help = "1 while the users who left an edge of the DNS name have not arrived at another.";
    let missing = make.gauges("name_users_missing", help, &["name"])?;
    for name in model.entries.keys().take(SERIES_MAX) {
        let is_missing = model.missing_users.iter().any(|users| users.name == *name);
        missing.with_label_values(&[name]).set(i64::from(is_missing));
    }
    Ok(())
}

fn verdicts(make: &Registry, ingress: &Ingress, verdicts: &[EdgeVerdict]) -> Result<()> {
    let help = "1 for the verdict on a client group's public addresses, and 0 for the other verdicts.";
    let gauge = make.gauges("group_health", help, &["group", "health"])?;
    for verdict in verdicts {
        // The verdicts are those of the last cycle, which may have run on an earlier configuration.
        let Some(edge) = ingress.edges.get(verdict.edge.at()) else { continue };
        for health in HEALTHS {
            gauge.with_label_values(&[edge.group.as_str(), health.as_str()]).set(i64::from(verdict.health == health));
        }
    }
    Ok(())
}

/// Returns the number of label sets that it omits.
fn shares(make: &Registry, ingress: &Ingress, plan: &DnsPlan) -> Result<i64> {
    let help = "Planned share of a DNS name's answers that lead to a client group.";
    let gauge = make.gauges("name_share_basis_points", help, &["name", "group"])?;
    let mut count = 0_usize;
    for name_plan in &plan.names {
        let Some(name) = ingress.names.get(name_plan.name.at()) else { continue };
        for share in &name_plan.edges {
            let Some(edge) = ingress.edges.get(share.edge.at()) else { continue };
            count += 1;
            if count <= SERIES_MAX {
                gauge.with_label_values(&[name.name.as_str(), edge.group.as_str()]).set(i64::from(share.share.get()));
            }
        }
    }
    Ok(int(count.saturating_sub(SERIES_MAX)))
}

/// Exports a series for every DNS server that a zone lists, so that one which never connects is noticed.
fn servers(make: &Registry, ingress: &Ingress, generation: u64, connections: &[DnsConnection]) -> Result<()> {
    let help = "1 while the DNS server is connected to this server or to one that it reaches.";
    let connected = make.gauges("dns_server_connected", help, &["dns_server"])?;
    let help = "1 while the DNS server is connected, but has not accepted the table of the committed plan.";
    let behind = make.gauges("dns_server_behind", help, &["dns_server"])?;
    let listed = ingress.zones.iter().flat_map(|zone| &zone.servers);
    let names: BTreeSet<&str> = listed.map(|server| server.name.as_str()).collect();
    for name in names {
        let connection = connections.iter().find(|connection| connection.name == name);
        let is_behind = connection.is_some_and(|connection| !connection.is_current(generation));
        connected.with_label_values(&[name]).set(i64::from(connection.is_some()));
        behind.with_label_values(&[name]).set(i64::from(is_behind));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::tests::{fleet_with_zones, plan_with_shares};
    use tidegate_domain::{EdgeIx, Health, Mono};

    fn page(ingress: &Ingress, plan: &DnsPlan, edge_verdicts: &[EdgeVerdict], connections: &[DnsConnection]) -> String {
        let make = Registry::new("tidegate").unwrap();
        verdicts(&make, ingress, edge_verdicts).unwrap();
        assert_eq!(shares(&make, ingress, plan).unwrap(), 0);
        servers(&make, ingress, 7, connections).unwrap();
        make.page().unwrap()
    }

    fn connection(name: &str, acked_generation: u64) -> DnsConnection {
        DnsConnection {
            name: name.to_owned(),
            servers: vec!["server-1".to_owned()],
            version: String::new(),
            acked_generation: Some(acked_generation),
            error: None,
        }
    }

    #[test]
    fn fleet_without_edges_exports_nothing() {
        assert_eq!(page(&Ingress::default(), &DnsPlan::default(), &[], &[connection("dns-aws", 7)]), "");
    }

    #[test]
    fn verdicts_shares_and_dns_servers_are_exported() {
        let ingress = fleet_with_zones().ingress;
        let plan = plan_with_shares(2_500, 7_500).dns;
        let down = EdgeVerdict {
            edge: EdgeIx::from(1_usize),
            health: Health::Down,
            since: Mono(0),
            eligible: 3,
            agreeing: 3,
            votes: Vec::new(),
        };
        let behind = page(&ingress, &plan, &[down], &[connection("dns-aws", 6)]);
        for line in [
            r#"tidegate_group_health{group="edge-us",health="down"} 1"#,
            r#"tidegate_group_health{group="edge-us",health="healthy"} 0"#,
            r#"tidegate_name_share_basis_points{group="edge-de",name="www.a.example"} 2500"#,
            r#"tidegate_dns_server_connected{dns_server="dns-aws"} 1"#,
            r#"tidegate_dns_server_behind{dns_server="dns-aws"} 1"#,
            r#"tidegate_dns_server_connected{dns_server="dns-gcp"} 0"#,
            r#"tidegate_dns_server_behind{dns_server="dns-gcp"} 0"#,
        ] {
            assert!(behind.lines().any(|found| found == line), "{line} is missing: {behind}");
        }
        let current = page(&ingress, &plan, &[], &[connection("dns-aws", 7)]);
        assert!(current.contains(r#"tidegate_dns_server_behind{dns_server="dns-aws"} 0"#), "{current}");
    }
}
