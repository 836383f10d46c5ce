package cluster

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/migrate"
	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/record"
	"bsmtpd/mail"
)

// This test must not be parallel: it replaces machine.RecordKinds, which the nodes of other tests read.
func TestDowngradesNameTheNewerDataThatTheyRefuse(t *testing.T) {
	notes := record.OfCluster("test/", "<id>", "test notes", record.LastDowngradable+1, record.Reported, record.Refused)
	defer func(old record.Kinds) { machine.RecordKinds = old }(machine.RecordKinds)
	machine.RecordKinds = slices.Concat(machine.RecordKinds, record.Kinds{notes})
	wantRefusal := func(_ any, err error) {
		t.Helper()
		if mail.KindOf(err) != mail.Conflict || !strings.Contains(err.Error(), notes.Name) {
			t.Errorf("the downgrade returned %v", err)
		}
	}
	fx := &fixture{t: t, disk: legacyDisk(t)}
	fx.start(false)
	fx.must(fx.node.writeLocal(func(tx kv.Tx) error { return tx.Set([]byte("test/1"), nil) }))
	wantRefusal(fx.node.Downgrade(t.Context(), "test"))
	fx.must(errors.Join(fx.node.db.Flush(), fx.node.Close()))

	h, o := offlineOptions(fx.disk, "/data", "n1")
	wantRefusal(DowngradeDir(t.Context(), h, o.Dir, ""))
	wantRefusal(migrate.Downgrade(h, o.Dir, fx.node.Identity())) // as on a node with peers
	if id, _, err := datadir.LoadIdentity(h, o.Dir, "", false); err != nil || id.Format != datadir.Format {
		t.Errorf("the directory has format %d, %v", id.Format, err)
	}
}
