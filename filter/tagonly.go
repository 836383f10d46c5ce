package filter

import (
	"slices"

	"bsmtpd/filter/policy"
)

// The findings of moves and votes come from what users do in passing. They can tag a message, and have no other effect.

func isTagOnly(f policy.Finding) bool { return f.Stage == movesStage || f.Stage == votesStage }

// withoutTagOnly returns the findings that result from neither moves nor votes, and whether there were others.
func withoutTagOnly(findings []policy.Finding) (rest []policy.Finding, found bool) {
	if !slices.ContainsFunc(findings, isTagOnly) {
		return findings, false
	}
	return slices.DeleteFunc(slices.Clone(findings), isTagOnly), true
}

// limitToTag returns rules under which moves and votes can make a message tagged, but not quarantined or rejected. The
// user would not find it in Junk, and could not correct the mistake.
func limitToTag(rules *policy.Rules, findings []policy.Finding) *policy.Rules {
	rest, found := withoutTagOnly(findings)
	if !found {
		return rules
	}
	limited, limit := *rules, max(rules.Decide(rest).Verdict, policy.Tag)
	limited.Spam, limited.Certain = min(rules.Spam, limit), min(rules.Certain, limit)
	return &limited
}

// totalScore returns the sum of the points, except those of a scanner's allowlist, which nothing may outweigh.
func totalScore(findings []policy.Finding) (total float64) {
	for _, f := range findings {
		if f.Class == policy.Scored && f.Score != scannerAllowScore {
			total += f.Score
		}
	}
	return total
}
