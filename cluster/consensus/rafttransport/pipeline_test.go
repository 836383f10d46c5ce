package rafttransport

import (
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

const testRoundTrip = 20 * time.Millisecond

// distantFollower is a raft.AppendPipeline to a follower that handles one request at a time.
type distantFollower struct {
	serviceTime time.Duration
	answer      func(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) error
	busyUntil   time.Time
	done        chan raft.AppendFuture
}

type testFuture struct {
	start time.Time
	args  *raft.AppendEntriesRequest
	resp  *raft.AppendEntriesResponse
	err   error
}

func (f *testFuture) Error() error                          { return f.err }
func (f *testFuture) Start() time.Time                      { return f.start }
func (f *testFuture) Request() *raft.AppendEntriesRequest   { return f.args }
func (f *testFuture) Response() *raft.AppendEntriesResponse { return f.resp }

func (d *distantFollower) AppendEntries(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	f := &testFuture{time.Now(), args, resp, d.answer(args, resp)}
	d.busyUntil = time.Now().Add(max(testRoundTrip/2, time.Until(d.busyUntil)) + d.serviceTime)
	time.AfterFunc(time.Until(d.busyUntil)+testRoundTrip/2, func() { d.done <- f })
	return f, nil
}

func (d *distantFollower) Consumer() <-chan raft.AppendFuture { return d.done }
func (d *distantFollower) Close() error                       { return nil }

// replicate uses a pipeline as Raft does: it sends a request every millisecond, up to count, and stops reading
// responses after the first failure. It returns the responses read and the sender's error.
func replicate(d *distantFollower, guard Guard, count uint64) (latencies []time.Duration, err error) {
	d.done = make(chan raft.AppendFuture, count)
	p := newPipeline(d, "follower", guard, new(idleFollowers), func() time.Duration { return testRoundTrip })
	defer p.Close()
	stop, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		for {
			select {
			case f := <-p.Consumer():
				latencies = append(latencies, time.Since(f.Start()))
				if !f.Response().Success || f.Response().Term > f.Request().Term {
					return
				}
			case <-stop:
				return
			}
		}
	}()
	for i := uint64(1); i <= count && err == nil; i++ {
		_, err = p.AppendEntries(&raft.AppendEntriesRequest{Term: 1, Entries: []*raft.Log{{Index: i}}}, new(raft.AppendEntriesResponse))
		time.Sleep(time.Millisecond)
	}
	time.Sleep(time.Minute)
	close(stop)
	<-stopped
	return latencies, err
}

func accept(_ *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	resp.Success = true
	return nil
}

func allowAll(raft.ServerID, *raft.AppendEntriesRequest) (func(*raft.AppendEntriesResponse, error), error) {
	return func(*raft.AppendEntriesResponse, error) {}, nil
}

func TestPipelineKeepsAFollowerBusyWithoutABacklog(t *testing.T) {
	for _, serviceTime := range []time.Duration{200 * time.Microsecond, 5 * time.Millisecond, 50 * time.Millisecond} {
		synctest.Test(t, func(t *testing.T) {
			const count = 200
			d, start := &distantFollower{serviceTime: serviceTime, answer: accept}, time.Now()
			latencies, err := replicate(d, allowAll, count)
			if err != nil || len(latencies) != count {
				t.Fatalf("%d responses: %v", len(latencies), err)
			}
			if last := latencies[count-1]; last > testRoundTrip+2*serviceTime {
				t.Errorf("with %s for each request, the last took %s", serviceTime, last)
			}
			if took, least := d.busyUntil.Sub(start), count*max(serviceTime, time.Millisecond); took > least*3/2 {
				t.Errorf("the requests took %s, and could have taken %s", took, least)
			}
		})
	}
}

// Raft's own pipeline would block the sender forever.
func TestPipelineEndsAtTheFirstFailure(t *testing.T) {
	const failing = 50
	for name, fail := range map[string]func(*raft.AppendEntriesResponse) error{
		"a rejection":          func(r *raft.AppendEntriesResponse) error { r.Success = false; return nil },
		"a higher term":        func(r *raft.AppendEntriesResponse) error { r.Term = 2; return nil },
		"a truncated response": func(*raft.AppendEntriesResponse) error { return io.ErrUnexpectedEOF },
	} {
		synctest.Test(t, func(t *testing.T) {
			d := &distantFollower{serviceTime: 5 * time.Millisecond, answer: func(args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
				if resp.Success = true; args.Entries[0].Index == failing {
					return fail(resp)
				}
				return nil
			}}
			var observed uint64
			latencies, err := replicate(d, func(_ raft.ServerID, args *raft.AppendEntriesRequest) (func(*raft.AppendEntriesResponse, error), error) {
				return func(*raft.AppendEntriesResponse, error) { observed = args.Entries[0].Index }, nil
			}, 200)
			if !errors.Is(err, raft.ErrPipelineShutdown) || len(latencies) != failing || observed != failing {
				t.Errorf("after %s to request %d, Raft has read %d responses and the guard %d; the sender got %v", name, failing, len(latencies), observed, err)
			}
		})
	}
}

func TestGuardPreventsAPipelinedRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refusal := errors.New("the disk is stalled")
		latencies, err := replicate(&distantFollower{answer: accept}, func(raft.ServerID, *raft.AppendEntriesRequest) (func(*raft.AppendEntriesResponse, error), error) {
			return nil, refusal
		}, 1)
		if !errors.Is(err, refusal) || len(latencies) > 0 {
			t.Errorf("%d requests were answered: %v", len(latencies), err)
		}
	})
}

func TestQuorumRoundTrip(t *testing.T) {
	trans := New(nil, nil, nil, nil)
	servers := []raft.Server{{ID: "leader"}, {ID: "learner", Suffrage: raft.Nonvoter}, {ID: "near"}, {ID: "far"}}
	heartbeats := func(id raft.ServerID, times ...time.Duration) {
		for _, took := range times {
			trans.roundTrips.record(id, took*time.Millisecond, nil)
		}
	}
	expect := func(when string, want time.Duration) {
		t.Helper()
		if got := trans.QuorumRoundTrip(servers, "leader"); got != want*time.Millisecond {
			t.Errorf("%s: %s, want %d ms", when, got, want)
		}
	}
	heartbeats("learner", 1, 1, 1)
	heartbeats("near", 90)
	expect("after a heartbeat that opened a connection", 0)
	heartbeats("near", 2, 30)
	heartbeats("far", 20, 20, 20)
	expect("with a near and a far voter", 2)
	heartbeats("near", 5, 5, 5, 5, 5, 5, 5, 5)
	expect("after a route has changed", 5)
	trans.roundTrips.record("near", 0, io.EOF)
	expect("without the near voter", 20)
}
