package cluster

import (
	"encoding/json"
	"errors"
	"io/fs"
	"path"
	"sync/atomic"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// memberView is what the rows say of the members, for whoever cannot wait for them; or a file,
// where that is newer.
type memberView struct {
	peers         *datadir.Peers
	fromPeersFile bool // it is the file's
	members       []membership.Member
	byName        map[string]membership.Member
	revoked       pki.RevokedFunc
	removed       bool     // this node was a member, and is none any more
	partial       bool     // a member's row does not decode: who is not in it may be a member all the same
	damaged       []string // the members with such rows
}

func (v *memberView) address(node string) (string, bool) {
	m, ok := v.byName[node]
	return m.Address, ok
}

// members is who belongs to the cluster, and where, as this node knows it.
type members struct {
	*network
	certs          certHolder
	view           atomic.Pointer[memberView]
	savedPeers     atomic.Pointer[datadir.Peers] // the file's; nil: there is none
	addressChanges addressChanges
	unknownPeers   unknownPeers
	reconcileWake  chan struct{} // 1 deep: the steward is to look at once
	recheckWake    chan struct{} // 1 deep: connections are to be looked at
}

// PeerNames names the other members. It does not wait for anything.
func (n *members) PeerNames() (out []string) {
	for _, m := range n.view.Load().members {
		if m.Node != n.opts.Node {
			out = append(out, m.Node)
		}
	}
	return out
}

// IsRemoved reports whether this node was a member and is none any more. It does not wait
// for anything.
func (n *members) IsRemoved() bool { return n.view.Load().removed }

// loadMembers reads the book anew, from rows that are so far. Rows that do not decode are
// left out of it. Where the disk did not give the rows, which says nothing of what stands
// in them, the book stays as it is.
func (n *members) loadMembers(applied uint64) {
	old := n.view.Load()
	if old.fromPeersFile && old.peers.Applied > applied {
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
	v.removed = hasCA && !member && err == nil && aerr == nil // one that is alone has no authority
	if err := errors.Join(err, rerr, aerr); err != nil {
		n.log.Error("cannot read a member record", "error", err)
	}
	if !n.view.CompareAndSwap(old, v) { // others told of something newer meanwhile
		n.loadMembers(applied)
		return
	}
	n.addressChanges.prune(v)
}

// isReadFailure reports that rows were not read at all, and not that one does not decode.
func isReadFailure(err error) bool {
	return err != nil && (kv.IsDamage(err) || mail.KindOf(err) != mail.Broken)
}

// onMembersChanged follows an entry that changed the rows of members. The log waits for
// it.
func (n *members) onMembersChanged(applied uint64) {
	n.loadMembers(applied)
	n.signalViewChange()
}

// signalViewChange lets the others look at the book who have to act on it.
func (n *members) signalViewChange() {
	for _, c := range []chan struct{}{n.reconcileWake, n.recheckWake} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// disconnectDelay is how long a node that was removed keeps its connections: it is to hear
// that it was, for it may be the one that was asked to leave.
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
		n.link.Recheck()
	}
}

// viewFromPeers returns the membership that a peers file records.
func viewFromPeers(p *datadir.Peers) *memberView {
	v := &memberView{byName: map[string]membership.Member{}, revoked: pki.RevokedSet(p.Removed, p.Revoked), peers: p, fromPeersFile: true}
	for _, m := range p.Members {
		v.members = append(v.members, membership.Member{Node: m.Node, Address: m.Address, Key: m.Key})
		v.byName[m.Node] = v.members[len(v.members)-1]
	}
	return v
}

// isSuperseded reports whether rows that are so far know better than the file.
func (v *memberView) isSuperseded(applied uint64) bool {
	return v.fromPeersFile && applied >= v.peers.Applied
}

// loadPeers reads the file, if there is one. Rows that catch up do without a damaged
// one, so it stops nobody.
func (n *members) loadPeers() {
	data, err := host.ReadFile(n.host.FS, path.Join(n.opts.Dir, datadir.PeersName), datadir.MaxPeersBytes)
	p := &datadir.Peers{}
	if err == nil {
		err = json.Unmarshal(data, p)
	}
	switch {
	case err == nil:
		n.savedPeers.Store(p)
	case !errors.Is(err, fs.ErrNotExist):
		n.log.Warn("cannot read the peers file; member addresses are unknown until there is a leader", "file", datadir.PeersName, "error", err)
	}
}

// savePeers writes the file anew where the rows say something else.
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
