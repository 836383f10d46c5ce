package cluster

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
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
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// All replicas must come to the same rows. Whether they do is looked at some times a day:
// the leader proposes a command that changes nothing, and at its entry each node freezes its
// rows. Beside its other work it makes a digest of them, without the texts of mail, and asks
// the others for theirs. Who was off or is behind is passed over, and so are other builds,
// which may write what this one does not.
const (
	compareInterval     = 6 * time.Hour
	firstCompareDelay   = time.Hour        // after a start: a node that is often restarted compares, too
	comparePollInterval = 10 * time.Minute // how often the leader looks whether it is time
	maxDigestAttempts   = 20               // to get another node's digest, in about a quarter of an hour
	maxDigestBackoff    = time.Minute      // at most between two of them

	pathDigest = "/v1/digest"

	digestTimeSlice   = 5 * time.Millisecond // of work, and then a pause
	digestPauseFactor = 4                    // that is so many times as long
)

// Compare lets all nodes compare their rows soon. Warnings tells what was found.
func (n *comparer) Compare(ctx context.Context) error {
	_, err := propose[machine.None](ctx, n.proposer, machine.Compare{}, nil)
	return err
}

// comparer is what a node knows of its rows and the others'.
type comparer struct {
	*proposer
	compareQueue chan compareSnapshot // 1 deep

	mu              sync.Mutex // guards the rest
	localDigest     digest
	mismatchNodes   []string // with other rows than most, or all that were compared; none: all is well
	mismatchWarning string   // what to do about them
}

// compareSnapshot is the rows as they were at an entry.
type compareSnapshot struct {
	index uint64
	state *kv.Snapshot
}

// digest is what a node says of them.
type digest struct {
	Entry uint64 `json:"entry"`
	Sum   string `json:"sum,omitempty"` // empty: it is being made
	Build string `json:"build"`
}

// queueComparison keeps the rows of this moment for compareLoop. Only the newest ones matter.
func (n *comparer) queueComparison(index uint64, db *kv.Store) {
	n.discardComparison()
	n.compareQueue <- compareSnapshot{index, db.Snapshot()} // nobody else sends
}

// discardComparison lets go of rows that nobody has begun with.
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
			if time.Since(last) < compareInterval || !n.leaderReady.Load() || len(n.view.Load().members) < 2 || !n.allSupport(machine.Compare{}) {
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

// digestState is Hash without texts, and takes its time.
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

// fetchDigests asks the members that are not among the others yet. all: nobody is waited for.
func (n *comparer) fetchDigests(local digest, peerSums map[string]string) (complete bool) {
	complete = true
	for _, m := range n.view.Load().members {
		if _, known := peerSums[m.Node]; known || m.Node == n.opts.Node {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
		var d digest
		err := n.callPeer(ctx, m.Node, pathDigest, nil, &d, maxResponseBytes)
		cancel()
		switch {
		case err == nil && d.Entry == local.Entry && d.Sum != "" && d.Build == local.Build:
			peerSums[m.Node] = d.Sum
		case mail.KindOf(err) == mail.NotFound, err == nil && (d.Entry > local.Entry || d.Entry > 0 && d.Build != local.Build):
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
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(d)
}

// evaluateDigests says whose rows are other ones. What was found before stays until those nodes were
// compared again, or have gone.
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

// findMismatches names the nodes that have other rows than most, or all where there is no most.
func findMismatches(nodesBySum map[string][]string, compared int, index uint64) (nodes []string, warning string) {
	majority := ""
	for sum, group := range nodesBySum { // order does not matter: one at most is more than half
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
		return nodes, fmt.Sprintf("the replicas on nodes %s differ at Raft log entry %d, with no majority; see \"Nodes that differ\" in doc/howto/backup.md", strings.Join(nodes, ", "), index)
	}
	return nodes, fmt.Sprintf("the replica on node %s differs from the majority at Raft log entry %d; "+
		"it may lack accounts or mail, or hold their only copy; "+
		"keep its data directory and run \"bsmtpd cluster resync\" on it (see \"Nodes that differ\" in doc/howto/backup.md)", strings.Join(nodes, ", "), index)
}

func (n *comparer) warning() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.mismatchWarning
}
