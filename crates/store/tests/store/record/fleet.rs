//! Tests of the stored sample and probe budget.

use tidegate_domain::{Endpoint, EndpointIx, Fleet, Name, Probing, RegionIx, ServiceIx};
use tidegate_store::record::{RecordError, decode_fleet, encode_fleet};

/// A fleet of three endpoints.
fn with_sample(sample: &[u32]) -> Fleet {
    let name = Name::new("web").unwrap();
    let endpoint = Endpoint { name, service: ServiceIx(0), region: RegionIx(0), host: "web".to_owned(), port: 80 };
    let probing = Probing { budget: Some(500), sample: sample.iter().copied().map(EndpointIx).collect() };
    Fleet { endpoints: vec![endpoint; 3], probing, ..Fleet::default() }
}

#[test]
fn sample_and_budget_round_trip() {
    for fleet in [with_sample(&[]), with_sample(&[0, 2])] {
        assert_eq!(decode_fleet(&encode_fleet(&fleet)), Ok(fleet));
    }
}

#[test]
fn unsorted_or_unknown_sample_is_refused() {
    for sample in [[2, 0], [1, 1], [0, 3]] {
        let decoded = decode_fleet(&encode_fleet(&with_sample(&sample)));
        assert!(matches!(decoded, Err(RecordError::Value { field: "Probing.sample", .. })), "{sample:?}");
    }
}
