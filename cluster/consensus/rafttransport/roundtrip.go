package rafttransport

import (
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// A follower's round-trip time is that of the fastest of its last maxSamples heartbeats. A heartbeat does not wait
// for a disk, and the minimum excludes most delays on a busy machine. The first heartbeat also opens a connection, so
// the time is unknown until there are minSamples.
const (
	minSamples = 3
	maxSamples = 8
)

// roundTrips holds the durations of the recent heartbeats to each responding follower.
type roundTrips struct {
	mu      sync.Mutex // guards samples
	samples map[raft.ServerID][]time.Duration
}

func (r *roundTrips) record(id raft.ServerID, took time.Duration, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err != nil {
		delete(r.samples, id)
		return
	}
	if r.samples == nil {
		r.samples = map[raft.ServerID][]time.Duration{}
	}
	samples := r.samples[id]
	if len(samples) == maxSamples {
		samples = slices.Delete(samples, 0, 1)
	}
	r.samples[id] = append(samples, took)
}

func (r *roundTrips) get(id raft.ServerID) (rtt time.Duration, known bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if samples := r.samples[id]; len(samples) >= minSamples {
		return slices.Min(samples), true
	}
	return 0, false
}

// AppendEntries implements raft.Transport, and measures the duration of heartbeats.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	start, isHeartbeat := time.Now(), args.PrevLogEntry == 0 && len(args.Entries) == 0
	if !isHeartbeat {
		t.idle.sending(id, args)
	}
	err := t.NetworkTransport.AppendEntries(id, target, args, resp)
	if err != nil || !resp.Success { // the follower may have restarted, or have a higher term
		t.idle.resume(id)
	}
	if isHeartbeat {
		t.roundTrips.record(id, time.Since(start), err)
	}
	return err
}

// RoundTrip returns the network round-trip time from this leader to a follower, or 0 if it is unknown.
func (t *Transport) RoundTrip(id raft.ServerID) time.Duration {
	rtt, _ := t.roundTrips.get(id)
	return rtt
}

// QuorumRoundTrip returns the network round-trip time from this leader to the nearest quorum of servers, which is the
// least time that a commit can take. It returns 0 if that time is unknown or the leader is the only voter.
func (t *Transport) QuorumRoundTrip(servers []raft.Server, leader raft.ServerID) time.Duration {
	voters, times := 0, make([]time.Duration, 0, 8)
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == leader {
			times = append(times, 0)
		} else if rtt, known := t.roundTrips.get(s.ID); known {
			times = append(times, rtt)
		}
	}
	if len(times) <= voters/2 {
		return 0
	}
	slices.Sort(times)
	return times[voters/2]
}
