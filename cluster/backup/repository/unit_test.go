package repository

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/mail"
)

func TestPolicy(t *testing.T) {
	var backups []Backup
	for at := range strings.FieldsSeq("2025-11-30T12 2025-12-28T12 2025-12-29T12 2025-12-31T23 2026-01-01T00 2026-01-01T12 2026-01-05T06") {
		when, _ := time.Parse("2006-01-02T15", at)
		backups = append(backups, Backup{ID: fmt.Sprint(len(backups)), Time: mail.At(when)})
	}
	muchLater := backups[6].Time.Add(1000 * time.Hour)
	for policy, want := range map[Policy]string{
		{Last: 2}:                 "56",
		{Last: 100}:               "0123456",
		{Daily: 3}:                "356",
		{Weekly: 3}:               "156", // week 1 of 2026 begins on 29 December
		{Monthly: 3}:              "036",
		{Within: time.Minute}:     "6",
		{Within: 102 * time.Hour}: "456",
		{Last: 2, Monthly: 2}:     "356",
	} {
		keep := map[string]bool{}
		policy.apply(backups, muchLater, keep)
		if got := strings.Join(slices.Sorted(maps.Keys(keep)), ""); got != want {
			t.Errorf("%+v keeps %s, want %s", policy, got, want)
		}
	}
	if (Policy{Last: 1, Daily: -1}).check() == nil {
		t.Error("a negative count is accepted")
	}
}

func TestRewriteStaysWithinItsBudget(t *testing.T) {
	const size = 16 << 20
	now := mail.Time(0).Add(2 * maxPackAge)
	var packs []*packInfo
	add := func(live int64, created mail.Time) entry {
		packs = append(packs, &packInfo{Pack: packID{pack.ID{byte(len(packs))}}, Created: created, Data: size, Live: live})
		return entry{pack: packs[len(packs)-1], loc: pack.Location{Size: 1 << 10}}
	}
	allLive, recent, old := add(size, 0), add(size-1, now), add(size-1, 0)
	if plan := planRewrite(packs, now); plan.take(allLive) || plan.take(recent) || !plan.take(old) {
		t.Errorf("%+v", plan)
	}
	sparse, sparsest := add(size/3, now), add(size/4, now)
	plan, taken := planRewrite(packs, now), 0
	for plan.take(sparse) {
		taken += int(sparse.loc.Size)
	}
	if taken < size/3 || taken > size/2 || !plan.packs[sparsest.pack.Pack.ID] || plan.packs[old.pack.Pack.ID] {
		t.Errorf("took %d bytes of %+v", taken, plan)
	}
}

func TestPacerPausesOnlyOnABusyNode(t *testing.T) {
	for rate, want := range map[float64][2]float64{0: {1, 1}, 5: {1, 1}, 500: {4.5, 5}} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			p := newPacer(func() uint64 { return uint64(time.Since(start).Seconds() * rate) })
			for range 10_000 {
				time.Sleep(time.Millisecond)
				if err := p.step(t.Context()); err != nil {
					t.Fatal(err)
				}
			}
			if factor := time.Since(start).Seconds() / 10; factor < want[0] || factor > want[1] {
				t.Errorf("at %v entries a second, the work takes %v times as long", rate, factor)
			}
		})
	}
}

func memRepository() *Repository {
	return newRepository(objstore.NewDir(host.MemFS(vfs.NewMem()), "/repo"), Options{})
}

func TestLockLivesAsLongAsItsHeartbeat(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const id = "20260101T000000Z-00000000"
		r := memRepository()
		l, err := r.acquireLock(t.Context(), id, lockOwner{})
		if err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if running, err := r.runningBackup(t.Context(), nil, false); running != id || err != nil || l.check(t.Context()) != nil {
			t.Fatalf("running: %q, %v", running, err)
		}
		l.stop()
		time.Sleep(lockLifetime)
		if running, err := r.runningBackup(t.Context(), nil, false); running != "" || err != nil || l.check(t.Context()) == nil {
			t.Fatalf("running: %q, %v", running, err)
		}
	})
}

func TestStreamSpansParts(t *testing.T) {
	r, random := memRepository(), rand.NewChaCha8([32]byte{})
	data := make([]byte, 2*partBytes+blockBytes+1)
	random.Read(data)
	w := blockWriter{ctx: t.Context(), out: &uploader{store: r.store, random: random}, dir: stateDir}
	if _, err := w.Write(data); err != nil || w.flush() != nil || len(w.parts) != 3 {
		t.Fatalf("%d parts, %v", len(w.parts), err)
	}
	if got, err := io.ReadAll(&blockReader{ctx: t.Context(), repo: r, dir: stateDir, parts: w.parts}); err != nil || !bytes.Equal(got, data) {
		t.Fatalf("read %d of %d bytes, %v", len(got), len(data), err)
	}
}

// The entries of any index that is accepted are in order, and survive encoding.
func FuzzIndex(f *testing.F) {
	packs := []*packInfo{{Data: 1}, {Data: 2}}
	first := entry{dump.ChunkRef{Body: 7, Len: 100, Checksum: 1 << 31}, packs[0], pack.Location{Offset: 25, Size: 129}}
	second := entry{dump.ChunkRef{Body: 7, N: 1}, nil, pack.Location{}}
	f.Add(appendEntry(appendEntry(nil, first, entry{}, 1), second, first, 0), int64(2))
	f.Add(appendEntry(appendEntry(nil, first, entry{}, 1), first, first, 3), int64(2))
	f.Fuzz(func(t *testing.T, data []byte, chunks int64) {
		r := indexReader{in: bufio.NewReader(bytes.NewReader(data)), index: chunkIndex{Chunks: chunks, Packs: packs}}
		var prev entry
		err := r.each(func(e entry) error {
			encoded := appendEntry(nil, e, prev, 1+slices.Index(packs, e.pack))
			if again, size := decodeEntry(encoded, prev, packs); again != e || size != len(encoded) || r.read > 1 && compareChunks(prev.ChunkRef, e.ChunkRef) >= 0 {
				t.Fatalf("%+v after %+v is decoded as %+v", e, prev, again)
			}
			prev = e
			return nil
		})
		if err == nil && r.read != chunks || err != nil && !isDamage(err) {
			t.Fatalf("%d of %d entries, %v", r.read, chunks, err)
		}
	})
}

// Any manifest that is accepted can be used, and survives encoding.
func FuzzManifest(f *testing.F) {
	const id = "20260101T000000Z-00000000"
	f.Add(`{"format":1,"id":"` + id + `","state":[{"id":"000102030405060708090a0b0c0d0e0f","size":-1}],"index":{"packs":[{"live":1}]}}`)
	f.Add(`{"format":1,"id":"` + id + `","index":{"packs":[null]}}`)
	f.Add(`{"format":2,"state":1}`)
	f.Fuzz(func(t *testing.T, line string) {
		m, err := decodeManifest(id, fmt.Appendf(nil, "%s\n%x\n\n", line, sha256.Sum256([]byte(line))), atrest.Keyring{})
		if err != nil {
			return
		}
		planRewrite(m.Index.Packs, m.Time)
		m.eachObject(func(dir string, p part) {
			if _, err := memRepository().readPack(t.Context(), dir, p); !isDamage(err) {
				t.Fatalf("reading %+v: %v", p, err)
			}
		})
		encoded := m.encode(backupKeys{})
		if again, err := decodeManifest(id, encoded, atrest.Keyring{}); err != nil || !bytes.Equal(again.encode(backupKeys{}), encoded) {
			t.Fatalf("%s is decoded as %+v, %v", encoded, again, err)
		}
	})
}
