package transfer

import (
	"io"
	"testing"

	"bsmtpd/account/move"
	"bsmtpd/cluster"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// remoteCluster is a node with an object store in memory.
type remoteCluster struct {
	*cluster.Node
	chunks map[body.ChunkID][]byte
	down   bool
}

func (c *remoteCluster) Spool() spool.Reader {
	r := c.Node.Spool()
	r.Remote = c
	return r
}

func (c *remoteCluster) Chunk(chunk body.RemoteChunk) ([]byte, error) {
	if c.down {
		return nil, io.ErrUnexpectedEOF
	}
	return c.chunks[chunk.ChunkID], nil
}

func (c *remoteCluster) Prefetch([]body.ID) {}

// uploadAll moves all bodies to an object store.
func (f *fixture) uploadAll() *remoteCluster {
	c, state := &remoteCluster{Node: f.node, chunks: map[body.ChunkID][]byte{}}, f.node.Spool()
	var begin body.BeginPack
	var commit body.CommitPack
	f.must(kv.Each(state.R, kv.Prefix("b/"), func(key, _ []byte) error {
		id, n, _ := body.ParseChunkKey(key)
		r, err := state.OpenBody(id)
		if err != nil {
			return err
		}
		defer r.Close()
		data, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		chunk, size := body.ChunkID{Body: id, N: n}, uint32(min(len(data)-n*body.ChunkBytes, body.ChunkBytes))
		c.chunks[chunk], begin.Chunks = data[n*body.ChunkBytes:][:size], append(begin.Chunks, chunk)
		commit.Chunks = append(commit.Chunks, body.RemoteChunk{ChunkID: chunk, Offset: uint32(commit.Size), Size: size, Len: size, Checksum: body.Checksum(c.chunks[chunk])})
		commit.Size += int64(size)
		return nil
	}))
	f.do(body.SetObjectStore{New: body.ObjectStore{Mode: body.StoreOn, ID: "store"}})
	commit.Pack = propose(f, begin)
	if propose(f, commit); len(f.state("b/")) > 0 {
		f.Fatal("some chunks are still local")
	}
	f.cluster, f.src, f.dst = c, Source{c}, Destination{c}
	return c
}

func TestRemoteBodiesMove(t *testing.T) {
	a, b := newPair(t)
	view, store := a.view(), a.uploadAll()
	r := begin(a, b, "move")
	r.close()
	store.down = true
	a.wantError(a.src.WriteBodies(t.Context(), io.Discard, login, r.missing()), mail.Unavailable, "object store")
	store.down = false
	r.copyBodies()
	b.uploadAll()
	if missing := r.missing(); len(missing) > 0 {
		t.Errorf("the upload has made %v missing", missing)
	}
	r.complete()
	b.wantView(view)
}

func TestCancelDeletesStagedBodiesFromTheObjectStore(t *testing.T) {
	a, b := newPair(t)
	own := len(b.state("b/"))
	r := begin(a, b, "move")
	r.copyBodies()
	b.uploadAll()
	r.close()
	r.copyRecords("export")
	propose(b, move.Cancel{Ref: r.ref, By: "test"})
	r.finish()
	if got := len(b.state("Oc/")); got != own {
		t.Errorf("%d chunks are remote, want %d", got, own)
	}
	b.verify()
}
