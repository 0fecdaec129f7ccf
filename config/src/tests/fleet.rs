//! Tests of the `Fleet` document.

use super::*;

/// The example `minimal` in short form.
pub(super) const SHORT: &str = "\
apiVersion: tidegate/v1
kind: Fleet
name: shop
spec:
  providers: [aws, azure]
  areas: { europe: { rings: [[europe]] } }
  regions:
    aws/eu-west-1: { jurisdiction: IE, area: europe, capacity: 200 rps, costPerMillion: $0.30 }
    azure/westeurope: { jurisdiction: NL, area: europe, capacity: 200 rps, costPerMillion: $0.40 }
  clientGroups: { edge: { area: europe, jurisdiction: NL } }
  vantages:
    aws-1: { region: aws/eu-west-1, gossip: 127.0.11.101:7946 }
    azure-1: { region: azure/westeurope, gossip: 127.0.21.101:7946 }
  services:
    shop:
      listener: { name: public, address: 127.0.0.1, port: 10000 }
      healthCheck: { http: { path: /healthz } }
      endpoints:
        - { region: aws/eu-west-1, host: 127.0.11.11, port: 8080 }
        - { region: azure/westeurope, host: 127.0.21.11, port: 8080 }
";

fn load_text(text: &str) -> Result<Loaded, Diagnostics> {
    load_documents(vec![("fleet.yaml".to_owned(), text.to_owned())])
}

#[test]
fn fleet_document_has_the_revision_of_its_separate_documents() {
    let separate = load_text(include_str!("../../examples/minimal/fleet.yaml")).unwrap();
    assert_eq!(load_text(SHORT).unwrap().fleet, separate.fleet);
}

#[test]
fn mistake_in_a_fleet_document_is_one_error_at_its_own_line_and_key() {
    let second = "---\napiVersion: tidegate/v1\nkind: Provider\nname: aws\n";
    for (text, expected) in [
        (SHORT.replace("[aws, azure]", "[aws, azur]"), "9: spec.regions.azure/westeurope: there is no Provider"),
        (SHORT.replace("IE, area: europe", "IE, area: eurpe"), "8: spec.regions.aws/eu-west-1.area: there is no Area"),
        (SHORT.replace("port: 10000", "port: 0"), "16: spec.services.shop.listener.port: 0 is not"),
        (SHORT.replace("clientGroups", "clientGroup"), "10: spec.clientGroup: unknown key"),
        (SHORT.replace("healthCheck", "healthChek"), "17: spec.services.shop.healthChek: unknown key"),
        (SHORT.replace("azure-1:", "aws-1:"), "duplicate key `aws-1`"),
        (format!("{SHORT}{second}"), "24: name: Provider `aws` is declared twice, first at fleet.yaml:5"),
    ] {
        let errors = load_text(&text).unwrap_err();
        assert!(errors.errors() == 1 && errors.to_string().contains(expected), "{expected}:\n{errors}");
    }
}
