# Tests of the example residency policy: `tidegate policy check` runs every rule whose name begins with `test_`.
package tidegate.residency_test

import rego.v1

import data.tidegate.residency

request(country, permitted) := {
	"version": 1,
	"service": "payroll",
	"class": "eu",
	"priority": 0,
	"client_can_set": false,
	"permitted": permitted,
	"place": {"jurisdiction": country, "providers": ["aws"]},
	"kind": "safety",
}

eu := {"anywhere": false, "countries": ["DE", "NL"]}

test_permitted_country_is_allowed if {
	residency.decision.allow with input as request("DE", eu)
	residency.decision.allow with input as request("NL", eu)
}

test_forbidden_country_is_denied_with_a_reason if {
	result := residency.decision with input as request("BE", eu)
	not result.allow
	result.reason == "payroll/eu may be in DE, NL only, and BE is not among them"
}

test_forbidden_country_is_denied_for_every_kind_of_move if {
	every kind in ["safety", "voluntary", "economic"] {
		result := residency.decision with input as object.union(request("BE", eu), {"kind": kind})
		not result.allow
	}
}

test_unrestricted_class_is_allowed_anywhere if {
	residency.decision.allow with input as request("BE", {"anywhere": true, "countries": []})
}

test_empty_input_is_denied if {
	result := residency.decision with input as {}
	not result.allow
}
