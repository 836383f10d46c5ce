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
	compareEvery = 6 * time.Hour
	compareFirst = time.Hour        // after a start: a node that is often restarted compares, too
	compareLook  = 10 * time.Minute // how often the leader looks whether it is time
	compareTries = 20               // to get another node's digest, in about a quarter of an hour
	compareWait  = time.Minute      // at most between two of them

	pathDigest = "/v1/digest"

	digestStretch = 5 * time.Millisecond // of work, and then a pause
	digestRest    = 4                    // that is so many times as long
)

// Compare lets all nodes compare their rows soon. Warnings tells what was found.
func (n *comparing) Compare(ctx context.Context) error {
	_, err := propose[machine.None](ctx, n.proposer, machine.Compare{}, nil)
	return err
}

// comparing is what a node knows of its rows and the others'.
type comparing struct {
	*proposer
	due chan moment // 1 deep

	mu    sync.Mutex // guards the rest
	mine  digest
	nodes []string // with other rows than most, or all that were compared; none: all is well
	told  string   // what to do about them
}

// moment is the rows as they were at an entry.
type moment struct {
	entry uint64
	rows  *kv.Snapshot
}

// digest is what a node says of them.
type digest struct {
	Entry uint64 `json:"entry"`
	Sum   string `json:"sum,omitempty"` // empty: it is being made
	Build string `json:"build"`
}

// freeze keeps the rows of this moment for compareLoop. Only the newest ones matter.
func (n *comparing) freeze(entry uint64, db *kv.Store) {
	n.drop()
	n.due <- moment{entry, db.Snapshot()} // nobody else sends
}

// drop lets go of rows that nobody has begun with.
func (n *comparing) drop() {
	select {
	case m := <-n.due:
		m.rows.Close()
	default:
	}
}

func (n *comparing) compareLoop() {
	look := time.NewTicker(compareLook)
	defer look.Stop()
	for last := time.Now().Add(compareFirst - compareEvery); ; {
		select {
		case <-n.stop:
			return
		case m := <-n.due:
			last = time.Now()
			if err := n.compareAt(m); err != nil && n.ctx.Err() == nil {
				n.log.Warn("replica comparison failed; retrying in a few hours", "error", err)
			}
		case <-look.C:
			if time.Since(last) < compareEvery || !n.leads.Load() || len(n.book.Load().members) < 2 || !n.all(machine.Compare{}) {
				continue
			}
			if err := n.Compare(n.ctx); err != nil && n.ctx.Err() == nil {
				n.log.Info("replica comparison postponed", "error", err)
			}
		}
	}
}

func (n *comparing) compareAt(m moment) error {
	mine := digest{Entry: m.entry, Build: fmt.Sprint(n.opts.Version, " ", machine.ProtocolVersion)}
	n.tell(mine)
	sum, err := digestRows(n.ctx, m.rows)
	if err = errors.Join(err, m.rows.Close()); err != nil {
		return err
	}
	mine.Sum = hex.EncodeToString(sum[:])
	n.tell(mine)
	others := map[string]string{}
	for tries := range compareTries {
		if n.askDigests(mine, others) {
			break
		}
		if err := host.Sleep(n.ctx, min(time.Second<<tries, compareWait)); err != nil {
			return err
		}
	}
	n.weigh(mine, others)
	return nil
}

func (n *comparing) tell(d digest) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.mine = d
}

// digestRows is Hash without texts, and takes its time.
func digestRows(ctx context.Context, rows kv.Reader) (sum [sha256.Size]byte, err error) {
	h := sha256.New()
	from, to := body.ChunkKeyRange()
	began, count := time.Now(), 0
	history := machine.HistoryKeys() // a replica may have dropped a damaged part of it
	for _, part := range [][2][]byte{{{0}, history.From}, {history.To, from}, {to, {0xff}}} {
		for k, v := range rows.Scan(part[0], part[1], &err) {
			if _, shared, _ := (spool.Reader{R: rows}).Canonical(k, v); !shared {
				continue
			}
			fmt.Fprintf(h, "%d %d ", len(k), len(v))
			h.Write(k)
			h.Write(v)
			if count++; count%100 > 0 {
				continue
			}
			if worked := time.Since(began); worked >= digestStretch {
				if err := host.Sleep(ctx, digestRest*worked); err != nil {
					return sum, err
				}
				began = time.Now()
			}
		}
		if err != nil {
			return sum, err
		}
	}
	return [sha256.Size]byte(h.Sum(nil)), nil
}

// askDigests asks the members that are not among the others yet. all: nobody is waited for.
func (n *comparing) askDigests(mine digest, others map[string]string) (all bool) {
	all = true
	for _, m := range n.book.Load().members {
		if _, known := others[m.Node]; known || m.Node == n.opts.Node {
			continue
		}
		ctx, cancel := context.WithTimeout(n.ctx, statusTime)
		var d digest
		err := n.ask(ctx, m.Node, pathDigest, nil, &d, maxAnswer)
		cancel()
		switch {
		case err == nil && d.Entry == mine.Entry && d.Sum != "" && d.Build == mine.Build:
			others[m.Node] = d.Sum
		case mail.KindOf(err) == mail.NotFound, err == nil && (d.Entry > mine.Entry || d.Entry > 0 && d.Build != mine.Build):
		default:
			all = false
		}
	}
	return all
}

func (n *comparing) serveDigest(w http.ResponseWriter, _ *http.Request) {
	n.mu.Lock()
	d := n.mine
	n.mu.Unlock()
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(d)
}

// weigh says whose rows are other ones. What was found before stays until those nodes were
// compared again, or have gone.
func (n *comparing) weigh(mine digest, others map[string]string) {
	have := map[string][]string{mine.Sum: {n.opts.Node}}
	for node, sum := range others { // order does not matter: sorted below
		have[sum] = append(have[sum], node)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(have) == 1 {
		n.log.Info("replica comparison passed", "entry", mine.Entry, "equal", len(others)+1)
		if !slices.ContainsFunc(n.nodes, func(node string) bool {
			_, member := n.book.Load().by[node]
			return member && node != n.opts.Node && others[node] == ""
		}) {
			n.nodes, n.told = nil, ""
		}
	} else {
		n.nodes, n.told = differing(have, len(others)+1, mine.Entry)
		n.log.Error("replicas differ; please report this", "entry", mine.Entry, "nodes", strings.Join(n.nodes, " "), "do", n.told)
	}
	n.metrics.differing.Set(float64(len(n.nodes)))
}

// differing names the nodes that have other rows than most, or all where there is no most.
func differing(have map[string][]string, compared int, entry uint64) (nodes []string, told string) {
	most := ""
	for sum, of := range have { // order does not matter: one at most is more than half
		if 2*len(of) > compared {
			most = sum
		}
	}
	for sum, of := range have { // order does not matter: sorted below
		if sum != most {
			nodes = append(nodes, of...)
		}
	}
	slices.Sort(nodes)
	if most == "" {
		return nodes, fmt.Sprintf("the replicas on nodes %s differ at Raft log entry %d, with no majority; see \"Nodes that differ\" in doc/howto/backup.md", strings.Join(nodes, ", "), entry)
	}
	return nodes, fmt.Sprintf("the replica on node %s differs from the majority at Raft log entry %d; "+
		"it may lack accounts or mail, or hold their only copy; "+
		"keep its data directory and run \"bsmtpd cluster resync\" on it (see \"Nodes that differ\" in doc/howto/backup.md)", strings.Join(nodes, ", "), entry)
}

func (n *comparing) warning() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.told
}
