package cluster

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// A node whose address changed while it was down can reach its peers, but they still dial its old address. It
// therefore gets no heartbeats, has no leader, and cannot update its member record. To resolve this, a node without
// a leader advertises its address to all reachable members, which forward it to the leader. The leader then reaches
// the node, and the node updates its record (publishSelf).
//
// If so many nodes have moved that there is no leader, the advertisements are enough for an election, because each
// response lists the addresses that other nodes have advertised.

const (
	pathMoved = "/v1/moved"

	advertiseInterval    = time.Second      // how often a node without a leader advertises its address
	advertiseTimeout     = 10 * time.Second // for one advertisement, including the peer's check of the address
	advertiseLogInterval = time.Minute      // between warnings about rejected advertisements
)

// addressUpdate is the request with which a node advertises its own address or forwards that of another node.
type addressUpdate struct {
	Node     string `json:"node"`
	Instance string `json:"instance"` // identifies the node's process
	Address  string `json:"address"`
}

// addressChanges holds advertised addresses that are not yet in the member records.
type addressChanges struct {
	mu     sync.Mutex // guards byNode
	byNode map[string]addressChange
}

// addressChange overrides a member's address for as long as its record has the address from.
type addressChange struct{ from, to string }

// prune deletes the changes that the member records have superseded. Otherwise a change would apply again if the
// node moved back to its old address.
func (c *addressChanges) prune(view *memberView) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.byNode, func(node string, m addressChange) bool {
		recorded, ok := view.address(node)
		return !ok || recorded != m.from
	})
}

// address returns a member's address, preferring a newly advertised one. It does not block.
func (n *members) address(node string) (string, bool) {
	recorded, ok := n.view.Load().address(node)
	n.addressChanges.mu.Lock()
	defer n.addressChanges.mu.Unlock()
	if m, moved := n.addressChanges.byNode[node]; ok && moved && m.from == recorded {
		return m.to, true
	}
	return recorded, ok
}

// setPendingAddress stores the address that a member has advertised.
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

// pendingAddresses returns the advertised addresses that are not yet in the member records, by node.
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

// advertiseLoop advertises this node's address while it has no leader.
func (n *membershipReconciler) advertiseLoop() {
	var logged time.Time
	for host.Sleep(n.ctx, advertiseInterval) == nil {
		if n.Leader() != "" {
			continue
		}
		if err := n.advertiseAddress(n.ctx); err != nil && time.Since(logged) >= advertiseLogInterval && n.ctx.Err() == nil {
			logged = time.Now()
			n.log.Warn("another node cannot verify this node's advertised address", "address", n.opts.Advertise, "error", err)
		}
	}
}

// advertiseAddress sends this node's address to all peers. It returns an error if a peer rejects it, and ignores
// unreachable peers.
func (n *membershipReconciler) advertiseAddress(ctx context.Context) error {
	peers := n.PeerNames()
	// Probe all peers first. If this process is a clone of a running node, one peer may detect that, and the others
	// must then not receive the address.
	statusCtx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	for _, err := range concurrent.Map(len(peers), func(i int) error { _, err := n.fetchStatus(statusCtx, peers[i]); return err }) {
		if r := (*pki.AuthError)(nil); errors.As(err, &r) && r.Reason == pki.DuplicateNode {
			return err
		}
	}
	ctx, cancel = context.WithTimeout(ctx, advertiseTimeout)
	defer cancel()
	var rejection error
	for _, err := range concurrent.Map(len(peers), func(i int) error {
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

// sendAddressUpdate sends an address update to a peer and returns that peer's pending addresses. The error has kind
// Conflict if the peer rejects the update.
func (n *membershipReconciler) sendAddressUpdate(ctx context.Context, to string, m addressUpdate) (pending map[string]string, err error) {
	err = rpc.Call(ctx, n.Client(), http.MethodPost, to, pathMoved, m, &pending, maxResponseBytes)
	return pending, err
}

// serveAddressUpdate handles an address update, either from the node itself, which its certificate identifies, or
// forwarded by another member.
func (n *membershipReconciler) serveAddressUpdate(w http.ResponseWriter, r *http.Request) {
	var m addressUpdate
	if !rpc.ReadRequest(w, r, &m, maxResponseBytes) {
		return
	}
	peer, ok := link.PeerOf(r)
	if !ok {
		http.Error(w, "the request is not from a node", http.StatusBadRequest)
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
	rpc.Respond(w, n.pendingAddresses())
}

func (n *membershipReconciler) applyAddressUpdate(ctx context.Context, m addressUpdate, direct bool) error {
	recorded, member := n.address(m.Node)
	if !member || m.Node == n.opts.Node {
		return mail.Failf(mail.NotFound, "node %.80s is not a peer of this node", m.Node)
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
		return nil // the node repeats its advertisement
	}
	n.setPendingAddress(m.Node, recorded)
	return err
}
