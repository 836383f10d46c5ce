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

	advertiseInterval    = time.Second      // so often a node that has no leader says where it is
	advertiseTimeout     = 10 * time.Second // of one such call, in which addresses are tried
	advertiseLogInterval = time.Minute      // so often the log is told why nobody believes it
)

// addressUpdate is what a node says of itself, or what a member passes on of another.
type addressUpdate struct {
	Node     string `json:"node"`
	Instance string `json:"instance"` // which process of it
	Address  string `json:"address"`
}

// addressChanges are addresses that nodes told and that do not stand in the rows yet.
type addressChanges struct {
	mu     sync.Mutex // guards at
	byNode map[string]addressChange
}

// addressChange counts for as long as the rows say from.
type addressChange struct{ from, to string }

// prune drops what the rows have overtaken, or it would count again when a node moves
// back.
func (c *addressChanges) prune(view *memberView) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.byNode, func(node string, m addressChange) bool {
		recorded, ok := view.address(node)
		return !ok || recorded != m.from
	})
}

// address is where a node is, as far as this one knows. It does not wait.
func (n *members) address(node string) (string, bool) {
	recorded, ok := n.view.Load().address(node)
	n.addressChanges.mu.Lock()
	defer n.addressChanges.mu.Unlock()
	if m, moved := n.addressChanges.byNode[node]; ok && moved && m.from == recorded {
		return m.to, true
	}
	return recorded, ok
}

// setPendingAddress remembers where a member says it is.
func (n *members) setPendingAddress(node, address string) {
	recorded, ok := n.view.Load().address(node)
	n.addressChanges.mu.Lock()
	defer n.addressChanges.mu.Unlock()
	delete(n.addressChanges.byNode, node)
	if !ok || recorded == address {
		return
	}
	if n.addressChanges.byNode == nil {
		n.addressChanges.byNode = map[string]addressChange{}
	}
	n.addressChanges.byNode[node] = addressChange{recorded, address}
}

// pendingAddresses are the addresses that do not stand in the rows yet.
func (n *members) pendingAddresses() map[string]string {
	n.addressChanges.mu.Lock()
	changes := maps.Clone(n.addressChanges.byNode)
	n.addressChanges.mu.Unlock()
	out := map[string]string{}
	for node, m := range changes { //deterministic: a map is made of it
		if recorded, ok := n.view.Load().address(node); ok && recorded == m.from {
			out[node] = m.to
		}
	}
	return out
}

// advertiseLoop says where this node is while it hears of no leader.
func (n *membershipReconciler) advertiseLoop() {
	var logged time.Time
	for host.Sleep(n.ctx, advertiseInterval) == nil {
		if n.Leader() != "" {
			continue
		}
		if err := n.advertiseAddress(n.ctx); err != nil && time.Since(logged) >= advertiseLogInterval && n.ctx.Err() == nil {
			logged = time.Now()
			n.log.Warn("another node cannot verify this node's advertised address", "address", n.opts.Advertise, "error", rpcErrorText(err))
		}
	}
}

// advertiseAddress tells all others this node's address. The error is a refusal of one of them;
// those that are not reached are none.
func (n *membershipReconciler) advertiseAddress(ctx context.Context) error {
	peers := n.PeerNames()
	// First a question to all: if this is a copy of a node that runs, one of them may
	// know, and the others must not be told anything.
	statusCtx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, err := range inParallel(len(peers), func(i int) error { _, err := n.fetchStatus(statusCtx, peers[i]); return err }) {
		if r := (*pki.AuthError)(nil); errors.As(err, &r) && r.Reason == pki.DuplicateNode {
			return err
		}
	}
	ctx, cancel = context.WithTimeout(ctx, advertiseTimeout)
	defer cancel()
	var rejection error
	for _, err := range inParallel(len(peers), func(i int) error {
		pending, err := n.sendAddressUpdate(ctx, peers[i], addressUpdate{Address: n.opts.Advertise})
		for node, address := range pending { //deterministic: each is another node
			if current, ok := n.address(node); ok && current != address && node != n.opts.Node && !n.hasPendingAddress(node) {
				n.setPendingAddress(node, address)
			}
		}
		return err
	}) {
		if mail.KindOf(err) == mail.Conflict {
			rejection = err
		}
	}
	return rejection
}

func (n *members) hasPendingAddress(node string) bool { _, ok := n.pendingAddresses()[node]; return ok }

// sendAddressUpdate tells one node where another is, and gives what that one was told of others.
// Conflict: it does not believe it.
func (n *membershipReconciler) sendAddressUpdate(ctx context.Context, to string, m addressUpdate) (pending map[string]string, err error) {
	err = n.callPeer(ctx, to, pathMoved, m, &pending, maxResponseBytes)
	return pending, err
}

// serveAddressUpdate hears where a node is: from itself, as its certificate proves, or from a
// member to which it said so.
func (n *membershipReconciler) serveAddressUpdate(w http.ResponseWriter, r *http.Request) {
	var m addressUpdate
	peer, ok := link.PeerOf(r)
	if err := json.NewDecoder(http.MaxBytesReader(w, r.Body, maxResponseBytes)).Decode(&m); err != nil || !ok {
		http.Error(w, "expected a node name and address", http.StatusBadRequest)
		return
	}
	direct := m.Node == ""
	if direct {
		m.Node, m.Instance = peer.Node, link.InstanceOf(r)
	}
	if err := n.applyAddressUpdate(r.Context(), m, direct); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(n.pendingAddresses())
}

func (n *membershipReconciler) applyAddressUpdate(ctx context.Context, m addressUpdate, direct bool) error {
	recorded, member := n.address(m.Node)
	if !member || m.Node == n.opts.Node {
		return mail.Fail(mail.NotFound, fmt.Sprintf("node %.80s is not a peer of this node", m.Node))
	}
	if err := pki.CheckAddress(m.Address); err != nil {
		return err
	}
	if recorded != m.Address {
		if err := n.link.CheckAddressChange(ctx, m.Node, m.Instance, m.Address); err != nil {
			return err
		}
		n.log.Info("a node has changed its address", "node", m.Node, "address", m.Address, "before", recorded)
		n.setPendingAddress(m.Node, m.Address)
	}
	leader := n.Leader()
	if !direct || leader == "" || leader == n.opts.Node || leader == m.Node {
		return nil
	}
	_, err := n.sendAddressUpdate(ctx, leader, m)
	if mail.KindOf(err) != mail.Conflict {
		return nil // the node says it again
	}
	n.setPendingAddress(m.Node, recorded)
	return err
}
