package cluster

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/rpc"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// All replicas must reach the same state, which is checked several times a day. The leader proposes a command that
// changes nothing, and each node takes a database snapshot at that entry. In the background, the node hashes the
// snapshot without the message bodies and fetches its peers' digests. Peers that were down or are lagging are
// skipped. So are peers that run another build, which may write different records.
const (
	compareInterval     = 6 * time.Hour
	firstCompareDelay   = time.Hour        // after startup; shorter, so that frequent restarts do not prevent comparisons
	comparePollInterval = 10 * time.Minute // how often the leader checks whether a comparison is due
	maxDigestAttempts   = 20               // to fetch a peer's digest; about 15 minutes in total
	maxDigestBackoff    = time.Minute      // longest pause between attempts

	pathDigest = "/v1/digest"

	digestTimeSlice   = 5 * time.Millisecond // hashing time between pauses
	digestPauseFactor = 4                    // length of a pause, as a multiple of the hashing time
)

// Compare starts a replica comparison on all nodes. Mismatches appear later in Node.Warnings.
func (n *comparer) Compare(ctx context.Context) error {
	_, err := propose[machine.None](ctx, n.proposer, machine.Compare{}, nil)
	return err
}

// comparer is the component of a Node that compares its replica with those of its peers.
type comparer struct {
	*proposer
	compareQueue chan compareSnapshot // capacity 1

	mu              sync.Mutex // guards the fields below
	localDigest     digest
	mismatchNodes   []string // result of findMismatches; empty if the replicas match
	mismatchWarning string   // status warning about mismatchNodes
}

// compareSnapshot is the state as of a log entry.
type compareSnapshot struct {
	index uint64
	state *kv.Snapshot
}

// digest is the hash of a node's state as of a log entry.
type digest struct {
	Entry uint64 `json:"entry"`
	Sum   string `json:"sum,omitempty"` // empty while it is being computed
	Build string `json:"build"`
}

// queueComparison passes a snapshot of the current state to compareLoop, replacing any snapshot that is still
// queued.
func (n *comparer) queueComparison(index uint64, db *kv.Store) {
	n.discardComparison()
	n.compareQueue <- compareSnapshot{index, db.Snapshot()} // cannot block, because this is the only sender
}

// discardComparison closes the queued snapshot, if there is one.
func (n *comparer) discardComparison() {
	select {
	case m := <-n.compareQueue:
		m.state.Close()
	default:
	}
}

func (n *comparer) compareLoop() {
	ticker := time.NewTicker(comparePollInterval)
	defer ticker.Stop()
	for last := time.Now().Add(firstCompareDelay - compareInterval); ; {
		select {
		case <-n.stop:
			return
		case m := <-n.compareQueue:
			last = time.Now()
			if err := n.compareAt(m); err != nil && n.ctx.Err() == nil {
				n.log.Warn("replica comparison failed; retrying in a few hours", "error", err)
			}
		case <-ticker.C:
			if time.Since(last) < compareInterval || !n.leaderReady.Load() || len(n.view.Load().members) < 2 || n.CheckMembers() != nil {
				continue
			}
			if err := n.Compare(n.ctx); err != nil && n.ctx.Err() == nil {
				n.log.Info("replica comparison postponed", "error", err)
			}
		}
	}
}

func (n *comparer) compareAt(m compareSnapshot) error {
	local := digest{Entry: m.index, Build: fmt.Sprint(n.opts.Version, " ", machine.ProtocolVersion)}
	n.setDigest(local)
	sum, err := digestState(n.ctx, m.state)
	if err = errors.Join(err, m.state.Close()); err != nil {
		return err
	}
	local.Sum = hex.EncodeToString(sum[:])
	n.setDigest(local)
	peerSums := map[string]string{}
	for attempts := range maxDigestAttempts {
		if n.fetchDigests(local, peerSums) {
			break
		}
		if err := host.Sleep(n.ctx, min(time.Second<<attempts, maxDigestBackoff)); err != nil {
			return err
		}
	}
	n.evaluateDigests(local, peerSums)
	return nil
}

func (n *comparer) setDigest(d digest) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.localDigest = d
}

// digestState is like machine.Hash, but skips message bodies and the history, and pauses to limit its CPU use.
func digestState(ctx context.Context, state kv.Reader) (sum [sha256.Size]byte, err error) {
	h := sha256.New()
	from, to := body.ChunkKeyRange()
	start, count := time.Now(), 0
	history := machine.HistoryKeys() // a replica may have dropped a damaged part of it
	for _, part := range [][2][]byte{{{0}, history.From}, {history.To, from}, {to, {0xff}}} {
		for k, v := range state.Scan(part[0], part[1], &err) {
			if _, shared, _ := (spool.Reader{R: state}).Canonical(k, v); !shared {
				continue
			}
			fmt.Fprintf(h, "%d %d ", len(k), len(v))
			h.Write(k)
			h.Write(v)
			if count++; count%100 > 0 {
				continue
			}
			if elapsed := time.Since(start); elapsed >= digestTimeSlice {
				if err := host.Sleep(ctx, digestPauseFactor*elapsed); err != nil {
					return sum, err
				}
				start = time.Now()
			}
		}
		if err != nil {
			return sum, err
		}
	}
	return [sha256.Size]byte(h.Sum(nil)), nil
}

// fetchDigests adds the missing digests of peers to peerSums. It reports whether no peer is left to wait for.
func (n *comparer) fetchDigests(local digest, peerSums map[string]string) (complete bool) {
	complete = true
	for _, m := range n.view.Load().members {
		if _, known := peerSums[m.Node]; known || m.Node == n.opts.Node {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		var d digest
		err := rpc.Call(ctx, n.Client(), http.MethodGet, m.Node, pathDigest, nil, &d, maxResponseBytes)
		cancel()
		switch {
		case err == nil && d.Entry == local.Entry && d.Sum != "" && d.Build == local.Build:
			peerSums[m.Node] = d.Sum
		case err == nil && (d.Entry > local.Entry || d.Entry > 0 && d.Build != local.Build):
		default:
			complete = false
		}
	}
	return complete
}

func (n *comparer) serveDigest(w http.ResponseWriter, _ *http.Request) {
	n.mu.Lock()
	d := n.localDigest
	n.mu.Unlock()
	rpc.Respond(w, d)
}

// evaluateDigests records and logs which nodes have a different state. A matching result clears an earlier mismatch
// only if the affected nodes were compared again or have left the cluster.
func (n *comparer) evaluateDigests(local digest, peerSums map[string]string) {
	nodesBySum := map[string][]string{local.Sum: {n.opts.Node}}
	for node, sum := range peerSums { // order does not matter: sorted below
		nodesBySum[sum] = append(nodesBySum[sum], node)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(nodesBySum) == 1 {
		n.log.Info("replica comparison passed", "entry", local.Entry, "equal", len(peerSums)+1)
		if !slices.ContainsFunc(n.mismatchNodes, func(node string) bool {
			_, member := n.view.Load().byName[node]
			return member && node != n.opts.Node && peerSums[node] == ""
		}) {
			n.mismatchNodes, n.mismatchWarning = nil, ""
		}
	} else {
		n.mismatchNodes, n.mismatchWarning = findMismatches(nodesBySum, len(peerSums)+1, local.Entry)
		n.log.Error("replicas differ; please report this", "entry", local.Entry, "nodes", strings.Join(n.mismatchNodes, " "), "do", n.mismatchWarning)
	}
	n.metrics.mismatchNodes.Set(float64(len(n.mismatchNodes)))
}

// findMismatches returns the nodes whose digest differs from the majority's, or all nodes if there is no majority.
func findMismatches(nodesBySum map[string][]string, compared int, index uint64) (nodes []string, warning string) {
	majority := ""
	for sum, group := range nodesBySum { // order does not matter: there is at most one majority
		if 2*len(group) > compared {
			majority = sum
		}
	}
	for sum, group := range nodesBySum { // order does not matter: sorted below
		if sum != majority {
			nodes = append(nodes, group...)
		}
	}
	slices.Sort(nodes)
	if majority == "" {
		return nodes, fmt.Sprintf("the replicas on nodes %s differ at Raft log entry %d, with no majority; see \"Nodes that differ\" in doc/howto/recovery.md", strings.Join(nodes, ", "), index)
	}
	return nodes, fmt.Sprintf("the replica on node %s differs from the majority at Raft log entry %d; "+
		"it may lack accounts or mail, or hold their only copy; "+
		"keep its data directory and run \"bsmtpd cluster resync\" on it (see \"Nodes that differ\" in doc/howto/recovery.md)", strings.Join(nodes, ", "), index)
}

func (n *comparer) warning() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mismatchWarning
}
