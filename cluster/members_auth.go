package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/concurrent"
	"bsmtpd/internal/rpc"
	"bsmtpd/mail"
)

// A valid certificate alone does not authorize a peer. The CA key is on every node's disk, so an attacker with the
// disk of a removed node, or with a backup from an older build, can issue any certificate. A peer must also have
// the key that is pinned in its member record.
//
// The local records may be outdated if this node has been down or is starting. It must still accept nodes that
// joined meanwhile, because one of them may be the leader or be needed for an election. On seeing an unknown key,
// the node therefore fetches the member lists of its known peers, and uses the newest until its own records have
// caught up.

const (
	pathMembers = "/v1/members"

	memberRefreshInterval = time.Second // minimum time between fetches of the peers' member lists
	permissivePeriod      = 10 * time.Second
	removalCheckInterval  = time.Second
)

// unknownPeers is the state for handling peers that are not in the local view.
type unknownPeers struct {
	refreshWake     chan struct{} // capacity 1; signaled when a peer presents an unknown key
	permissiveUntil atomic.Int64  // Unix nanoseconds; until then unknown keys are accepted, because a member's older build does not pin keys
}

// requestRefresh wakes memberRefreshLoop.
func (u *unknownPeers) requestRefresh() {
	select {
	case u.refreshWake <- struct{}{}:
	default:
	}
}

// membersReply is the response to the pathMembers RPC.
type membersReply struct {
	datadir.Peers
	Persisted bool `json:"kept"` // the list has been saved to the peers file
}

// authorizePeer implements pki.Authorizer. It does not block.
func (n *members) authorizePeer(p pki.Peer) error {
	view := n.view.Load()
	err := n.checkPeer(view, p)
	rejection, rejected := errors.AsType[*pki.AuthError](err)
	if rejected && !view.partial && !view.peers.Contains(p.Node, p.Key[:]) {
		rejection.AbsentAt = view.peers.Applied
	}
	return err
}

// checkPeer returns a *pki.AuthError unless view authorizes a peer.
func (n *members) checkPeer(view *memberView, p pki.Peer) error {
	if n.predatesJoin(view) {
		return pki.RevokedSet(nil, view.peers.Revoked).Authorize(p)
	}
	if err := pki.RevokedSet(nil, view.peers.Revoked).Authorize(p); err != nil {
		return err
	}
	if err := view.revoked.Authorize(p); err != nil { // revoked by name; it may have rejoined with a new key
		n.unknownPeers.requestRefresh()
		return err
	}
	m, member := view.byName[p.Node]
	switch {
	case member && (len(m.Key) == 0 || m.KeyFingerprint() == p.Key): // an older build's peers file has no keys
		return nil
	case slices.Contains(view.damaged, p.Node): // its pinned key is unreadable
		return nil
	}
	n.unknownPeers.requestRefresh()
	// While one member accepts every certificate, rejecting unknown keys would only lock out the nodes that it has
	// admitted.
	if time.Now().UnixNano() < n.unknownPeers.permissiveUntil.Load() {
		return nil
	}
	return pki.UnknownKeyError(p)
}

// isMember reports whether a peer has the key that is pinned for its name. If not, it requests a refresh of the
// member list.
func (n *members) isMember(p pki.Peer) bool {
	m := n.view.Load().byName[p.Node]
	if len(m.Key) > 0 && m.KeyFingerprint() == p.Key {
		return true
	}
	n.unknownPeers.requestRefresh()
	return false
}

// predatesJoin reports whether the view is from before this node's admission. Such a view may lack members that
// joined earlier, and members that were removed and have rejoined.
func (n *members) predatesJoin(view *memberView) bool {
	_, member := view.byName[n.opts.Node]
	return !member && !slices.Contains(view.damaged, n.opts.Node) && !slices.Contains(view.peers.Revoked, pki.Serial(n.certs.identity.Load().Cert()))
}

// memberRefreshLoop fetches the peers' member lists when an unknown node connects.
func (n *members) memberRefreshLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.unknownPeers.refreshWake:
		}
		n.refreshMembers()
		if host.Sleep(n.ctx, memberRefreshInterval) != nil {
			return
		}
	}
}

func (n *members) refreshMembers() {
	ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
	defer cancel()
	peers := n.PeerNames()
	concurrent.Map(len(peers), func(i int) error {
		reply, err := n.fetchMembers(ctx, peers[i])
		switch {
		case err == nil:
			n.adoptMembers(&reply.Peers)
		case mail.KindOf(err) == mail.NotFound:
			n.unknownPeers.permissiveUntil.Store(time.Now().Add(permissivePeriod).UnixNano())
		}
		return err
	})
}

func (n *members) fetchMembers(ctx context.Context, node string) (reply membersReply, err error) {
	err = rpc.Call(ctx, n.Client(), http.MethodGet, node, pathMembers, nil, &reply, datadir.MaxPeersBytes)
	return reply, err
}

// adoptMembers installs a peer's member list as the view, but only if it is newer than the local records, which
// have more detail. A list without this node is ignored as useless, because nodes with that list reject this node.
func (n *members) adoptMembers(p *datadir.Peers) {
	if len(p.Members) > membership.MaxMembers || !p.Contains(n.opts.Node, nil) {
		return
	}
	view := viewFromPeers(p)
	for {
		old := n.view.Load()
		state, err := machine.Load(n.db)
		if err != nil || p.Applied <= max(state.Applied(), old.peers.Applied) {
			return
		}
		if n.view.CompareAndSwap(old, view) {
			break
		}
	}
	if state, err := machine.Load(n.db); err == nil && view.isSuperseded(state.Applied()) { // the records have just caught up
		n.loadMembers(state.Applied())
	}
	n.addressChanges.prune(n.view.Load())
	n.signalViewChange()
}

// localMembers returns this node's member list.
func (n *members) localMembers() membersReply {
	view := n.view.Load()
	return membersReply{Peers: *view.peers, Persisted: n.savedPeers.Load() == view.peers}
}

func (n *members) serveMembers(w http.ResponseWriter, _ *http.Request) {
	rpc.Respond(w, n.localMembers())
}

// isKnownToQuorum reports whether a majority of the voters have saved m in their peers files. Only then may a
// quorum depend on m: even if all nodes lose power now, every majority includes a node that can supply m's key to
// the others.
func (n *members) isKnownToQuorum(m membership.Member, conf raft.Configuration) bool {
	var voters []string
	for _, s := range conf.Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	ctx, cancel := context.WithTimeout(n.ctx, statusTimeout)
	defer cancel()
	confirmed := 0
	for _, err := range concurrent.Map(len(voters), func(i int) error {
		reply, err := n.localMembers(), error(nil)
		if voters[i] != n.opts.Node {
			reply, err = n.fetchMembers(ctx, voters[i])
		}
		if err == nil && !(reply.Persisted && reply.Contains(m.Node, m.Key)) {
			err = errNotKnown
		}
		return err
	}) {
		if err == nil || mail.KindOf(err) == mail.NotFound { // an older build accepts every certificate
			confirmed++
		}
	}
	return confirmed > len(voters)/2
}

var errNotKnown = errors.New("the peer does not know this node yet")

// ErrRemoved is the cause of a failed start of a node that was removed from its cluster. A restart does not help.
var ErrRemoved = errors.New("this node was removed from its cluster")

// removedError returns ErrRemoved with the operator's next step. source says where the removal is recorded.
func (n *members) removedError(source string) error {
	return fmt.Errorf("%w, according to %s; no data was deleted. Disable the service, or to add node %s again, "+
		`move %s aside and join with a new token ("bsmtpd cluster token" on a member)`, ErrRemoved, source, n.opts.Node, n.opts.Dir)
}

// checkOwnRemoval returns ErrRemoved if this node has applied its own removal. IsRemoved alone does not prove that,
// because a node that has joined may be replaying the log from before its admission.
func (n *members) checkOwnRemoval() error {
	view, id := n.view.Load(), n.certs.identity.Load()
	revoked := id != nil && slices.Contains(view.peers.Revoked, pki.Serial(id.Cert()))
	removedFounder := view.removed && !n.identity.Joined
	if revoked || removedFounder {
		return n.removedError("its own records")
	}
	return nil
}

// askPeersAboutRemoval returns ErrRemoved if this node was removed while it was down.
//
// A rejection alone proves nothing, because a peer that lags may not know of this node's admission. The peer's
// member list must be newer than one that contains this node's key, and no other peer may accept this node.
func (n *members) askPeersAboutRemoval(ctx context.Context) error {
	id, known := n.certs.identity.Load(), n.view.Load().peers
	self, err := pki.VerifyChain(id.Cert(), id.CA)
	if err != nil || known.Applied == 0 || !known.Contains(self.Node, self.Key[:]) {
		return nil
	}
	peers := n.PeerNames()
	answers := make([]link.ProbeResult, len(peers))
	concurrent.Map(len(peers), func(i int) (err error) {
		answers[i], err = n.link.Probe(ctx, peers[i])
		return err
	})
	accepted := slices.ContainsFunc(answers, func(a link.ProbeResult) bool { return a.Accepted })
	witness := slices.IndexFunc(answers, func(a link.ProbeResult) bool { return a.AbsentAt > known.Applied })
	if accepted || witness < 0 {
		return nil
	}
	return n.removedError("node " + peers[witness])
}

// removalCheckLoop stops a starting node as soon as it learns that it was removed. A node that is removed later keeps
// running and defers mail, because it may be handling the request for its own removal.
func (n *membershipReconciler) removalCheckLoop() {
	for host.Sleep(n.ctx, removalCheckInterval) == nil && !n.caughtUp.Load() {
		err := n.checkOwnRemoval()
		if err == nil && n.Leader() == "" {
			err = n.askPeersAboutRemoval(n.ctx)
		}
		if err != nil {
			n.fail(err)
			return
		}
	}
}
