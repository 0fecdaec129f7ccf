package tidegate.residency

import rego.v1

default decision := {"allow": true, "reason": ""}

decision := {"allow": false, "reason": "not permitted"} if not permitted

decision := {"allow": false, "reason": data.tidegate.banned.reason} if {
	permitted
	input.kind == "economic"
	input.place.jurisdiction in data.tidegate.banned.countries
}

permitted if input.permitted.anywhere

permitted if input.place.jurisdiction in input.permitted.countries
