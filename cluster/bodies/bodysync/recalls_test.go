package bodysync

import (
	"errors"
	"io"
	"maps"
	"net/http"
	"sync"
	"testing"
	"time"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// upload applies the next entry, which enables the object store and moves the messages of some entries there.
func (m *member) upload(indexes ...uint64) {
	index := m.applied.Index + 1
	m.apply(index, 1, func(w body.Writer) error {
		w.NewID = func() mail.ID { return mail.NewID(index, 0) }
		begin, commit := body.BeginPack{}, body.CommitPack{Pack: w.NewID(), Size: 1 << 20}
		for _, i := range indexes {
			id := body.ChunkID{Body: mail.NewID(i, 0)}
			begin.Chunks = append(begin.Chunks, id)
			commit.Chunks = append(commit.Chunks, body.RemoteChunk{ChunkID: id, Offset: uint32(i), Size: 1, Len: 300, Checksum: body.Checksum(message("a", i, 300))})
		}
		enableErr := body.SetObjectStore{New: body.ObjectStore{Mode: body.StoreOn, ID: "test"}}.Apply(w)
		_, beginErr := begin.Apply(w)
		_, commitErr := commit.Apply(w)
		return errors.Join(enableErr, beginErr, commitErr)
	})
}

// recall applies the next entry, which makes the message of an earlier entry local again.
func (m *member) recall(index uint64) {
	id := body.ChunkID{Body: mail.NewID(index, 0)}
	m.recalls.Add(m.applied.Index+1, []body.ChunkID{id})
	m.apply(m.applied.Index+1, 1, func(w body.Writer) error {
		_, err := body.RecallChunks{Chunks: []body.ChunkData{{ChunkID: id, Data: message("a", index, 300)}}}.Apply(w)
		return err
	})
}

// One chunk is recalled during the first round, and another after the last.
func TestTheCoverageIsCorrectDuringADrain(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		leader.receive("a", 2, 9, 1, 300)
		leader.upload(3, 4, 5)
		drain := sync.OnceFunc(func() {
			time.Sleep(2 * shortRound)
			leader.recall(4)
		})
		net.wrap = func(r *http.Request, response io.Reader) io.Reader {
			if r.URL.Path == PathFetch {
				drain()
			}
			return response
		}
		coverage := follower.mustPrepare(1)
		follower.wantChunksOf(leader)
		leader.recall(5)
		if omit := leader.recalls.Exclude(*coverage).Omit(); !omit(refAt(4, 300)) || omit(refAt(5, 300)) || !omit(refAt(6, 300)) {
			t.Error("the coverage must exclude exactly the chunk that was recalled after the last round")
		}
	})
}

func TestPrefetchedCopiesOfRemoteChunksAreNotPartOfTheState(t *testing.T) {
	testPair(t, func(t *testing.T, _ *network, leader, follower *member) {
		for _, m := range []*member{leader, follower} {
			m.receive("a", 2, 9, 1, 300)
			m.upload(3, 4, 6, 7, 9)
		}
		applied := follower.chunks()
		for _, index := range []uint64{3, 4, 6, 9} {
			leader.recall(index)
		}
		follower.mustPrepare(1)
		follower.wantChunksOf(leader)
		keys, err := prefetch.Find(follower.db)
		follower.must(err)
		for id := range follower.chunks() {
			if _, isApplied := applied[id]; keys.Contains(id.key()) == isApplied {
				t.Errorf("chunk %v is in the applied state: %t; it is reported as prefetched: %[2]t", id, isApplied)
			}
		}
		if follower.must(follower.DiscardPrefetched()); !maps.Equal(follower.chunks(), applied) {
			t.Errorf("%d chunks remain, want %d", len(follower.chunks()), len(applied))
		}
	})
}

func TestForgottenRecallsShortenTheCoverage(t *testing.T) {
	var r Recalls
	r.Add(10, []body.ChunkID{{Body: 70}, {Body: 50}, {Body: 60}})
	r.Add(11, make([]body.ChunkID, maxRecalls))
	for listed, want := range map[uint64]uint64{9: 50, 10: 100} {
		if c := r.Exclude(Coverage{Below: 100, Listed: listed}); c.Below != want || len(c.Missing) != maxRecalls {
			t.Errorf("listed at %d: the coverage ends at %d with %d exceptions, want %d and %d", listed, c.Below, len(c.Missing), want, maxRecalls)
		}
	}
}
