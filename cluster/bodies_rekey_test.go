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

// Plaintext mail in the log and in retained segments stays readable when encryption is enabled, and again when the
// data key is rotated.
func TestRekeyingSegmentsLosesNoMail(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := newFixture(t)
	fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes = 1 << 20 })
	fx.addAccount("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	enqueue := func() {
		for range 100 {
			body := testBody(len(bodies), 3000)
			got, err := fx.sendMail(body, "jansen")
			if err != nil {
				t.Fatal(err)
			}
			bodies[got.ID] = body
		}
	}
	for range 2 {
		enqueue()
		fx.truncateLog()
		enqueue()
		if files, _ := fx.node.retained.Size(); files == 0 {
			t.Fatal("no segments are retained")
		}
		key := fx.node.dataKeys.Rotate()
		for steps := 0; !slices.Equal(slices.Collect(maps.Keys(fx.node.logBytesByKey())), []uint32{key}); steps++ {
			if err := fx.node.rekeyLog(); err != nil || steps > 1000 {
				t.Fatalf("after %d steps towards key %d: %v: %v", steps, key, fx.node.logBytesByKey(), err)
			}
		}
		for id, body := range bodies {
			if got := fx.readBody("account/jansen", id); got != body {
				t.Fatalf("with key %d body %s is read as %.20q", key, id, got)
			}
		}
	}
}

// Rekeying must not delete a segment with a damaged header, because its mail is intact and the header can be
// reconstructed.
func TestSegmentWithDamagedHeaderStaysRetained(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes = 1 << 20 })
	fx.addAccount("jansen", 1<<30)
	for n := range 200 {
		if _, err := fx.sendMail(testBody(n, 3000), "jansen"); err != nil {
			t.Fatal(err)
		}
	}
	fx.truncateLog()
	fx.restartWith(func(*host.Host, *Options) {}) // empties the entry cache
	kept := fx.node.retained.All()[0]
	f, err := fx.node.host.FS.OpenReadWrite(path.Join(fx.node.retained.Dir, kept.Name()), vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	f.WriteAt([]byte{0xff}, 1)
	f.Close()
	fx.node.dataKeys.Rotate()
	for range 50 {
		fx.node.rekeyLog()
	}
	if left := fx.node.retained.All(); len(left) == 0 || left[0] != kept || len(left) > 1 && left[1].DataKey == 0 {
		t.Errorf("retained segments are %v; want only %v with the old key", left, kept)
	}
}
