package cluster

import (
	"slices"
	"testing"

	"bsmtpd/api/wire"
)

// The status on any node includes the warnings of all members.
func TestStatusIncludesPeerWarnings(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 2, func(o *Options) {
			warning := o.Node + ": a restart would fail"
			o.Warnings = func() wire.Warnings { return wire.Warnings{{Topic: wire.TopicConfig, Text: warning}} }
		})
		for name, n := range tc.nodes {
			all, err := n.Status(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			for _, m := range all {
				if !slices.Contains(m.Self.Warnings, m.Node+": a restart would fail") || !slices.Contains(m.Self.WarningTopics, wire.TopicConfig) {
					t.Errorf("%s reports these warnings for %s: %q", name, m.Node, m.Self.Warnings)
				}
			}
		}
	})
}
