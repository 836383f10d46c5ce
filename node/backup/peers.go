package backup

import (
	"context"
	"net/http"
	"net/url"
	"sync"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/internal/rpc"
)

const (
	statusPath = "/v1/backup"

	// Route is the pattern under which a node registers Service.ServeStatus for the other nodes.
	Route = "GET " + statusPath

	peerTimeout    = 5 * time.Second
	maxStatusBytes = 64 << 10

	// The values of the query parameter "recovery", which requests peerStatus.Recovery.
	askRecovery    = "get"
	announceChange = "changed" // the caller's backups or keys have changed, so the callee repeats its check
)

// peerStatus is what nodes report to each other about scheduled backups.
type peerStatus struct {
	Node    string    `json:"node"`
	Due     bool      `json:"due"`     // the node is about to make this period's backup, unless another one does
	Running bool      `json:"running"` // it is making a backup in its configured repository
	Last    time.Time `json:"last"`    // when it last did so, or the zero time if that is unknown

	Recovery wire.Recovery `json:"recovery,omitzero"` // of the backups that the node has made
}

// backups returns the backups that the node has reported.
func (p peerStatus) backups() (out []wire.KnownBackup) {
	for _, b := range []*wire.KnownBackup{p.Recovery.Unusable, p.Recovery.Restorable} {
		if b != nil {
			out = append(out, *b)
		}
	}
	return out
}

// peerSummary combines the status of the other nodes for one period.
type peerSummary struct {
	running   bool // one is making a backup
	done      bool // one has made the period's backup
	preferred bool // one that has precedence over this node will make it
}

func summarizePeers(peers []peerStatus, self string, p period) (out peerSummary) {
	for _, peer := range peers {
		out.running = out.running || peer.Running
		out.done = out.done || p.contains(peer.Last)
		out.preferred = out.preferred || peer.Due && peer.Node < self
	}
	return out
}

// ServeStatus answers another node's query about scheduled backups.
func (s *Service) ServeStatus(w http.ResponseWriter, r *http.Request) {
	at, err := time.Parse(time.RFC3339Nano, r.URL.Query().Get("at"))
	if err != nil {
		http.Error(w, "invalid time", http.StatusBadRequest)
		return
	}
	status := s.schedule.status(at)
	status.Due = status.Due && s.deps.IsReady()
	query := r.URL.Query().Get("recovery")
	if query != "" {
		status.Recovery = s.monitor.snapshot().own()
	}
	if query == announceChange {
		s.monitor.recheck()
	}
	rpc.Respond(w, status)
}

// queryPeers returns the status of the nodes that answer.
func (s *Service) queryPeers(ctx context.Context, at time.Time) []peerStatus {
	return s.queryPeersWith(ctx, at, "")
}

// queryPeersWith is queryPeers with a value for the parameter "recovery".
func (s *Service) queryPeersWith(ctx context.Context, at time.Time, recovery string) (out []peerStatus) {
	client := s.deps.Cluster.Client()
	if client == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	path := statusPath + "?at=" + url.QueryEscape(at.Format(time.RFC3339Nano)) + "&recovery=" + recovery
	var mu sync.Mutex // guards out
	var wg sync.WaitGroup
	for _, peer := range s.deps.Cluster.PeerNames() {
		wg.Go(func() {
			var status peerStatus
			if rpc.Call(ctx, client, http.MethodGet, peer, path, nil, &status, maxStatusBytes) == nil {
				mu.Lock()
				defer mu.Unlock()
				out = append(out, status)
			}
		})
	}
	wg.Wait()
	return out
}
