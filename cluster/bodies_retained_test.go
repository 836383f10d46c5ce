package cluster

import (
	"path"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// markDelivered settles messages as delivered.
func (fx *fixture) markDelivered(ids ...mail.ID) {
	fx.t.Helper()
	var all []spool.Result
	for _, id := range ids {
		all = append(all, spool.Result{ID: id, To: []spool.RecipientResult{{Address: "info@jansen.example", Status: spool.Sent}}})
	}
	if _, err := fx.node.Settle(fx.t.Context(), spool.Settle{Queue: "account/jansen", Results: all}); err != nil {
		fx.t.Fatal(err)
	}
}

// newRetainedFixture returns a fixture whose log was truncated while all its mail was queued, so that the segments
// are retained.
func newRetainedFixture(t *testing.T) (fx *fixture, ids []mail.ID) {
	fx = newFixture(t)
	fx.addAccount("jansen", 1<<30)
	for n := range 3 * trailingLogs {
		got, err := fx.sendMail(testBody(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, got.ID)
	}
	fx.node.takeSnapshot()
	return fx, ids
}

func (fx *fixture) wantReadable(ids []mail.ID, from int) {
	fx.t.Helper()
	for n, id := range ids {
		if got := fx.readBody("account/jansen", id); n >= from && got != testBody(n, 1000) {
			fx.t.Fatalf("body %d is read as %.20q", n, got)
		}
	}
}

// Mail that outlasts the log, as for a customer who is offline for hours, stays in retained segments and is not
// copied.
func TestMailThatWaitsForLongIsWrittenOnce(t *testing.T) {
	t.Parallel()
	fx, ids := newRetainedFixture(t)
	files, bytes := fx.node.retained.Size()
	inState, _ := fx.countChunks()
	if fx.firstIndex() == 1 || files == 0 || bytes == 0 || inState != 0 {
		t.Fatalf("the log begins at %d; %d files are kept, and %d bodies were written again", fx.firstIndex(), files, inState)
	}
	fx.wantReadable(ids, 0)
	fx.crash(1)
	fx.start(false)
	fx.wantReadable(ids, 0)

	half := len(ids) / 2
	for at := 0; at < half; at += 3 { // deliver two thirds of the mail in the older segments
		fx.markDelivered(ids[at], ids[at+1])
		ids[at], ids[at+1] = ids[at+2], ids[at+2]
	}
	fx.node.pruneRetained(false)
	now, _ := fx.node.retained.Size()
	if inState, _ := fx.countChunks(); now >= files || now == 0 || inState == 0 {
		t.Errorf("%d of %d files are still kept, and %d bodies came home", now, files, inState)
	}
	fx.wantReadable(ids, half+3)
	fx.crash(2)
	fx.start(false)
	fx.wantReadable(ids, half+3)
	if names, err := fx.disk.List("/data/" + datadir.RetainedDir); err != nil || len(names) != now {
		t.Errorf("%d files are kept, and there are %q, %v", now, names, err)
	}
}

func TestMissingRetainedSegmentIsDetectedAtStart(t *testing.T) {
	t.Parallel()
	fx, _ := newRetainedFixture(t)
	if err := fx.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, o := fx.options(false)
	if r, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil); err != nil || !r.OK() {
		t.Fatalf("verify finds %+v, %v", r, err)
	}
	names, err := fx.disk.List("/data/" + datadir.RetainedDir)
	if err != nil || len(names) == 0 {
		t.Fatal(names, err)
	}
	if err := fx.disk.Remove(path.Join("/data", datadir.RetainedDir, names[0])); err != nil {
		t.Fatal(err)
	}
	if r, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil); err != nil || !r.BlocksStart() {
		t.Errorf("verify finds %+v, %v", r, err)
	}
	if _, err := Open(h, o); err == nil || !strings.Contains(err.Error(), names[0]) {
		t.Errorf("the node starts: %v", err)
	}
}
