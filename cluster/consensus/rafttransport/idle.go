package rafttransport

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// maxIdlePause is how long replication to an up-to-date follower pauses if nothing resumes it.
const maxIdlePause = 5 * time.Second

// idleFollowers pauses replication to the followers that have the whole log and know that it is committed. Raft would
// repeat the commit index to them after every CommitTimeout. That timeout must stay short, because it also delays
// each new commit index and the retry of a failed request.
//
// A pause blocks the follower's replication goroutine between two requests. Heartbeats have their own goroutine, and
// continue.
type idleFollowers struct {
	lastIndex func() (uint64, error) // of the local log
	stop      <-chan struct{}        // closed to prevent pauses

	mu      sync.Mutex // guards the fields below
	deposed bool
	resumed map[raft.ServerID]chan struct{}
}

// sending is called before each request other than a heartbeat. If the request brings the follower up to date, the
// next call of pause waits. The caller must call resume if the request fails.
func (f *idleFollowers) sending(id raft.ServerID, args *raft.AppendEntriesRequest) {
	f.resume(id)
	if len(args.Entries) > 0 || args.LeaderCommitIndex != args.PrevLogEntry {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	// The lock ensures that a new entry is either seen here or followed by resumeAll.
	if last, err := f.lastIndex(); err == nil && last == args.PrevLogEntry && f.resumed[id] == nil && !f.deposed {
		f.resumed[id] = make(chan struct{})
	}
}

// pause waits while a follower is up to date, for at most maxIdlePause, or until cancel is closed.
func (f *idleFollowers) pause(id raft.ServerID, cancel <-chan struct{}) {
	f.mu.Lock()
	resumed := f.resumed[id]
	f.mu.Unlock()
	if resumed == nil {
		return
	}
	select {
	case <-resumed:
	case <-time.After(maxIdlePause):
	case <-cancel:
	case <-f.stop:
	}
}

// resume ends or prevents the pause of one follower.
func (f *idleFollowers) resume(id raft.ServerID) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if resumed := f.resumed[id]; resumed != nil {
		close(resumed)
		delete(f.resumed, id)
	}
}

func (f *idleFollowers) resumeAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, resumed := range f.resumed { //deterministic: each channel has its own goroutine
		close(resumed)
	}
	clear(f.resumed)
}

// NotifyStored resumes replication to idle followers. It must be called after each append to the local log.
func (t *Transport) NotifyStored() { t.idle.resumeAll() }

// NotifyLeadership must be called when this node gains or loses leadership. Raft stops its heartbeats only when
// replication has ended, and a follower that still receives them refuses to elect another leader.
func (t *Transport) NotifyLeadership(isLeader bool) {
	t.idle.mu.Lock()
	t.idle.deposed = !isLeader
	t.idle.mu.Unlock()
	t.idle.resumeAll()
}
