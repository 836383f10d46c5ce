package cluster

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"bsmtpd/cluster/atrest"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// text is a body of a length that no other has.
func text(n, length int) string {
	return fmt.Sprintf("%d ", n) + strings.Repeat(string(rune('a'+n%26)), length)
}

// atHome is how many chunks rows hold, and how many the log.
func (w *world) atHome() (home, away int) {
	w.t.Helper()
	var err error
	for _, v := range w.node.Rows().Scan([]byte("b/"), []byte("b0"), &err) {
		if v[0] == 0 {
			home++
		} else {
			away++
		}
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return home, away
}

func TestMailStaysInTheLogUntilThatIsCut(t *testing.T) {
	w := newWorld(t)
	w.account("jansen", 1<<30)
	const every = 3 // one of so many is not sent
	var last mail.ID
	for n := range every * trailingLogs {
		got, err := w.mail(text(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		if n == 4*every {
			last = got.ID
		}
		if n%every != 0 {
			w.delivered(got.ID)
		}
	}
	if home, away := w.atHome(); home != 0 || away != trailingLogs {
		t.Fatalf("%d bodies are in rows and %d in the log; all are to be in the log", home, away)
	}
	w.node.snapshot()
	home, away := w.atHome()
	if home == 0 || away == 0 || home+away != trailingLogs {
		t.Errorf("%d bodies are in rows and %d in the log", home, away)
	}
	if got := w.body("account/jansen", last); got != text(4*every, 1000) {
		t.Errorf("a body came home as %.20q", got)
	}
}

func TestBodiesComeHomeThroughPowerCutsAndWhileTheyAreRead(t *testing.T) {
	tier.LongUnderRace(t)
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { comeHome(t, seed) })
	}
}

func comeHome(t *testing.T, seed uint64) {
	w := newWorld(t)
	w.account("jansen", 1<<30)
	rng := rand.New(rand.NewPCG(seed, 1))
	bodies := map[mail.ID]string{}
	for round := range 3 {
		for n := range 40 + rng.IntN(60) {
			length := rng.IntN(3000)
			if rng.IntN(15) == 0 {
				length = spool.ChunkBytes + rng.IntN(2*spool.ChunkBytes) // several chunks, some in later segments
			}
			got, err := w.mail(text(n, length), "jansen")
			if err != nil {
				t.Fatal(err)
			}
			bodies[got.ID] = text(n, length)
		}
		for id := range bodies {
			if rng.IntN(3) == 0 {
				delete(bodies, id)
				w.delivered(id)
			}
		}
		before := w.hash()
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.node.snapshot()
			w.node.tidy(round%2 == 1)
		}()
		for id, body := range bodies {
			if got := w.body("account/jansen", id); got != body {
				t.Fatalf("round %d: body %s is read as %.20q while the log is cut", round, id, got)
			}
		}
		if rng.IntN(3) > 0 {
			<-done
		}
		if got := w.hash(); got != before {
			t.Fatalf("round %d: the rows that replicas share are not what they were before the cut", round)
		}
		after := w.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 7))})
		<-done // the old world goes on to its end
		w.node.Close()
		w.disk = after
		w.start(false)
		for id, body := range bodies {
			if got := w.body("account/jansen", id); got != body {
				t.Fatalf("round %d: body %s is read as %.20q after a power cut", round, id, got)
			}
		}
	}
	w.cut()
	w.node.tidy(true)
	var strays []uint64
	var err error
	first := w.first()
	for k := range w.node.Rows().Scan([]byte("own/s/"), []byte("own/s0"), &err) {
		if at := binary.BigEndian.Uint64(k[4:]); at < first && !w.node.shelf.Has(at) {
			strays = append(strays, at)
		}
	}
	if len(strays) > 0 || err != nil {
		t.Errorf("rows of chunks in entries that were cut are left: %v, %v", strays, err)
	}
	if err := w.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, _ := w.options(false)
	report, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil)
	if err != nil || !report.OK() {
		t.Errorf("verify finds %+v, %v", report, err)
	}
}

// A large body comes in several entries, and parts may end between them.
func TestNothingIsLeftBehindWhereMailComesHomeInManyParts(t *testing.T) {
	w := newWorld(t)
	w.on(func(_ *host.Host, o *Options) { o.LogBytes = 64 << 20 })
	w.account("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	for n := range 24 {
		body := text(n, 1000+n%3*spool.ChunkBytes*3/2)
		got, err := w.mail(body, "jansen")
		if err != nil {
			t.Fatal(err)
		}
		bodies[got.ID] = body
	}
	last, err := w.node.logs.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range [][2]uint64{{0, last / 3}, {last / 3, last}} { // as two files of the log
		if err := w.node.bringParts(part[0], part[1], false, 1); err != nil {
			t.Fatal(err)
		}
		if waits, err := w.node.Spool().Bodies().BytesInLog(part[0], part[1]); waits != 0 || err != nil {
			t.Errorf("%d bytes are still in entries %d to %d, %v", waits, part[0]+1, part[1], err)
		}
	}
	if _, away := w.atHome(); away != 0 {
		t.Errorf("%d chunks are still in the log", away)
	}
	for id, body := range bodies {
		if got := w.body("account/jansen", id); got != body {
			t.Errorf("body %s came home as %.20q", id, got)
		}
	}
}
