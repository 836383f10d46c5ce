package node

import "sync"

// leaderNotifier passes on whether this node leads to whoever works on the leader only. The
// cluster may say so before there is anybody to tell.
type leaderNotifier struct {
	mu          sync.Mutex // guards what follows; the parts must not block
	isLeader    bool
	subscribers []func(bool)
}

// set is told by the cluster.
func (l *leaderNotifier) set(isLeader bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isLeader = isLeader
	for _, notify := range l.subscribers {
		notify(isLeader)
	}
}

// subscribe adds parts, which are followers by themselves or alone.
func (l *leaderNotifier) subscribe(subscribers ...func(bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.subscribers = append(l.subscribers, subscribers...)
	for _, notify := range subscribers {
		if l.isLeader {
			notify(true)
		}
	}
}
