package body

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// packHistory is a state in which bodies have been uploaded, rewritten, recalled and deleted.
type packHistory struct {
	t       *testing.T
	w       Writer
	bodies  map[ID][]string            // the chunks of the live bodies
	objects map[[32]byte][]RemoteChunk // the contents of the packs, by key
	old     map[string]string          // the records before the rewrite, the recall and the deletion
}

func newPackHistory(t *testing.T) *packHistory {
	db, err := kv.Open("/", kv.Options{FS: vfs.NewMem()})
	h := &packHistory{t: t, bodies: map[ID][]string{}, objects: map[[32]byte][]RemoteChunk{}}
	h.must(nil, err)
	t.Cleanup(func() { db.Close() })
	last := mail.ID(0)
	h.w = Writer{Tx: kv.Direct{Store: db}, Now: 1, StageTTL: 1e9, NewID: func() mail.ID { last++; return last }}
	h.must(nil, SetObjectStore{New: ObjectStore{Mode: StoreOn, ID: "store"}}.Apply(h.w))
	for i := range 5 {
		id := ID(0)
		for n := range 1 + i%2*2 {
			chunk := fmt.Sprintf("chunk %d of body %d", n, i)
			id, err = h.w.Stage(id, n, []byte(chunk))
			h.must(nil, err)
			h.bodies[id] = append(h.bodies[id], chunk)
		}
		h.must(nil, h.w.CommitStaged(id, 1))
	}
	h.upload(ChunkID{1, 0}, ChunkID{2, 0}, ChunkID{2, 2})
	h.upload(ChunkID{3, 0}, ChunkID{4, 0}, ChunkID{4, 1}, ChunkID{5, 0})
	h.old = h.records()
	h.upload(ChunkID{1, 0}, ChunkID{2, 0}, ChunkID{2, 2})
	h.must(RecallChunks{Chunks: []ChunkData{{ChunkID{4, 1}, []byte(h.bodies[4][1])}}}.Apply(h.w))
	h.must(nil, h.w.Release(5))
	delete(h.bodies, 5)
	return h
}

func (h *packHistory) must(_ any, err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// upload moves local or remote chunks to a new pack.
func (h *packHistory) upload(ids ...ChunkID) {
	key := [32]byte{byte(len(h.objects) + 1)}
	number, err := BeginPack{Key: key, Chunks: ids}.Apply(h.w)
	h.must(nil, err)
	commit := CommitPack{Pack: number, Size: 1000}
	for i, id := range ids {
		data := []byte(h.bodies[id.Body][id.N])
		c := RemoteChunk{ChunkID: id, Offset: uint32(100 * i), Size: 50, Len: uint32(len(data)), Checksum: Checksum(data)}
		h.objects[key] = append(h.objects[key], c)
		if source, _ := h.w.reader().RemoteChunk(id); source != nil {
			c.Pack = source.Pack
		}
		commit.Chunks = append(commit.Chunks, c)
	}
	h.must(commit.Apply(h.w))
}

// Chunk implements Remote. The object of the first pack has been deleted.
func (h *packHistory) Chunk(c RemoteChunk) ([]byte, error) {
	p, err := h.w.reader().Pack(c.Pack)
	if c.Pack = 0; p == nil || p.State != PackStored || p.Key[0] == 1 || !slices.Contains(h.objects[p.Key], c) {
		return nil, errors.Join(err, io.ErrUnexpectedEOF)
	}
	return []byte(h.bodies[c.Body][c.N]), nil
}

// Prefetch implements Remote.
func (h *packHistory) Prefetch([]ID) {}

func (h *packHistory) records() map[string]string {
	all := map[string]string{}
	h.must(nil, kv.Each(h.w.Tx, kv.Range{From: []byte{0}, To: []byte{0xff}}, func(key, value []byte) error {
		all[string(key)] = string(value)
		return nil
	}))
	return all
}

// salvage replaces the records with the given prefixes with those of older, and repairs the result. It returns the
// number of packs that are reported as lost.
func (h *packHistory) salvage(prefixes []string, older map[string]string) (lost int) {
	s := RemoteSalvage{Tx: h.w.Tx, Now: 2, FromLog: func(PackNumber) *BeginPack { return nil },
		Contents: func(p Pack) []RemoteChunk { return h.objects[p.Key] }, ReportLost: func(Pack) { lost++ }}
	for _, prefix := range prefixes {
		s.Gaps = append(s.Gaps, kv.Gap{Range: kv.Prefix(prefix)})
		h.must(nil, kv.DeleteAll(s.Tx, kv.Prefix(prefix)))
	}
	for _, key := range slices.Sorted(maps.Keys(older)) {
		if s.Gaps.Contains([]byte(key)) {
			h.must(nil, s.Tx.Set([]byte(key), []byte(older[key])))
		}
	}
	recount := Recount{Tx: s.Tx, Now: s.Now}
	h.must(nil, errors.Join(s.Prepare(), recount.Reset()))
	for id, chunks := range h.bodies {
		if size, ok, err := recount.Size(id); err != nil || !ok || size != int64(len(strings.Join(chunks, ""))) {
			h.t.Errorf("body %d has %d bytes and is complete: %t, %v", id, size, ok, err)
		}
		h.must(nil, recount.AddRef(id))
	}
	h.must(nil, errors.Join(recount.Finish(func(ID, int64) (OrphanAction, error) { return Discard, nil }), s.Finish()))
	return lost
}

// wantIntact checks that all bodies are readable, and that deleting them leaves only dead packs.
func (h *packHistory) wantIntact() {
	r := Reader{R: h.w.Tx, Remote: h}
	for id, chunks := range h.bodies {
		stored, err := r.Open(id)
		h.must(nil, err)
		if data, err := io.ReadAll(stored); err != nil || string(data) != strings.Join(chunks, "") {
			h.t.Errorf("body %d is %q, %v", id, data, err)
		}
		h.must(nil, h.w.Release(id))
	}
	store, err := r.ObjectStore()
	totals, totalsErr := r.RemoteTotals()
	if want := (RemoteTotals{Packs: 2, DeadPacks: 2, StoredBytes: 2000, DeadBytes: 2000}); totals != want || store.ID != "store" {
		h.t.Errorf("the store is %+v with %+v, want %+v: %v", store, totals, want, errors.Join(err, totalsErr))
	}
}

func TestSalvageRestoresMissingAndOutdatedRemoteRecords(t *testing.T) {
	for _, damaged := range []string{"Oa/", "Oc/", "Oi/", "Op/", "Os Ot", "B/", "Oa/ Oc/", "Oi/ Op/ Os Ot", "Oc/ Oi/", "Oc/ Oi/ Op/ Os Ot"} {
		for _, outdated := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s outdated=%t", damaged, outdated), func(t *testing.T) {
				h := newPackHistory(t)
				if !outdated {
					h.old = nil
				}
				if lost := h.salvage(strings.Fields(damaged), h.old); lost > 0 {
					t.Errorf("%d packs are reported as lost", lost)
				}
				h.wantIntact()
			})
		}
	}
}

func TestSalvageKeepsTheChunksOfAPackWhoseKeyIsLost(t *testing.T) {
	h := newPackHistory(t)
	lost := h.salvage([]string{"Oa/", "Op/", "Os"}, nil)
	store, _ := h.w.reader().ObjectStore()
	if totals, _ := h.w.reader().RemoteTotals(); lost != 2 || totals.DamagedPacks != 2 || store.ID != UnknownStoreID {
		t.Errorf("%d packs are reported as lost; the store is %+v with %+v", lost, store, totals)
	}
	if n, err := (RecallChunks{Chunks: []ChunkData{{ChunkID{1, 0}, []byte(h.bodies[1][0])}}}).Apply(h.w); n != 1 {
		t.Errorf("a chunk cannot be restored from a backup: %v", err)
	}
	h.must(nil, SetObjectStore{Old: store, New: ObjectStore{Mode: StoreOn, ID: "store"}}.Apply(h.w))
}

// A salvage applies entries a second time if the state has lost its applied index.
func TestReplayKeepsPacksAndLocalCopies(t *testing.T) {
	h := newPackHistory(t)
	before := h.records()
	c, _ := h.w.reader().RemoteChunk(ChunkID{3, 0})
	w := h.w
	w.NewID = func() mail.ID { return c.Pack }
	if h.must(w.ReplayBeginPack(BeginPack{Chunks: []ChunkID{c.ChunkID}})); !maps.Equal(h.records(), before) {
		t.Error("a repeated BeginPack has changed the state")
	}
	other := RemoteChunk{ChunkID: ChunkID{2, 1}, Size: 50, Len: 5} // the original run gave this ID to another body
	h.must(h.w.ReplayCommitPack(CommitPack{Pack: 99, Size: 1000, Chunks: []RemoteChunk{other}}, &BeginPack{Chunks: []ChunkID{other.ChunkID}}))
	h.salvage(nil, nil)
	h.wantIntact()
}
