package repository_test

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync/atomic"
	"testing"

	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/objects/objscan"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

const testMarker = "marker"

// testObjects is a server's object store.
type testObjects struct {
	*memStore
	gets atomic.Int64 // of packs
}

func newObjects() *testObjects { return &testObjects{memStore: newStore()} }

func (o *testObjects) Store() (objstore.Store, error) { return countingStore{o.memStore, &o.gets}, nil }

func (o *testObjects) Check(ctx context.Context) error {
	_, err := objstore.ReadAll(ctx, o.memStore, testMarker, 100)
	return err
}

func (o *testObjects) claim(ctx context.Context, cluster string) (body.ObjectStore, error) {
	if len(o.names("")) > 0 {
		return body.ObjectStore{}, errors.New("the prefix is not empty")
	}
	return body.ObjectStore{Mode: body.StoreOn, ID: "store", Cluster: cluster}, o.Put(ctx, testMarker, nil)
}

type countingStore struct {
	*memStore
	gets *atomic.Int64
}

func (s countingStore) Get(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	s.gets.Add(1)
	return s.memStore.Get(ctx, name, offset, length)
}

// newServerWithObjects returns a server whose object store is enabled.
func newServerWithObjects(t *testing.T) *server {
	s := newServer(t, atrest.Keyring{})
	record, err := s.objects.claim(t.Context(), s.node.Identity().Cluster)
	must(t, errors.Join(err, command.Do(t.Context(), s.node, body.SetObjectStore{New: record})))
	return s
}

// chunksOf returns the chunks of messages.
func (s *server) chunksOf(ids ...mail.ID) (chunks []body.ChunkID) {
	s.t.Helper()
	for _, id := range ids {
		m, _, err := s.node.Spool().Message(testQueue, id)
		must(s.t, err)
		for n := 0; n*body.ChunkBytes < len(s.mail[id]); n++ {
			chunks = append(chunks, body.ChunkID{Body: m.Body, N: n})
		}
	}
	return chunks
}

// upload moves or rewrites chunks into a new pack, and returns the name of its object.
func (s *server) upload(chunks ...body.ChunkID) string {
	s.t.Helper()
	ctx, bodies := s.t.Context(), s.node.Spool().Bodies()
	begin := body.BeginPack{ID: pack.NewID(host.RandReader(s.rng)), Chunks: chunks}
	host.RandReader(s.rng).Read(begin.Key[:])
	number, err := command.Propose(ctx, s.node, begin)
	must(s.t, err)
	w, commit := pack.NewWriter(begin.ID, (*pack.Key)(&begin.Key)), body.CommitPack{Pack: number}
	for _, id := range chunks {
		data := s.chunk(id)
		at, err := w.Add(id.Name(), data)
		old, oldErr := bodies.RemoteChunk(id)
		must(s.t, errors.Join(err, oldErr))
		c := body.RemoteChunk{ChunkID: id, Offset: at.Offset, Size: at.Size, Len: uint32(len(data)), Checksum: body.Checksum(data)}
		if old != nil {
			c.Pack = old.Pack
		}
		commit.Chunks = append(commit.Chunks, c)
	}
	name := objscan.ObjectName(body.Pack{ID: begin.ID})
	commit.Size = int64(len(w.Finish()))
	must(s.t, s.objects.Put(ctx, name, w.Finish()))
	_, err = command.Propose(ctx, s.node, commit)
	must(s.t, err)
	return name
}

// chunk returns the data that a chunk should have.
func (s *server) chunk(id body.ChunkID) []byte {
	for message, data := range s.mail {
		if slices.Contains(s.chunksOf(message), id) {
			return []byte(data[id.N*body.ChunkBytes : min(len(data), (id.N+1)*body.ChunkBytes)])
		}
	}
	s.t.Fatalf("no message has chunk %v", id)
	return nil
}

// addRemote queues messages, and uploads them in one pack.
func (s *server) addRemote(count, size int) (ids []mail.ID, object string) {
	ids = s.add(count, size)
	return ids, s.upload(s.chunksOf(ids...)...)
}

func (s *server) deleteObject(name string) { must(s.t, s.objects.Delete(s.t.Context(), name)) }

func (s *server) totals() body.RemoteTotals {
	totals, err := s.node.Spool().Bodies().RemoteTotals()
	must(s.t, err)
	return totals
}
