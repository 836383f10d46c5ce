package cluster

import (
	"maps"
	"path"
	"slices"
	"testing"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Mail waits in the log and on the shelf, in clear. Encryption is switched on, and later its key is exchanged.
func TestLogAndShelfLoseTheirOldKeysAndNoMail(t *testing.T) {
	tier.LongUnderRace(t)
	w := newWorld(t)
	w.on(func(_ *host.Host, o *Options) { o.LogBytes = 1 << 20 })
	w.account("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	bring := func() {
		for range 100 {
			body := text(len(bodies), 3000)
			got, err := w.mail(body, "jansen")
			if err != nil {
				t.Fatal(err)
			}
			bodies[got.ID] = body
		}
	}
	for range 2 {
		bring()
		w.cut()
		bring()
		if files, _ := w.node.shelf.Size(); files == 0 {
			t.Fatal("nothing is on the shelf")
		}
		key := w.node.dataKeys.Rotate()
		for steps := 0; !slices.Equal(slices.Collect(maps.Keys(w.node.keysInLog())), []uint32{key}); steps++ {
			if err := w.node.rekeyLog(); err != nil || steps > 1000 {
				t.Fatalf("after %d steps towards key %d: %v: %v", steps, key, w.node.keysInLog(), err)
			}
		}
		for id, body := range bodies {
			if got := w.body("account/jansen", id); got != body {
				t.Fatalf("with key %d body %s is read as %.20q", key, id, got)
			}
		}
	}
}

// Its mail is whole, and the header can be made again: the file is not thrown away for a new key.
func TestAFileWithADamagedHeaderStaysOnTheShelf(t *testing.T) {
	w := newWorld(t)
	w.on(func(_ *host.Host, o *Options) { o.LogBytes = 1 << 20 })
	w.account("jansen", 1<<30)
	for n := range 200 {
		if _, err := w.mail(text(n, 3000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	w.cut()
	w.on(func(*host.Host, *Options) {}) // with no entry in memory
	kept := w.node.shelf.All()[0]
	f, err := w.node.host.FS.OpenReadWrite(path.Join(w.node.shelf.Dir, kept.Name()), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	f.WriteAt([]byte{0xff}, 1)
	f.Close()
	w.node.dataKeys.Rotate()
	for range 50 {
		w.node.rekeyLog()
	}
	if left := w.node.shelf.All(); len(left) == 0 || left[0] != kept || len(left) > 1 && left[1].DataKey == 0 {
		t.Errorf("on the shelf are %v; want %v alone with the old key", left, kept)
	}
}
