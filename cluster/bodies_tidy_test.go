package cluster

import (
	"path"
	"strings"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// delivered is what a session tells of mail that its customer has taken.
func (w *world) delivered(ids ...mail.ID) {
	w.t.Helper()
	var all []spool.Result
	for _, id := range ids {
		all = append(all, spool.Result{ID: id, To: []spool.RecipientResult{{Address: "info@jansen.example", Status: spool.Sent}}})
	}
	if _, err := w.node.Settle(w.t.Context(), spool.Settle{Queue: "account/jansen", Results: all}); err != nil {
		w.t.Fatal(err)
	}
}

// shelvedMail is a world whose log was cut while all mail in it waits.
func shelvedMail(t *testing.T) (w *world, ids []mail.ID) {
	w = newWorld(t)
	w.account("jansen", 1<<30)
	for n := range 3 * trailingLogs {
		got, err := w.mail(text(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		ids = append(ids, got.ID)
	}
	w.node.snapshot()
	return w, ids
}

func (w *world) reads(ids []mail.ID, from int) {
	w.t.Helper()
	for n, id := range ids {
		if got := w.body("account/jansen", id); n >= from && got != text(n, 1000) {
			w.t.Fatalf("body %d is read as %.20q", n, got)
		}
	}
}

// A customer is away for weeks, and more mail comes for others than the log keeps.
func TestMailThatWaitsForLongIsWrittenOnce(t *testing.T) {
	w, ids := shelvedMail(t)
	files, bytes := w.node.shelf.Size()
	home, _ := w.atHome()
	if w.first() == 1 || files == 0 || bytes == 0 || home != 0 {
		t.Fatalf("the log begins at %d; %d files are kept, and %d bodies were written again", w.first(), files, home)
	}
	w.reads(ids, 0)
	w.crash(1)
	w.start(false)
	w.reads(ids, 0)

	half := len(ids) / 2
	for at := 0; at < half; at += 3 { // two of three in the older files
		w.delivered(ids[at], ids[at+1])
		ids[at], ids[at+1] = ids[at+2], ids[at+2]
	}
	w.node.tidy(false)
	now, _ := w.node.shelf.Size()
	if home, _ := w.atHome(); now >= files || now == 0 || home == 0 {
		t.Errorf("%d of %d files are still kept, and %d bodies came home", now, files, home)
	}
	w.reads(ids, half+3)
	w.crash(2)
	w.start(false)
	w.reads(ids, half+3)
	if names, err := w.disk.List("/data/" + datadir.RetainedDir); err != nil || len(names) != now {
		t.Errorf("%d files are kept, and there are %q, %v", now, names, err)
	}
}

func TestAKeptFileThatIsLostIsNoticedAtTheStart(t *testing.T) {
	w, _ := shelvedMail(t)
	if err := w.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, o := w.options(false)
	if r, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil); err != nil || !r.OK() {
		t.Fatalf("verify finds %+v, %v", r, err)
	}
	names, err := w.disk.List("/data/" + datadir.RetainedDir)
	if err != nil || len(names) == 0 {
		t.Fatal(names, err)
	}
	if err := w.disk.Remove(path.Join("/data", datadir.RetainedDir, names[0])); err != nil {
		t.Fatal(err)
	}
	if r, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil); err != nil || !r.BlocksStart() {
		t.Errorf("verify finds %+v, %v", r, err)
	}
	if _, err := Open(h, o); err == nil || !strings.Contains(err.Error(), names[0]) {
		t.Errorf("the node starts: %v", err)
	}
}
