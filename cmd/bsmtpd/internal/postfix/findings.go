package postfix

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Finding is something in the configuration that was not translated, or not exactly.
type Finding struct {
	Position
	Text string

	// Name is set for a problem: a finding that can affect routing, TLS, recipients or relaying. It is "GROUP" or
	// "GROUP:SUBJECT". A finding without a name is a note.
	Name     string
	Accepted bool
}

// report collects the findings of a configuration.
type report struct {
	findings []Finding
	reported map[Finding]bool
	accepted map[string]bool // the accepted names and groups; true once one has matched a problem
}

// Accept sets the names and groups of the problems that the operator accepts.
func (r *report) Accept(names []string) {
	r.accepted = map[string]bool{}
	for _, name := range names {
		r.accepted[strings.ToLower(name)] = false
	}
}

// UnusedAcceptances returns the arguments of Accept that have matched no problem.
func (r *report) UnusedAcceptances() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(r.accepted)), func(name string) bool { return r.accepted[name] })
}

// Problemf records a problem, and reports whether the operator has accepted it.
func (r *report) Problemf(at Position, name, format string, args ...any) (accepted bool) {
	group, _, _ := strings.Cut(name, ":")
	for _, key := range []string{strings.ToLower(name), strings.ToLower(group)} {
		if _, ok := r.accepted[key]; ok {
			r.accepted[key], accepted = true, true
		}
	}
	r.add(Finding{at, fmt.Sprintf(format, args...), name, accepted})
	return accepted
}

// Notef records a note.
func (r *report) Notef(at Position, format string, args ...any) {
	r.add(Finding{Position: at, Text: fmt.Sprintf(format, args...)})
}

func (r *report) add(f Finding) {
	if r.reported == nil {
		r.reported = map[Finding]bool{}
	}
	if !r.reported[f] {
		r.reported[f] = true
		r.findings = append(r.findings, f)
	}
}

// Findings returns the findings so far, sorted by file and line.
func (r *report) Findings() []Finding {
	return slices.SortedStableFunc(slices.Values(r.findings), func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.File, b.File), a.Line-b.Line)
	})
}
