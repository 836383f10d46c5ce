// Package remotetest supports the tests of code that reads remote bodies. Its Store stands in for the object store,
// the uploader and the cache.
package remotetest

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"

	"bsmtpd/internal/command"
	"bsmtpd/server/imap"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/listing"
)

// ErrDown is a failure for Store.Intercept. Its text must not reach customers.
var ErrDown = errors.New("secret-bucket is unreachable")

// Store implements body.Remote in memory. The zero value is ready for use.
type Store struct {
	// NoSummaries makes Upload store no summaries, so that every reader needs the body.
	NoSummaries bool

	mu          sync.Mutex // guards the fields below
	chunks      map[body.ChunkID][]byte
	announced   map[body.ID]bool
	reads       int
	unannounced int
	intercept   func(body.ChunkID) error
}

// Intercept calls f before each later read, which fails with f's error. A nil function ends that.
func (s *Store) Intercept(f func(body.ChunkID) error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.intercept = f
}

// Stop makes all reads fail with ErrDown.
func (s *Store) Stop() { s.Intercept(func(body.ChunkID) error { return ErrDown }) }

// Reads returns the number of chunks read since the last call, and how many of them had not been prefetched.
func (s *Store) Reads() (all, unannounced int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	all, unannounced = s.reads, s.unannounced
	s.reads, s.unannounced, s.announced = 0, 0, nil
	return all, unannounced
}

// Chunk implements body.Remote.
func (s *Store) Chunk(c body.RemoteChunk) ([]byte, error) {
	s.mu.Lock()
	if s.reads++; !s.announced[c.Body] {
		s.unannounced++
	}
	data, intercept := s.chunks[c.ChunkID], s.intercept
	s.mu.Unlock()
	if intercept != nil {
		if err := intercept(c.ChunkID); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// Prefetch implements body.Remote.
func (s *Store) Prefetch(bodies []body.ID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.announced == nil {
		s.announced = map[body.ID]bool{}
	}
	for _, id := range bodies {
		s.announced[id] = true
	}
}

// Upload moves the local bodies of all queued messages into the store.
func (s *Store) Upload(t testing.TB, p command.Proposer, rd spool.Reader) {
	t.Helper()
	must := func(err error) {
		if t.Helper(); err != nil {
			t.Fatal(err)
		}
	}
	state, err := rd.Bodies().ObjectStore()
	must(err)
	must(command.Do(t.Context(), p, body.SetObjectStore{Old: state, New: body.ObjectStore{Mode: body.StoreOn, ID: "test"}}))
	var begin body.BeginPack
	var summaries body.PutSummaries
	var commit body.CommitPack
	summarizer := listing.NewSummarizer(imap.Structure)
	for m := range rd.AllMessages(spool.Item{}, &err) {
		chunks, err := s.copyChunks(rd.Bodies(), m.Body)
		must(err)
		for _, c := range chunks {
			c.Offset, commit.Size = uint32(commit.Size), commit.Size+int64(c.Size)
			begin.Chunks, commit.Chunks = append(begin.Chunks, c.ChunkID), append(commit.Chunks, c)
		}
		if len(chunks) == 0 || s.NoSummaries {
			continue
		}
		content, err := rd.OpenBody(m.Body)
		must(err)
		summary, err := summarizer.Summarize(content, m.Queue.IsQuarantine())
		if must(err); summary != nil {
			summaries.Summaries = append(summaries.Summaries, body.Summary{Body: m.Body, Data: summary})
		}
	}
	must(err)
	commit.Pack, err = command.Propose(t.Context(), p, begin)
	must(err)
	must(command.Do(t.Context(), p, summaries))
	_, err = command.Propose(t.Context(), p, commit)
	must(err)
}

// copyChunks stores the local chunks of a body, unless an earlier call has done so.
func (s *Store) copyChunks(rd body.Reader, id body.ID) (chunks []body.RemoteChunk, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.chunks == nil {
		s.chunks = map[body.ChunkID][]byte{}
	}
	for c := (body.ChunkID{Body: id}); s.chunks[c] == nil; c.N++ {
		data, err := rd.LocalChunk(c)
		if data == nil || err != nil {
			return chunks, err
		}
		s.chunks[c] = data
		chunks = append(chunks, body.RemoteChunk{ChunkID: c, Size: uint32(len(data)) + 1, Len: uint32(len(data)), Checksum: body.Checksum(data)})
	}
	return nil, nil
}

// Direct is a proposer for Upload in tests without a cluster. It runs a function in a transaction.
type Direct func(func(*spool.Txn) error) error

// ProposeCommand implements command.Proposer.
func (apply Direct) ProposeCommand(_ context.Context, req command.Request) (result any, err error) {
	err = apply(func(txn *spool.Txn) (err error) {
		switch c := req.Command().(type) {
		case interface{ Apply(body.Writer) error }:
			err = c.Apply(txn.BodyStore())
		case body.BeginPack:
			result, err = c.Apply(txn.BodyStore())
		case body.CommitPack:
			result, err = c.Apply(txn.BodyStore())
		default:
			err = fmt.Errorf("unexpected command %T", c)
		}
		return err
	})
	return result, err
}
