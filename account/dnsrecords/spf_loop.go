package dnsrecords

import (
	"context"
	"slices"
	"strings"

	"bsmtpd/host"
)

// maxLoopSearch is the maximum number of records read in search of an include loop. Receivers stop at maxLookups.
const maxLoopSearch = 5 * maxLookups

// includedDomains returns the normalized targets of a record's include and redirect terms.
func includedDomains(record string) (out []string) {
	for term := range strings.FieldsSeq(record) {
		if name, value := splitTerm(term); name == "include" || name == "redirect" {
			out = append(out, strings.ToLower(value))
		}
	}
	return out
}

// isOwnDomain reports whether the target of a top-level include or redirect is the domain itself. The macros %{d}
// and %{o} expand to it (RFC 7208 section 7.2).
func (s *SPF) isOwnDomain(target string) bool {
	return slices.Contains([]string{strings.ToLower(s.Domain), "%{d}", "%{o}"}, strings.ToLower(strings.TrimSuffix(target, ".")))
}

// leadsBack reports whether including target would make the analyzed record include itself. Unlike walkInclude, it
// also follows invalid records, because Candidates keeps their valid terms.
func (w *spfWalker) leadsBack(target string) bool {
	if w.result.isOwnDomain(target) {
		return true
	}
	seen := []string{target}
	for i := 0; i < min(len(seen), maxLoopSearch) && w.result.LookupError == ""; i++ {
		if strings.Contains(seen[i], "%") {
			continue
		}
		for _, record := range w.lookupRecords(seen[i]) {
			for _, next := range includedDomains(record) {
				if strings.EqualFold(next, w.result.Domain) {
					return true
				}
				if len(seen) < maxLoopSearch && !slices.Contains(seen, next) {
					seen = append(seen, next)
				}
			}
		}
	}
	return false
}

// findLoops records which targets in the published records lead back to the domain.
func (w *spfWalker) findLoops() {
	s := w.result
	targets := includedDomains(strings.Join(s.Records, " "))
	for _, target := range targets[:min(len(targets), maxLoopSearch)] {
		if w.leadsBack(target) {
			s.loops = append(s.loops, target)
		}
	}
}

// UsableInclude returns include if the domain's record can include it, for use with Candidates or Recommended. It
// returns "" if that would create a loop, or if DNS failed, so that the addresses are listed instead.
func (s *SPF) UsableInclude(ctx context.Context, dns host.DNS, include string) string {
	w := newSPFWalker(ctx, dns, s.Domain)
	if include == "" || w.leadsBack(include) || w.result.LookupError != "" {
		return ""
	}
	return include
}
