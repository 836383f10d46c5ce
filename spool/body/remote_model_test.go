package body

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"

	"bsmtpd/mail"

	"pgregory.net/rapid"
)

// remoteModel adds an object store and any number of concurrent uploaders to model.
type remoteModel struct {
	*model
	objects  packContents
	seen     []ChunkID // every chunk that has ever existed, so that uploaders also select deleted ones
	uploads  map[PackNumber]*CommitPack
	selected map[PackNumber][]ChunkID // of the uploads that have not read their chunks yet
}

// packContents is an in-memory Remote.
type packContents map[PackNumber]map[uint32][]byte

func (o packContents) Prefetch([]ID) {}

func (o packContents) Chunk(c RemoteChunk) ([]byte, error) {
	if data := o[c.Pack][c.Offset]; c.Matches(data) {
		return data, nil
	}
	return nil, mail.Fail(mail.Broken, "no such object")
}

func newRemoteModel(t *rapid.T) *remoteModel {
	m := &remoteModel{model: newModel(t), objects: packContents{}, uploads: map[PackNumber]*CommitPack{}, selected: map[PackNumber][]ChunkID{}}
	m.apply(SetObjectStore{New: ObjectStore{Mode: StoreOn, ID: "store"}}.Apply)
	return m
}

func (m *remoteModel) bodies() Reader { return Reader{R: m.db, Log: m.log, Remote: m.objects} }

func drawPack[T any](m *remoteModel, byNumber map[PackNumber]T) PackNumber {
	if len(byNumber) == 0 {
		m.Skip("there is no such pack")
	}
	return rapid.SampledFrom(slices.Sorted(maps.Keys(byNumber))).Draw(m.T, "pack")
}

func (m *remoteModel) Begin(*rapid.T) {
	chunks := slices.DeleteFunc(slices.Clone(m.seen), func(ChunkID) bool { return rapid.IntRange(0, 3).Draw(m.T, "omit") == 0 })
	m.apply(func(w Writer) error {
		p, err := BeginPack{Chunks: chunks}.Apply(w)
		m.selected[p] = chunks
		return err
	})
}

// Upload reads the selected chunks. It rewrites those that are already remote.
func (m *remoteModel) Upload(*rapid.T) {
	p := drawPack(m, m.selected)
	commit, summaries := &CommitPack{Pack: p, Size: 1}, PutSummaries{}
	m.objects[p] = map[uint32][]byte{}
	for _, id := range m.selected[p] {
		data, err := m.bodies().Chunk(id)
		old, oldErr := m.bodies().RemoteChunk(id)
		if err := errors.Join(err, oldErr); err != nil {
			m.Fatal(err)
		}
		if data == nil {
			continue
		}
		c := RemoteChunk{ChunkID: id, Offset: uint32(commit.Size), Size: uint32(len(data)), Len: uint32(len(data)), Checksum: Checksum(data)}
		if old != nil {
			c.Pack = old.Pack
		}
		m.objects[p][c.Offset] = data
		commit.Chunks, commit.Size = append(commit.Chunks, c), commit.Size+int64(c.Size)
		summaries.Summaries = append(summaries.Summaries, Summary{id.Body, []byte("summary")})
	}
	m.apply(summaries.Apply)
	delete(m.selected, p)
	m.uploads[p] = commit
}

// Commit keeps the upload, so that a later call repeats it.
func (m *remoteModel) Commit(*rapid.T) {
	commit := m.uploads[drawPack(m, m.uploads)]
	p, _ := m.bodies().Pack(commit.Pack)
	aborted := p == nil || p.State == PackDead && p.Size == 0
	m.apply(func(w Writer) error {
		if _, err := commit.Apply(w); aborted != (err != nil) {
			m.Errorf("CommitPack returned %v; aborted: %v", err, aborted)
		}
		return nil
	})
}

func (m *remoteModel) Abort(*rapid.T) { m.apply(AbortPack{drawPack(m, m.objects)}.Apply) }

func (m *remoteModel) Recall(*rapid.T) {
	var recall RecallChunks
	var err error
	for c := range m.bodies().PackChunks(drawPack(m, m.objects), 0, &err) {
		recall.Chunks = append(recall.Chunks, ChunkData{c.ChunkID, m.objects[c.Pack][c.Offset]})
	}
	m.apply(func(w Writer) error {
		n, applyErr := recall.Apply(w)
		if n != len(recall.Chunks) {
			m.Errorf("recalled %d chunks, want %d", n, len(recall.Chunks))
		}
		return errors.Join(err, applyErr)
	})
}

// Collect deletes the objects of dead packs, and offers all packs to ForgetPacks.
func (m *remoteModel) Collect(*rapid.T) {
	var all ForgetPacks
	for _, p := range m.packs() {
		if all.Packs = append(all.Packs, p.Number); p.State == PackDead {
			delete(m.objects, p.Number)
		}
	}
	m.apply(all.Apply)
}

func (m *remoteModel) packs() []Pack {
	var err error
	all := slices.Collect(m.bodies().Packs(0, &err))
	if err != nil {
		m.Fatal(err)
	}
	return all
}

// Check reads every body, and checks that no other chunk is remote and that the totals add up.
func (m *remoteModel) Check(*rapid.T) {
	var want RemoteTotals
	for _, byID := range []map[ID]*modelBody{m.committed, m.staged} {
		for _, id := range slices.Sorted(maps.Keys(byID)) {
			r, _ := m.bodies().Open(id)
			if got, err := io.ReadAll(r); err != nil || !bytes.Equal(got, byID[id].data) {
				m.Fatalf("body %s has %d bytes, %v; want %d", id, len(got), err, len(byID[id].data))
			}
			for n := range max(1, byID[id].chunks) {
				if c := (ChunkID{id, n}); !slices.Contains(m.seen, c) {
					m.seen = append(m.seen, c)
				}
			}
		}
	}
	var err error
	for c := range m.bodies().RemoteChunks(ChunkID{}, &err) {
		if local, _ := m.bodies().LocalChunk(c.ChunkID); m.committed[c.Body] == nil || local != nil {
			m.Fatalf("%+v is remote, but also local, staged or deleted", c)
		}
		want.Chunks, want.LiveBytes, want.DataBytes = want.Chunks+1, want.LiveBytes+int64(c.Size), want.DataBytes+int64(c.Len)
	}
	for _, p := range m.packs() {
		if (p.State == PackStored) != (p.Chunks > 0) {
			m.Fatalf("pack %s has state %d and %d chunks", p.Number, p.State, p.Chunks)
		}
		want.Add(Pack{State: p.State, Size: p.Size}, 1)
	}
	if got, totalsErr := m.bodies().RemoteTotals(); got != want || errors.Join(err, totalsErr) != nil {
		m.Fatalf("the totals are %+v, %v, %v; want %+v", got, err, totalsErr, want)
	}
	if faults := m.faults(); faults != "" {
		m.Fatal(faults)
	}
}

// Bodies stay readable however uploads, rewrites, recalls and deletions interleave, and nothing is left at the end.
func TestRemoteBodiesMatchModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newRemoteModel(t)
		defer m.db.Close()
		t.Repeat(map[string]func(*rapid.T){"": m.Check, "put": m.Put, "release": m.Release, "stage": m.Stage, "stage more": m.StageMore,
			"commit staged": m.CommitStaged, "compact log": m.CompactLog, "begin": m.Begin, "upload": m.Upload, "commit": m.Commit,
			"abort": m.Abort, "recall": m.Recall, "collect": m.Collect})
		for len(m.committed) > 0 {
			m.Release(t)
		}
		m.now = m.now.Add(stageTTL)
		m.AdvanceClock(t)
		m.compactTo(m.index)
		for _, p := range m.packs() {
			m.apply(AbortPack{p.Number}.Apply)
		}
		m.Collect(t)
		store, err := m.bodies().ObjectStore()
		m.apply(SetObjectStore{Old: store}.Apply)
		for key := range m.db.Scan([]byte{0}, []byte{0xff}, &err) {
			t.Errorf("record %q is left", key)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}

// chunkFunc is a Remote that calls a function.
type chunkFunc func(RemoteChunk) ([]byte, error)

func (f chunkFunc) Prefetch([]ID)                       {}
func (f chunkFunc) Chunk(c RemoteChunk) ([]byte, error) { return f(c) }

// uploadBody stores one body, moves it to a new pack and returns its only chunk.
func (m *remoteModel) uploadBody() ChunkID {
	m.Put(m.T)
	id := ChunkID{Body: m.drawID(m.committed)}
	m.apply(func(w Writer) error {
		p, err := BeginPack{Chunks: []ChunkID{id}}.Apply(w)
		m.selected[p] = []ChunkID{id}
		return err
	})
	m.Upload(m.T)
	m.Commit(m.T)
	return id
}

func TestMissingObjectIsATemporaryError(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newRemoteModel(t)
		defer m.db.Close()
		id := m.uploadBody()
		clear(m.objects)
		for _, r := range []Reader{m.bodies(), m.reader()} {
			if _, err := r.Chunk(id); mail.KindOf(err) != mail.Unavailable || !IsRemoteError(err) {
				t.Fatalf("got %v of kind %s", err, mail.KindOf(err))
			}
		}
	})
}

func TestReadFollowsAChunkThatIsRecalledMeanwhile(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newRemoteModel(t)
		defer m.db.Close()
		id := m.uploadBody()
		r := Reader{R: m.db, Remote: chunkFunc(func(c RemoteChunk) ([]byte, error) {
			m.Recall(t)
			m.Collect(t)
			return m.objects.Chunk(c)
		})}
		if got, err := r.Chunk(id); err != nil || !bytes.Equal(got, m.committed[id.Body].data) {
			t.Fatalf("read %d bytes, %v", len(got), err)
		}
	})
}

func TestCommandsThatWouldLoseRemoteMailAreRefused(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		m := newRemoteModel(t)
		defer m.db.Close()
		id := m.uploadBody()
		store, _ := m.bodies().ObjectStore()
		m.apply(func(w Writer) error {
			_, recallErr := RecallChunks{[]ChunkData{{id, []byte("other data")}}}.Apply(w)
			for name, err := range map[string]error{
				"recall of other data": recallErr,
				"disable":              SetObjectStore{Old: store}.Apply(w),
				"another store":        SetObjectStore{Old: store, New: ObjectStore{Mode: StoreOn, ID: "other"}}.Apply(w),
				"stale update":         SetObjectStore{New: store}.Apply(w),
			} {
				if err == nil {
					t.Errorf("%s was accepted", name)
				}
			}
			return nil
		})
		m.Check(t)
	})
}
