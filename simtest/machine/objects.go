package machine

import (
	"fmt"
	"maps"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// objectModel is the model of the object store. It also plays the store itself, which deletes an object as soon as
// its pack is dead.
type objectModel struct {
	*baseModel
	store body.ObjectStore // without DrainBytes
	packs map[body.PackNumber]*packModel
}

// packModel is a pack and its object.
type packModel struct {
	state     body.PackState
	committed bool
	object    map[uint32][]byte // chunks by offset
}

// Chunk implements body.Remote.
func (m *objectModel) Chunk(c body.RemoteChunk) ([]byte, error) {
	p := m.packs[c.Pack]
	if p == nil || p.state != body.PackStored || !c.Matches(p.object[c.Offset]) {
		fail(13, "MAIL IS LOST: %+v is not in the object store", c)
	}
	return p.object[c.Offset], nil
}

// Prefetch implements body.Remote.
func (m *objectModel) Prefetch([]body.ID) {}

func (m *objectModel) apply(p proposal, r machine.Reply) {
	switch c := p.payload.(type) {
	case body.SetObjectStore:
		m.setStore(c, r.Err)
	case body.BeginPack:
		if expectErr(r.Err, m.store.Mode != body.StoreOn, mail.Conflict); r.Err == nil {
			m.packs[mustResult[body.PackNumber](r)] = &packModel{state: body.PackPending, object: map[uint32][]byte{}}
		}
	case body.CommitPack:
		pack := m.packs[c.Pack]
		refused := pack == nil || !pack.committed && (pack.state == body.PackDead || m.store.Mode != body.StoreOn)
		if expectErr(r.Err, refused, mail.Conflict); !refused && !pack.committed {
			pack.state, pack.committed = body.PackStored, true
		}
	case body.AbortPack:
		if expectErr(r.Err, false, 0); m.packs[c.Pack] != nil && m.packs[c.Pack].state == body.PackPending {
			m.packs[c.Pack].state = body.PackDead
		}
	case body.ForgetPacks:
		expectErr(r.Err, false, 0)
		maps.DeleteFunc(m.packs, func(n body.PackNumber, p *packModel) bool {
			return p.state == body.PackDead && slices.Contains(c.Packs, n)
		})
	case body.RecallChunks: // wrong data is refused only while the chunk is remote
		corrupt := slices.ContainsFunc(c.Chunks, func(c body.ChunkData) bool { return string(c.Data) == corruptChunk })
		expectErr(r.Err, corrupt && r.Err != nil, mail.Invalid)
	default:
		expectErr(r.Err, false, 0)
	}
}

func (m *objectModel) setStore(c body.SetObjectStore, err error) {
	c.Old.DrainBytes, c.New.DrainBytes = 0, 0
	if expectErr(err, c.Old != m.store || c.New.Mode == body.StoreOff && len(m.packs) > 0, mail.Conflict); err != nil {
		return
	}
	if c.New.Since = m.now; c.New.Mode == m.store.Mode {
		c.New.Since = m.store.Since
	}
	if m.store = c.New; c.New.Mode == body.StoreOff {
		m.store = body.ObjectStore{}
	}
}

// sync runs after each entry. It checks that every remote chunk is in an object and has no local copy, and that exactly
// the stored packs without chunks have died (invariant 13).
func (m *objectModel) sync(node *replica) {
	if m.store.Mode == body.StoreOff {
		if found, err := kv.Any(node.store, body.RemoteKeys()); found || err != nil {
			fail(0, "records remain of a disabled object store: %v", err)
		}
		return
	}
	bodies, used := body.Reader{R: node.store}, map[body.PackNumber]bool{}
	var err error
	for c := range bodies.RemoteChunks(body.ChunkID{}, &err) {
		m.Chunk(c)
		if local, err := bodies.LocalChunk(c.ChunkID); local != nil || err != nil {
			fail(13, "%+v is also local: %v", c, err)
		}
		used[c.Pack] = true
	}
	must(err)
	count := 0
	for p := range bodies.Packs(0, &err) {
		expected := m.packs[p.Number]
		if expected != nil && expected.state == body.PackStored && !used[p.Number] {
			expected.state = body.PackDead
		}
		if count++; expected == nil || expected.state != p.State {
			fail(13, "pack %s is in state %d; expected %+v", p.Number, p.State, expected)
		}
	}
	if must(err); count != len(m.packs) {
		fail(13, "there are %d packs; expected %d", count, len(m.packs))
	}
}

// corruptChunk is data that no chunk has.
const corruptChunk = "corrupt"

// objectGenerator plays uploaders whose work overlaps, as that of an old and a new leader does.
type objectGenerator struct {
	*environment
	model   *objectModel
	node    *replica
	submit  func(...proposal) ([]machine.Reply, bool)
	uploads []body.CommitPack // uploaded, but not yet committed
}

func (g *objectGenerator) bodies() body.Reader { return body.Reader{R: g.node.store, Remote: g.model} }

func (g *objectGenerator) propose(payload any) { g.submit(proposal{payload: payload}) }

func (g *objectGenerator) step() {
	switch n := g.rng.IntN(20); {
	case g.model.store.Mode == body.StoreOff && n > 0, g.model.store.Mode == body.StoreDraining && n < 4:
		g.setMode(body.StoreOn)
	case n < 1:
		g.setMode(pick(g.rng, body.StoreDraining, body.StoreOff))
	case n < 8:
		g.upload()
	case n < 14 && len(g.uploads) > 0:
		i := g.rng.IntN(len(g.uploads))
		g.propose(g.uploads[i])
		g.uploads = slices.Delete(g.uploads, i, i+1)
	case n < 15:
		g.propose(body.AbortPack{Pack: g.randomPack()})
	case n < 16:
		g.propose(body.MarkPackDamaged{Pack: g.randomPack(), Reason: pick(g.rng, "", "missing")})
	case n < 18:
		g.propose(body.ForgetPacks{Packs: []body.PackNumber{g.randomPack(), g.randomPack()}})
	default:
		g.recall(3)
	}
}

func (g *objectGenerator) setMode(mode body.StoreMode) {
	old, err := g.bodies().ObjectStore()
	must(err)
	g.seq++
	g.propose(body.SetObjectStore{Old: old, New: body.ObjectStore{Mode: mode, ID: "store", Token: fmt.Sprint(g.seq)}})
}

func (g *objectGenerator) randomPack() body.PackNumber {
	return pick(g.rng, append(slices.Sorted(maps.Keys(g.model.packs)), 77)...)
}

// someRemote returns each remote chunk with a probability of one in oneIn.
func (g *objectGenerator) someRemote(oneIn int) (chunks []body.RemoteChunk) {
	var err error
	for c := range g.bodies().RemoteChunks(body.ChunkID{}, &err) {
		if g.rng.IntN(oneIn) == 0 {
			chunks = append(chunks, c)
		}
	}
	must(err)
	return chunks
}

// upload begins a pack and stores its object, with local chunks and rewritten ones. It also tries to reserve chunks that
// are staged, remote or deleted.
func (g *objectGenerator) upload() {
	rewritten := g.someRemote(3)
	begin := body.BeginPack{Chunks: []body.ChunkID{{Body: 77}}}
	from, to := body.ChunkKeyRange()
	must(kv.Each(g.node.store, kv.Range{From: from, To: to}, func(key, _ []byte) error {
		if id, n, _ := body.ParseChunkKey(key); g.rng.IntN(3) > 0 {
			begin.Chunks = append(begin.Chunks, body.ChunkID{Body: id, N: n})
		}
		return nil
	}))
	for _, c := range g.someRemote(8) {
		begin.Chunks = append(begin.Chunks, c.ChunkID)
	}
	replies, ok := g.submit(proposal{payload: begin})
	if !ok || replies[0].Err != nil {
		return
	}
	commit, summaries := body.CommitPack{Pack: replies[0].Value.(body.PackNumber), Size: 1 << 20}, body.PutSummaries{}
	add := func(id body.ChunkID, source body.PackNumber) {
		data, err := g.bodies().Chunk(id)
		if must(err); data == nil {
			return
		}
		c := body.RemoteChunk{ChunkID: id, Pack: source, Offset: uint32(len(commit.Chunks)), Size: 1, Len: uint32(len(data)), Checksum: body.Checksum(data)}
		g.model.packs[commit.Pack].object[c.Offset], commit.Chunks = slices.Clone(data), append(commit.Chunks, c)
		summaries.Summaries = append(summaries.Summaries, body.Summary{Body: id.Body, Data: []byte("summary")})
	}
	for _, id := range begin.Chunks {
		add(id, 0)
	}
	for _, c := range rewritten {
		add(c.ChunkID, c.Pack)
	}
	g.uploads = append(g.uploads, commit)
	g.propose(summaries)
}

// recall recalls each remote chunk with a probability of one in oneIn, sometimes with the wrong data.
func (g *objectGenerator) recall(oneIn int) {
	var c body.RecallChunks
	for _, chunk := range g.someRemote(oneIn) {
		data, _ := g.model.Chunk(chunk)
		if g.shouldFail(20) {
			data = []byte(corruptChunk)
		}
		c.Chunks = append(c.Chunks, body.ChunkData{ChunkID: chunk.ChunkID, Data: data})
	}
	g.propose(c)
}

// abortUploads aborts all pending packs, which ends their reservations.
func (g *objectGenerator) abortUploads() {
	for _, number := range slices.Sorted(maps.Keys(g.model.packs)) {
		g.propose(body.AbortPack{Pack: number})
	}
}

// disable drains and disables the store. abortUploads must precede it.
func (g *objectGenerator) disable() {
	if g.model.store.Mode == body.StoreOff {
		return
	}
	g.setMode(body.StoreDraining)
	g.recall(1)
	g.propose(body.ForgetPacks{Packs: slices.Sorted(maps.Keys(g.model.packs))})
	if g.setMode(body.StoreOff); g.model.store.Mode != body.StoreOff {
		fail(14, "%d packs remain after a drain", len(g.model.packs))
	}
}
