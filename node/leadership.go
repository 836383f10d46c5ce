package node

import (
	"sync"
	"sync/atomic"
)

// leaderNotifier forwards leadership changes to the components that work only on the leader. It stores the current
// state, because the node may become leader before they subscribe.
type leaderNotifier struct {
	mu          sync.Mutex // guards subscribers and changes to isLeader; held while calling subscribers, which must not block
	isLeader    atomic.Bool
	subscribers []func(bool)
}

// set records a leadership change and notifies the subscribers. The cluster calls it.
func (l *leaderNotifier) set(isLeader bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.isLeader.Store(isLeader)
	for _, notify := range l.subscribers {
		notify(isLeader)
	}
}

// subscribe adds subscribers, and notifies them immediately if this node is the leader. Otherwise no call is
// needed: components start as followers in a cluster, and as leaders on a standalone node.
func (l *leaderNotifier) subscribe(subscribers ...func(bool)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.subscribers = append(l.subscribers, subscribers...)
	for _, notify := range subscribers {
		if l.isLeader.Load() {
			notify(true)
		}
	}
}

// isLeader reports whether this node does the leader's work. A standalone node always does.
func (n *Node) isLeader() bool { return n.cluster.Client() == nil || n.leadership.isLeader.Load() }
