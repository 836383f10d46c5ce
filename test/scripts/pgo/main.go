// Command pgo merges CPU profiles into one for profile-guided optimization (PGO). "make pgo" runs it.
//
//	pgo OUTPUT PROFILE...
package main

import (
	"bytes"
	"fmt"
	"os"
	"path"

	"github.com/google/pprof/profile"
)

const (
	// keptFrames is the number of innermost stack frames from which the compiler takes its call graph.
	keptFrames = 2
	// inputWeight is the total to which each input is scaled, so that a long scenario does not outweigh the others.
	inputWeight = 1_000_000
)

func main() {
	if len(os.Args) < 3 {
		fmt.Fprintln(os.Stderr, "usage: pgo OUTPUT PROFILE...")
		os.Exit(2)
	}
	if err := merge(os.Args[1], os.Args[2:]); err != nil {
		fmt.Fprintln(os.Stderr, "pgo:", err)
		os.Exit(1)
	}
}

func merge(output string, inputs []string) error {
	var profiles []*profile.Profile
	for _, file := range inputs {
		data, err := os.ReadFile(file)
		if err != nil {
			return err
		}
		p, err := profile.ParseData(data)
		if err != nil {
			return fmt.Errorf("%s: %w", file, err)
		}
		if len(p.Sample) == 0 || p.SampleType[0].Type != "samples" {
			return fmt.Errorf("%s has no CPU samples", file)
		}
		profiles = append(profiles, reduce(p))
	}
	merged, err := profile.Merge(profiles)
	if err != nil {
		return err
	}
	var encoded bytes.Buffer
	if err := merged.Write(&encoded); err != nil {
		return err
	}
	return os.WriteFile(output, encoded.Bytes(), 0o644)
}

// reduce returns the parts of p that the compiler uses, without addresses or directories. It modifies p.
func reduce(p *profile.Profile) *profile.Profile {
	var total int64
	for _, s := range p.Sample {
		total += s.Value[0]
	}
	for _, s := range p.Sample {
		*s = profile.Sample{Location: s.Location[:min(len(s.Location), keptFrames)], Value: []int64{s.Value[0] * inputWeight / total}}
	}
	for _, l := range p.Location {
		l.Mapping, l.Address = nil, 0
	}
	for _, f := range p.Function {
		f.Filename = path.Base(f.Filename)
	}
	return &profile.Profile{SampleType: p.SampleType[:1], PeriodType: p.PeriodType, Sample: p.Sample, Location: p.Location, Function: p.Function}
}
