package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"sync"
	"time"

	"bsmtpd/cluster/link"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// A node whose address changed while it was off reaches the others, and they look for it
// where it was: it hears of no leader, and so cannot change its row. So whoever hears of
// none says where it is to all members that it reaches, and they pass it on to the
// leader. That one finds the node then, and the node, which has a leader again, brings
// its row up to date (introduce).
//
// Where nobody leads because too many have moved, what was said is enough to elect
// somebody: answers tell where others said they are.

const (
	pathMoved = "/v1/moved"

	moveEvery = time.Second      // so often a node that has no leader says where it is
	moveTime  = 10 * time.Second // of one such call, in which addresses are tried
	moveTell  = time.Minute      // so often the log is told why nobody believes it
)

// moving is what a node says of itself, or what a member passes on of another.
type moving struct {
	Node     string `json:"node"`
	Instance string `json:"instance"` // which process of it
	Address  string `json:"address"`
}

// whereabouts are addresses that nodes told and that do not stand in the rows yet.
type whereabouts struct {
	mu sync.Mutex // guards at
	at map[string]move
}

// move counts for as long as the rows say from.
type move struct{ from, to string }

// forget drops what the rows have overtaken, or it would count again when a node moves
// back.
func (w *whereabouts) forget(b *book) {
	w.mu.Lock()
	defer w.mu.Unlock()
	maps.DeleteFunc(w.at, func(node string, m move) bool {
		known, ok := b.address(node)
		return !ok || known != m.from
	})
}

// address is where a node is, as far as this one knows. It does not wait.
func (n *members) address(node string) (string, bool) {
	known, ok := n.book.Load().address(node)
	n.moved.mu.Lock()
	defer n.moved.mu.Unlock()
	if m, moved := n.moved.at[node]; ok && moved && m.from == known {
		return m.to, true
	}
	return known, ok
}

// note remembers where a member says it is.
func (n *members) note(node, address string) {
	known, ok := n.book.Load().address(node)
	n.moved.mu.Lock()
	defer n.moved.mu.Unlock()
	delete(n.moved.at, node)
	if !ok || known == address {
		return
	}
	if n.moved.at == nil {
		n.moved.at = map[string]move{}
	}
	n.moved.at[node] = move{known, address}
}

// told are the addresses that do not stand in the rows yet.
func (n *members) told() map[string]string {
	n.moved.mu.Lock()
	all := maps.Clone(n.moved.at)
	n.moved.mu.Unlock()
	out := map[string]string{}
	for node, m := range all { //deterministic: a map is made of it
		if known, ok := n.book.Load().address(node); ok && known == m.from {
			out[node] = m.to
		}
	}
	return out
}

// moveLoop says where this node is while it hears of no leader.
func (n *steward) moveLoop() {
	var said time.Time
	for host.Sleep(n.ctx, moveEvery) == nil {
		if n.Leader() != "" {
			continue
		}
		if err := n.sayWhere(n.ctx); err != nil && time.Since(said) >= moveTell && n.ctx.Err() == nil {
			said = time.Now()
			n.log.Warn("another node cannot verify this node's advertised address", "address", n.opts.Advertise, "error", plain(err))
		}
	}
}

// sayWhere tells all others this node's address. The error is a refusal of one of them;
// those that are not reached are none.
func (n *steward) sayWhere(ctx context.Context) error {
	others := n.Others()
	// First a question to all: if this is a copy of a node that runs, one of them may
	// know, and the others must not be told anything.
	ask, cancel := context.WithTimeout(ctx, statusTime)
	defer cancel()
	for _, err := range each(len(others), func(i int) error { _, err := n.askStatus(ask, others[i]); return err }) {
		if r := (*pki.AuthError)(nil); errors.As(err, &r) && r.Reason == pki.DuplicateNode {
			return err
		}
	}
	ctx, cancel = context.WithTimeout(ctx, moveTime)
	defer cancel()
	var refused error
	for _, err := range each(len(others), func(i int) error {
		told, err := n.callMoved(ctx, others[i], moving{Address: n.opts.Advertise})
		for node, address := range told { //deterministic: each is another node
			if at, ok := n.address(node); ok && at != address && node != n.opts.Node && !n.hasMoved(node) {
				n.note(node, address)
			}
		}
		return err
	}) {
		if mail.KindOf(err) == mail.Conflict {
			refused = err
		}
	}
	return refused
}

func (n *members) hasMoved(node string) bool { _, ok := n.told()[node]; return ok }

// callMoved tells one node where another is, and gives what that one was told of others.
// Conflict: it does not believe it.
func (n *steward) callMoved(ctx context.Context, to string, m moving) (told map[string]string, err error) {
	err = n.ask(ctx, to, pathMoved, m, &told, maxAnswer)
	return told, err
}

// serveMoved hears where a node is: from itself, as its certificate proves, or from a
// member to which it said so.
func (n *steward) serveMoved(w http.ResponseWriter, r *http.Request) {
	var m moving
	peer, ok := link.PeerOf(r)
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxAnswer)).Decode(&m); err != nil || !ok {
		http.Error(w, "expected a node name and address", http.StatusBadRequest)
		return
	}
	direct := m.Node == ""
	if direct {
		m.Node, m.Instance = peer.Node, link.InstanceOf(r)
	}
	if err := n.hearMoved(r.Context(), m, direct); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(n.told())
}

func (n *steward) hearMoved(ctx context.Context, m moving, direct bool) error {
	known, member := n.address(m.Node)
	if !member || m.Node == n.opts.Node {
		return mail.Fail(mail.NotFound, fmt.Sprintf("node %.80s is not a peer of this node", m.Node))
	}
	if err := pki.CheckAddress(m.Address); err != nil {
		return err
	}
	if known != m.Address {
		if err := n.link.CheckAddressChange(ctx, m.Node, m.Instance, m.Address); err != nil {
			return err
		}
		n.log.Info("a node has changed its address", "node", m.Node, "address", m.Address, "before", known)
		n.note(m.Node, m.Address)
	}
	leader := n.Leader()
	if !direct || leader == "" || leader == n.opts.Node || leader == m.Node {
		return nil
	}
	_, err := n.callMoved(ctx, leader, m)
	if mail.KindOf(err) != mail.Conflict {
		return nil // the node says it again
	}
	n.note(m.Node, known)
	return err
}
