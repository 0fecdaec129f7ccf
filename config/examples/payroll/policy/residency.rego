# The example residency policy. It allows a class in exactly the countries that its configuration permits.
#
# Tidegate evaluates it once for each combination of class, destination country and kind of move. config/policy/README.md
# documents `input`. The decision must have exactly the keys `allow` and `reason`. A policy can only narrow
# `input.permitted`: Tidegate never goes beyond that set, whatever the decision says.
package tidegate.residency

import rego.v1

default decision := {"allow": false, "reason": "the residency policy has no rule for this input"}

decision := {"allow": true, "reason": ""} if permitted

decision := {"allow": false, "reason": reason} if {
	not permitted
	reason := sprintf(
		"%s/%s may be in %s only, and %s is not among them",
		[input.service, input.class, concat(", ", input.permitted.countries), input.place.jurisdiction],
	)
}

permitted if input.permitted.anywhere

permitted if input.place.jurisdiction in input.permitted.countries
