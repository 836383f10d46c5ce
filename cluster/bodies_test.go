package cluster

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// testBody returns a body of about length bytes that is unique to n.
func testBody(n, length int) string {
	return fmt.Sprintf("%d ", n) + strings.Repeat(string(rune('a'+n%26)), length)
}

// countChunks returns the number of body chunks in the state store and in the log.
func (fx *fixture) countChunks() (inState, inLog int) {
	fx.t.Helper()
	var err error
	for _, v := range fx.node.StateStore().Scan([]byte("b/"), []byte("b0"), &err) {
		if v[0] == 0 {
			inState++
		} else {
			inLog++
		}
	}
	if err != nil {
		fx.t.Fatal(err)
	}
	return inState, inLog
}

func TestMailStaysInLogUntilTruncation(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	const every = 3 // every third message stays queued
	var last mail.ID
	for n := range every * trailingLogs {
		got, err := fx.sendMail(testBody(n, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		if n == 4*every {
			last = got.ID
		}
		if n%every != 0 {
			fx.markDelivered(got.ID)
		}
	}
	if inState, inLog := fx.countChunks(); inState != 0 || inLog != trailingLogs {
		t.Fatalf("%d bodies are in rows and %d in the log; all are to be in the log", inState, inLog)
	}
	fx.node.takeSnapshot()
	inState, inLog := fx.countChunks()
	if inState == 0 || inLog == 0 || inState+inLog != trailingLogs {
		t.Errorf("%d bodies are in rows and %d in the log", inState, inLog)
	}
	if got := fx.readBody("account/jansen", last); got != testBody(4*every, 1000) {
		t.Errorf("a body came home as %.20q", got)
	}
}

func TestCopyOutSurvivesPowerCutsAndConcurrentReads(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	for seed := range uint64(3) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { testCopyOut(t, seed) })
	}
}

func testCopyOut(t *testing.T, seed uint64) {
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<30)
	rng := rand.New(rand.NewPCG(seed, 1))
	bodies := map[mail.ID]string{}
	for round := range 3 {
		for n := range 40 + rng.IntN(60) {
			length := rng.IntN(3000)
			if rng.IntN(15) == 0 {
				length = spool.ChunkBytes + rng.IntN(2*spool.ChunkBytes) // several chunks, some in later segments
			}
			got, err := fx.sendMail(testBody(n, length), "jansen")
			if err != nil {
				t.Fatal(err)
			}
			bodies[got.ID] = testBody(n, length)
		}
		for id := range bodies {
			if rng.IntN(3) == 0 {
				delete(bodies, id)
				fx.markDelivered(id)
			}
		}
		before := fx.hash()
		done := make(chan struct{})
		go func() {
			defer close(done)
			fx.node.takeSnapshot()
			fx.node.pruneRetained(round%2 == 1)
		}()
		for id, body := range bodies {
			if got := fx.readBody("account/jansen", id); got != body {
				t.Fatalf("round %d: body %s is read as %.20q while the log is cut", round, id, got)
			}
		}
		if rng.IntN(3) > 0 {
			<-done
		}
		if got := fx.hash(); got != before {
			t.Fatalf("round %d: the rows that replicas share are not what they were before the cut", round)
		}
		after := fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 7))})
		<-done // let the old node finish on the old disk
		fx.node.Close()
		fx.disk = after
		fx.start(false)
		for id, body := range bodies {
			if got := fx.readBody("account/jansen", id); got != body {
				t.Fatalf("round %d: body %s is read as %.20q after a power cut", round, id, got)
			}
		}
	}
	fx.truncateLog()
	fx.node.pruneRetained(true)
	var logChunks []uint64
	var err error
	first := fx.firstIndex()
	for k := range fx.node.StateStore().Scan([]byte("own/s/"), []byte("own/s0"), &err) {
		if at := binary.BigEndian.Uint64(k[4:]); at < first && !fx.node.retained.Has(at) {
			logChunks = append(logChunks, at)
		}
	}
	if len(logChunks) > 0 || err != nil {
		t.Errorf("rows of chunks in entries that were cut are left: %v, %v", logChunks, err)
	}
	if err := fx.node.Close(); err != nil {
		t.Fatal(err)
	}
	h, _ := fx.options(false)
	report, err := datadir.Verify(h, "/data", "n1", atrest.Keyring{}, nil)
	if err != nil || !report.OK() {
		t.Errorf("verify finds %+v, %v", report, err)
	}
}

// A large body spans several entries, and a batch or segment may end between them.
func TestBatchedCopyOutMissesNothing(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.restartWith(func(_ *host.Host, o *Options) { o.LogBytes = 64 << 20 })
	fx.addAccount("jansen", 1<<30)
	bodies := map[mail.ID]string{}
	for n := range 24 {
		body := testBody(n, 1000+n%3*spool.ChunkBytes*3/2)
		got, err := fx.sendMail(body, "jansen")
		if err != nil {
			t.Fatal(err)
		}
		bodies[got.ID] = body
	}
	last, err := fx.node.logs.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	for _, part := range [][2]uint64{{0, last / 3}, {last / 3, last}} { // simulates two segments
		if err := fx.node.copyOutBatches(part[0], part[1], false, 1); err != nil {
			t.Fatal(err)
		}
		if liveBytes, err := fx.node.Spool().Bodies().BytesInLog(part[0], part[1]); liveBytes != 0 || err != nil {
			t.Errorf("%d bytes are still in entries %d to %d, %v", liveBytes, part[0]+1, part[1], err)
		}
	}
	if _, inLog := fx.countChunks(); inLog != 0 {
		t.Errorf("%d chunks are still in the log", inLog)
	}
	for id, body := range bodies {
		if got := fx.readBody("account/jansen", id); got != body {
			t.Errorf("body %s came home as %.20q", id, got)
		}
	}
}
