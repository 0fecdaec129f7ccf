//! The JSON schema of the configuration files, generated from the types that parse them.

use crate::raw::{
    AccessSpec, AreaSpec, BudgetSpec, CellSpec, ClientGroupSpec, ClusterSpec, ControlPlaneSpec, DnsNameSpec,
    DnsZoneSpec, EconomicsSpec, FleetSpec, PlacementSpec, PolicySpec, PoolSpec, ProviderSpec, ReferenceSpec,
    RegionSpec, RulesSpec, ServiceSpec, SidecarSpec, TariffSpec, VantageSpec, WorkloadKindSpec, WorkloadSpec,
};
use schemars::SchemaGenerator;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

/// The schema of one document (JSON Schema 2020-12). A file may hold several documents.
#[must_use]
pub fn json_schema() -> Value {
    let mut generator: SchemaGenerator = SchemaSettings::draft2020_12().into_generator();
    let kinds = [
        ("Provider", generator.subschema_for::<ProviderSpec>()),
        ("Area", generator.subschema_for::<AreaSpec>()),
        ("Region", generator.subschema_for::<RegionSpec>()),
        ("Service", generator.subschema_for::<ServiceSpec>()),
        ("Vantage", generator.subschema_for::<VantageSpec>()),
        ("Reference", generator.subschema_for::<ReferenceSpec>()),
        ("ClientGroup", generator.subschema_for::<ClientGroupSpec>()),
        ("Rules", generator.subschema_for::<RulesSpec>()),
        ("Policy", generator.subschema_for::<PolicySpec>()),
        ("Economics", generator.subschema_for::<EconomicsSpec>()),
        ("Pool", generator.subschema_for::<PoolSpec>()),
        ("Workload", generator.subschema_for::<WorkloadSpec>()),
        ("Budget", generator.subschema_for::<BudgetSpec>()),
        ("Tariff", generator.subschema_for::<TariffSpec>()),
        ("Cluster", generator.subschema_for::<ClusterSpec>()),
        ("Placement", generator.subschema_for::<PlacementSpec>()),
        ("WorkloadKind", generator.subschema_for::<WorkloadKindSpec>()),
        ("Sidecar", generator.subschema_for::<SidecarSpec>()),
        ("ControlPlane", generator.subschema_for::<ControlPlaneSpec>()),
        ("Cell", generator.subschema_for::<CellSpec>()),
        ("DnsName", generator.subschema_for::<DnsNameSpec>()),
        ("DnsZone", generator.subschema_for::<DnsZoneSpec>()),
        ("Access", generator.subschema_for::<AccessSpec>()),
        ("Fleet", generator.subschema_for::<FleetSpec>()),
    ];
    let mut definitions = Value::Object(generator.take_definitions(true));
    let documents: Vec<Value> =
        kinds.iter().map(|(kind, spec)| document(kind, spec.as_value(), &definitions)).collect();
    for (spec, key, old) in crate::spelling::KEY_ALIASES {
        add_alias(&mut definitions[spec], key, old);
    }
    json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "A Tidegate configuration document, apiVersion tidegate/v1",
        "oneOf": documents,
        "$defs": definitions,
    })
}

/// Allows `old` in place of `key`, but not both. `schemars` ignores serde's aliases.
fn add_alias(spec: &mut Value, key: &str, old: &str) {
    let mut property = spec["properties"][key].clone();
    property["description"] = json!(format!("Older spelling of `{key}`."));
    property["deprecated"] = json!(true);
    spec["properties"][old] = property;
    spec["dependentSchemas"][old] = json!({ "not": { "required": [key] } });
    if let Some(required) = spec.get_mut("required").and_then(Value::as_array_mut)
        && let Some(at) = required.iter().position(|name| name == key)
    {
        required.remove(at);
        spec["anyOf"] = json!([{ "required": [key] }, { "required": [old] }]);
    }
}

fn document(kind: &str, spec: &Value, definitions: &Value) -> Value {
    let mut required = vec!["apiVersion", "kind", "name"];
    let spec_has_required_keys = definitions[format!("{kind}Spec")].get("required").is_some();
    if spec_has_required_keys {
        required.push("spec");
    }
    let part = "[a-z0-9][a-z0-9._-]{0,62}";
    let name = match kind {
        "Region" | "Pool" | "Workload" => format!("^{part}/{part}$"),
        // A Placement is named after the class that it serves, but a worker has a plain name.
        "Placement" => format!("^{part}(/{part})?$"),
        "DnsName" | "DnsZone" | "WorkloadKind" => "^[a-z0-9][a-z0-9.-]{0,252}$".to_owned(),
        _ => format!("^{part}$"),
    };
    json!({
        "type": "object",
        "additionalProperties": false,
        "required": required,
        "properties": {
            "apiVersion": { "const": crate::API_VERSION },
            "kind": { "const": kind },
            "name": { "type": "string", "pattern": name },
            "spec": spec,
        },
    })
}
