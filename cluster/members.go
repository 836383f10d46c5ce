package cluster

import (
	"errors"
	"io/fs"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// memberView is an in-memory copy of the membership for callers that must not block. It is built from the member
// records, or from a peer list if that is newer.
type memberView struct {
	peers        *datadir.Peers
	fromPeerList bool // built from the peers file or a peer's list, not from the records
	members      []membership.Member
	byName       map[string]membership.Member
	revoked      pki.RevokedFunc
	removed      bool     // this node has been removed from the cluster
	partial      bool     // a member record does not decode, so members may be incomplete
	damaged      []string // members whose records do not decode
}

func (v *memberView) address(node string) (string, bool) {
	m, ok := v.byName[node]
	return m.Address, ok
}

// members is the component of a Node that tracks the cluster's members and their addresses.
type members struct {
	*rpcClient
	certs          certHolder
	view           atomic.Pointer[memberView]
	savedPeers     atomic.Pointer[datadir.Peers] // contents of the peers file; nil if there is none
	addressChanges addressChanges
	unknownPeers   unknownPeers
	reconcileWake  chan struct{} // capacity 1; wakes reconcileLoop
	recheckWake    chan struct{} // capacity 1; wakes recheckLoop
}

// PeerNames returns the names of the other members. It does not block.
func (n *members) PeerNames() (out []string) {
	for _, m := range n.view.Load().members {
		if m.Node != n.opts.Node {
			out = append(out, m.Node)
		}
	}
	return out
}

// IsRemoved reports whether this node has been removed from the cluster. It does not block.
func (n *members) IsRemoved() bool { return n.view.Load().removed }

// loadMembers rebuilds the view from the member records as of entry applied, unless a peer list is newer. It omits
// records that do not decode. If the records cannot be read at all, their contents are unknown, so it keeps the
// previous view.
func (n *members) loadMembers(applied uint64) {
	old := n.view.Load()
	if old.fromPeerList && old.peers.Applied > applied {
		return
	}
	if p := n.savedPeers.Load(); p != nil && p.Applied > applied {
		n.view.Store(viewFromPeers(p))
		return
	}
	v := &memberView{byName: map[string]membership.Member{}, peers: &datadir.Peers{Applied: applied}}
	var err, rerr error
	v.members, err = n.Membership().Members()
	for _, m := range v.members {
		v.byName[m.Node] = m
		v.peers.Members = append(v.peers.Members, datadir.Peer{Node: m.Node, Address: m.Address, Key: m.Key, Learner: m.Learner})
	}
	v.peers.Removed, v.peers.Revoked, rerr = n.Membership().Revoked()
	v.revoked = pki.RevokedSet(v.peers.Removed, v.peers.Revoked)
	_, hasCA, aerr := n.Membership().Authority()
	if v.partial = err != nil; v.partial {
		v.damaged, _ = n.Membership().DamagedMembers()
	}
	if p := n.savedPeers.Load(); p != nil && len(old.members) == 0 && (isReadFailure(err) || isReadFailure(rerr)) {
		// At a start only the file has the members. An empty list would overwrite it, and prevent a resync.
		old = viewFromPeers(p)
		n.view.Store(old)
	}
	if (isReadFailure(err) || isReadFailure(rerr)) && len(old.members) > 0 {
		n.log.Error("cannot read the member records; using the last known membership", "error", errors.Join(err, rerr))
		return
	}
	_, member := v.byName[n.opts.Node]
	v.removed = hasCA && !member && err == nil && aerr == nil // a standalone node has no CA and no member record
	if err := errors.Join(err, rerr, aerr); err != nil {
		n.log.Error("cannot read a member record", "error", err)
	}
	if !n.view.CompareAndSwap(old, v) { // adoptMembers has installed a newer view meanwhile
		n.loadMembers(applied)
		return
	}
	n.addressChanges.prune(v)
}

// isReadFailure reports whether err is a failure to read records, as opposed to a failure to decode one.
func isReadFailure(err error) bool {
	return err != nil && !mail.IsUndecodable(err)
}

// onMembersChanged updates the view after an entry has changed the member records. It blocks the application of
// further entries.
func (n *members) onMembersChanged(applied uint64) {
	n.loadMembers(applied)
	n.signalViewChange()
}

// signalViewChange wakes the loops that act on membership changes.
func (n *members) signalViewChange() {
	for _, c := range []chan struct{}{n.reconcileWake, n.recheckWake} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// disconnectDelay is how long a removed node keeps its connections. It should receive the entry that removes it,
// because it may be the node that is handling the request to leave.
const disconnectDelay = time.Second

// recheckLoop closes the connections of nodes that were removed.
func (n *members) recheckLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.recheckWake:
		}
		if n.link == nil || host.Sleep(n.ctx, disconnectDelay) != nil {
			continue
		}
		n.link.DisconnectUnauthorized()
	}
}

// viewFromPeers returns the membership that a peers file records.
func viewFromPeers(p *datadir.Peers) *memberView {
	v := &memberView{byName: map[string]membership.Member{}, revoked: pki.RevokedSet(p.Removed, p.Revoked), peers: p, fromPeerList: true}
	for _, m := range p.Members {
		v.members = append(v.members, membership.Member{Node: m.Node, Address: m.Address, Key: m.Key})
		v.byName[m.Node] = v.members[len(v.members)-1]
	}
	return v
}

// isSuperseded reports whether v comes from a peer list that the member records as of entry applied have caught up
// with.
func (v *memberView) isSuperseded(applied uint64) bool {
	return v.fromPeerList && applied >= v.peers.Applied
}

// loadPeers reads the peers file, if there is one. A damaged file is not fatal, because the member records replace
// it once the node has caught up.
func (n *members) loadPeers() {
	p, err := datadir.LoadPeers(n.host, n.opts.Dir)
	switch {
	case err == nil:
		n.savedPeers.Store(p)
	case !errors.Is(err, fs.ErrNotExist):
		n.log.Warn("cannot read the peers file; member addresses are unknown until there is a leader", "file", datadir.PeersName, "error", err)
	}
}

// savePeers rewrites the peers file if the view has changed.
func (n *members) savePeers() error {
	current, saved := n.view.Load().peers, n.savedPeers.Load()
	if current == saved {
		return nil
	}
	err := current.Write(n.host, n.opts.Dir)
	if err == nil {
		n.savedPeers.Store(current)
	}
	return err
}
