package bodysync

import (
	"context"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
	"bsmtpd/test/tier"
)

// testPair runs a test with a leader n1 and a follower n2.
func testPair(t *testing.T, test func(t *testing.T, net *network, leader, follower *member)) {
	synctest.Test(t, func(t *testing.T) {
		net := newNetwork(t)
		test(t, net, net.add("n1"), net.add("n2"))
	})
}

func (m *member) mustPrepare(number uint64) *Coverage {
	m.net.t.Helper()
	coverage, err := m.net.prepare("n2", number)
	m.must(err)
	return coverage
}

func (m *member) wantStuck(cause Cause, text string) {
	m.net.t.Helper()
	if p := m.follower.Progress(); p == nil || p.Cause != cause || !strings.Contains(p.Stuck, text) {
		m.net.t.Errorf("the progress is %+v, want %s with %q", p, cause, text)
	}
}

func TestOnlyMissingChunksAreFetched(t *testing.T) {
	tier.LongUnderRace(t)
	testPair(t, func(t *testing.T, _ *network, leader, follower *member) {
		const last = maxPageChunks + 1000
		leader.receive("a", 2, last, 1, 300)
		follower.receive("a", 2, 500, 1, 300)
		delete(follower.entries, 100) // a chunk that is recorded as lost
		omit := follower.mustPrepare(1).Omit()
		const want = (last - 500 + 1) * 300
		if p := follower.follower.Progress(); follower.follower.Received() != want || p.Done != want || p.Total != want {
			t.Errorf("received %d bytes, want %d; the progress is %+v", follower.follower.Received(), want, p)
		}
		if !omit(refAt(last, 300)) || omit(refAt(last+1, 300)) {
			t.Error("the coverage does not end with the last entry")
		}
		follower.crash()
		follower.wantChunksOf(leader)
	})
}

// A body that is staged during the first round grows, and more mail arrives.
func TestLaterRoundsFetchNewMail(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		stage := func(index uint64, id body.ID, n int) {
			leader.apply(index, 1, func(w body.Writer) error {
				w.NewID = func() mail.ID { return mail.NewID(index, 0) }
				_, err := w.Stage(id, n, []byte("part"))
				return err
			})
		}
		stage(2, 0, 0)
		leader.receive("a", 3, 9, 1, 300)
		arrive := sync.OnceFunc(func() {
			time.Sleep(2 * shortRound)
			stage(10, mail.NewID(2, 0), 1)
			leader.apply(11, 1, func(w body.Writer) error { return w.CommitStaged(mail.NewID(2, 0), 1) })
			leader.receive("a", 12, 19, 1, 300)
			stage(20, 0, 0)
		})
		net.wrap = func(r *http.Request, response io.Reader) io.Reader {
			if r.URL.Path == PathFetch {
				arrive()
			}
			return response
		}
		omit := follower.mustPrepare(1).Omit()
		follower.wantChunksOf(leader)
		if !omit(dump.ChunkRef{Body: mail.NewID(2, 0), N: 1}) || !omit(refAt(19, 300)) || omit(dump.ChunkRef{Body: mail.NewID(20, 0), N: 1}) {
			t.Error("the coverage must include exactly the complete bodies")
		}
	})
}

func TestUnreadableChunksComeFromAnotherMember(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		forked, healthy := net.add("n3"), net.add("n4")
		leader.receive("a", 2, 9, 2, 300)
		forked.receive("b", 2, 9, 1, 300)
		healthy.receive("a", 2, 9, 2, 300)
		delete(leader.entries, 4)
		delete(leader.entries, 6)
		delete(healthy.entries, 6)
		omit := follower.mustPrepare(1).Omit()
		follower.wantChunksOf(healthy)
		if !omit(refAt(4, 300)) || omit(refAt(6, 300)) {
			t.Error("the coverage must exclude exactly the chunk that no member can read")
		}
	})
}

func TestTransferResumes(t *testing.T) {
	for _, crash := range []bool{false, true} {
		testPair(t, func(t *testing.T, net *network, leader, follower *member) {
			const total = 400 * 50_000
			leader.receive("a", 2, 401, 1, 50_000)
			var sent atomic.Int64
			var cut atomic.Bool
			cut.Store(true)
			net.wrap = func(req *http.Request, r io.Reader) io.Reader {
				return readerFunc(func(p []byte) (int, error) {
					if cut.Load() && sent.Load() > total/2 && req.URL.Path == PathFetch {
						return 0, errors.New("connection reset")
					}
					n, err := r.Read(p)
					sent.Add(int64(n))
					return n, err
				})
			}
			ctx, cancel := context.WithTimeout(t.Context(), 2500*time.Millisecond)
			defer cancel()
			net.client().AwaitPrepared(ctx, "n2", Attempt{"n1", 9, 1}, nil)
			follower.wantStuck(CauseSource, "connection reset")
			if crash {
				follower.crash()
			}
			cut.Store(false)
			follower.mustPrepare(1)
			follower.wantChunksOf(leader)
			if sent.Load() > total*105/100 {
				t.Errorf("crash %t: sent %d bytes for %d", crash, sent.Load(), total)
			}
		})
	}
}

func TestTransferWaitsForDiskSpace(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		leader.receive("a", 2, 17, 1, 128<<10)
		follower.free.Store(maxReserveBytes + 1<<20)
		go func() {
			time.Sleep(10 * time.Minute)
			follower.wantStuck(CauseDiskSpace, "65MiB is free, but 66MiB is needed to fetch 2MiB of mail; free 1MiB")
			if got := follower.follower.Received(); got != 0 {
				t.Errorf("received %d bytes without space for all", got)
			}
			follower.free.Store(1 << 30)
		}()
		follower.mustPrepare(1)
		follower.wantStuck("", "")
		follower.wantChunksOf(leader)
	})
}

func TestTransferStopsWhenTheDiskFillsUp(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		leader.receive("a", 2, 17, 1, 128<<10)
		net.wrap = func(r *http.Request, response io.Reader) io.Reader {
			if r.URL.Path == PathFetch {
				follower.free.Store(1 << 20)
			}
			return response
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		net.client().AwaitPrepared(ctx, "n2", Attempt{"n1", 9, 1}, nil)
		follower.wantStuck(CauseDiskSpace, "1MiB is free")
		if got := len(follower.chunks()); got != 0 {
			t.Errorf("stored %d chunks", got)
		}
		time.Sleep(leaseTimeout + time.Second)
		follower.wantStuck(CauseSource, "has stopped the transfer")
		if follower.follower.EntriesAccepted(); follower.follower.Progress() != nil {
			t.Error("a node that receives the log is still catching up")
		}
	})
}

// forks describes how a follower's branch can differ from the leader's, whose term is 2.
var forks = map[string]struct {
	term uint64
	size int
}{
	"another term":                     {1, 200},
	"equal terms":                      {2, 300},
	"equal terms and no log positions": {2, 200},
}

func TestAppliedMailOfAnotherBranchIsADivergence(t *testing.T) {
	for name, fork := range forks {
		testPair(t, func(t *testing.T, net *network, leader, follower *member) {
			leader.receive("a", 2, 99, 2, fork.size)
			follower.receive("b", 2, 50, fork.term, fork.size)
			_, err := net.prepare("n2", 1)
			if mail.KindOf(err) != mail.Conflict || !follower.diverged || follower.follower.Received() > 0 {
				t.Errorf("%s: %v after %d bytes", name, err, follower.follower.Received())
			}
		})
	}
}

func TestPrefetchedMailOfAnotherBranchIsReplaced(t *testing.T) {
	for _, fork := range forks {
		testPair(t, func(t *testing.T, net *network, former, follower *member) {
			former.receive("b", 2, 120, fork.term, fork.size)
			follower.mustPrepare(1)
			leader := net.add("n1")
			leader.receive("a", 2, 99, 2, fork.size)
			follower.mustPrepare(2)
			follower.wantChunksOf(leader)
			if _, err := net.prepare("n2", 1); mail.KindOf(err) != mail.Conflict {
				t.Errorf("an outdated attempt returned %v", err)
			}
		})
	}
}

// A chunk that is written after the entry that deletes it would stay forever.
func TestNoChunkIsWrittenAfterEntriesWereApplied(t *testing.T) {
	testPair(t, func(t *testing.T, net *network, leader, follower *member) {
		leader.receive("a", 2, 9, 1, 300)
		overtake := sync.OnceFunc(func() { follower.apply(20, 1, func(body.Writer) error { return nil }) })
		net.wrap = func(r *http.Request, response io.Reader) io.Reader {
			if r.URL.Path == PathFetch {
				overtake()
			}
			return response
		}
		if omit := follower.mustPrepare(1).Omit(); len(follower.chunks()) > 0 || omit(refAt(5, 300)) {
			t.Errorf("stored %d chunks; covered: %t", len(follower.chunks()), omit(refAt(5, 300)))
		}
	})
}

func TestSnapshotProgress(t *testing.T) {
	testPair(t, func(t *testing.T, _ *network, _, m *member) {
		r, finish := m.follower.ReceiveSnapshot("n1", 1000, strings.NewReader(strings.Repeat("x", 1000)))
		time.Sleep(2 * time.Second)
		io.CopyN(io.Discard, r, 200)
		want := Progress{Phase: PhaseState, Source: "n1", Done: 200, Total: 1000, Rate: 100, Remaining: 8 * time.Second}
		if got := *m.follower.Progress(); got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
		io.Copy(io.Discard, r)
		if got := m.follower.Progress(); got.Phase != PhaseInstalling {
			t.Errorf("after the last byte: %+v", got)
		}
		finish(errors.New("a chunk is missing"))
		m.wantStuck(CauseInstall, "a chunk is missing")
		_, finish = m.follower.ReceiveSnapshot("n1", 1000, nil)
		if finish(nil); m.follower.Progress() != nil {
			t.Error("the catch-up has not ended")
		}
	})
}

func TestSnapshotTimeoutMeasuresProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		err := AwaitStall(t.Context(), func(context.Context) (*Progress, error) {
			switch elapsed := time.Since(start); {
			case elapsed < time.Hour:
				return &Progress{Phase: PhaseState, Done: int64(elapsed)}, nil
			case elapsed < 2*time.Hour:
				return &Progress{Phase: PhaseInstalling}, nil
			}
			return &Progress{Phase: PhaseState}, nil
		})
		if late := time.Since(start) - 2*time.Hour; err == nil || late < 0 || late > stallTimeout {
			t.Errorf("returned %v after %s", err, time.Since(start))
		}
	})
}

func TestPinsLastWhileAFollowerMakesProgress(t *testing.T) {
	var pins Pins
	var got []uint64
	now := time.Now()
	after := func(d time.Duration) {
		now = now.Add(d)
		index, _ := pins.Oldest(now)
		got = append(got, index)
	}
	pins.Accepted(now, "n4", 1, 100) // has not received a snapshot
	pins.Hold("n2", 10)
	pins.Hold("n3", 20)
	after(time.Hour)
	pins.Sent(now, "n2")
	pins.Sent(now, "n3")
	after(pinTimeout / 2)
	pins.Accepted(now, "n2", 30, 100)
	pins.Accepted(now, "n3", 20, 100) // no progress
	after(0)
	after(pinTimeout)
	pins.Accepted(now, "n2", 100, 100)
	after(0)
	if want := []uint64{10, 10, 20, 30, 0}; !slices.Equal(got, want) {
		t.Errorf("the log is kept from %v, want %v", got, want)
	}
}

// The term records of a leader that has not applied the marker's term say nothing about the marker's branch.
func TestPrefetchedMailOfALaterTermIsDiscarded(t *testing.T) {
	for term, want := range map[uint64]int{2: 19, 3: 9} {
		testPair(t, func(t *testing.T, net *network, former, follower *member) {
			former.receive("a", 2, 20, term, 200)
			follower.mustPrepare(1)
			net.add("n1").receive("a", 2, 10, 2, 200)
			if follower.mustPrepare(2); len(follower.chunks()) != want {
				t.Errorf("term %d: %d chunks are left, want %d", term, len(follower.chunks()), want)
			}
		})
	}
}
