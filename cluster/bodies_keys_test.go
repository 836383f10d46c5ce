package cluster

import (
	"maps"
	"slices"
	"testing"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Mail waits in the log and on the shelf, in clear. Encryption is switched on, and later its key is exchanged.
func TestLogAndShelfLoseTheirOldKeysAndNoMail(t *testing.T) {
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
		key := w.node.dataKeys.Begin()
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
