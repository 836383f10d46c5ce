package staff

import (
	"slices"

	"bsmtpd/api/wire"
)

// sortChecks divides the checks of the diagnosis into Problems and Passed. It omits a check that repeats the failure
// of a more severe or an earlier one.
func (p *accountPage) sortChecks() {
	p.quoted = map[int]bool{}
	collect := func(verdicts ...wire.Verdict) (checks []wire.Check) {
		for _, c := range p.Diagnosis.Checks {
			if slices.Contains(verdicts, c.Verdict) && !p.IsQuoted(c.FailureID) {
				checks = append(checks, c)
				p.quoted[c.FailureID] = isProblem(c) // passed checks are collapsed
			}
		}
		return checks
	}
	p.Problems = append(collect(wire.Bad), collect(wire.Warn)...)
	p.Passed = collect(wire.OK, wire.Skipped)
}

// IsQuoted reports whether one of the Problems shows the failure with this ID.
func (p *accountPage) IsQuoted(failureID int) bool { return failureID != 0 && p.quoted[failureID] }

// Banner returns the SMTP banner of the customer's server, or "" if one of the Problems shows it as a rejection.
func (p *accountPage) Banner() string {
	if slices.ContainsFunc(p.Diagnosis.Checks, func(c wire.Check) bool { return c.Name == "banner" && p.IsQuoted(c.FailureID) }) {
		return ""
	}
	return p.Diagnosis.Banner
}
