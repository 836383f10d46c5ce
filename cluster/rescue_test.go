package cluster

import (
	"path"
	"testing"

	"bsmtpd/cluster/disk/datadir"
)

func TestRescueIsRefusedWhileAMajorityRuns(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		n1, n2, n3 := tc.nodes["n1"], tc.nodes["n2"], tc.nodes["n3"]
		tc.waitConverged()
		n1.Close()
		// The members are recognized by their keys, although the stopped node does not know their new CA.
		if _, err := tc.leader().RotateCA(t.Context(), "op", ""); err != nil {
			t.Fatal(err)
		}
		h, opts := tc.options(n1)
		check := func() error { return CheckQuorumLost(t.Context(), h, opts.Dir, n1.name) }
		wantRefusal(t, check(), "is still running (n2, n3)", "--force")
		n3.Close()
		wantRefusal(t, check(), "still running (n2)", "Start this node")
		n2.Close()
		if err := check(); err != nil {
			t.Error("the majority is gone:", err)
		}
		if err := h.FS.Remove(path.Join(opts.Dir, datadir.CertificateName)); err != nil {
			t.Fatal(err)
		}
		if check() == nil {
			t.Error("the check passes although the members cannot be asked")
		}
	})
}
