package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// A certificate alone lets nobody in. What signs them stands on the disk of every node, so
// whoever has the disk of one that was removed, or a backup of an earlier build, makes
// himself as many as he likes. What counts is the key behind it, which stands in the row of
// a member and which nobody else has.
//
// The rows may be behind: this node was off, or starts. Then it must not keep out who joined
// meanwhile, for that one may lead, or be needed to elect somebody. So when it meets a key
// that it does not know it asks the members that it knows for theirs, and goes by what the
// newest of them says until its own rows are as far.

const (
	pathMembers = "/v1/members"

	memberRefreshInterval = time.Second // between two such questions
	permissivePeriod      = 10 * time.Second
)

// unknownPeers is what there is about nodes that are not known here.
type unknownPeers struct {
	refreshWake     chan struct{} // 1 deep: somebody came with a key that is not known
	permissiveUntil atomic.Int64  // until when, in nanoseconds of the system's clock: a member of an older build lets in whoever has a certificate
}

// requestRefresh lets the members be asked who else is one.
func (u *unknownPeers) requestRefresh() {
	select {
	case u.refreshWake <- struct{}{}:
	default:
	}
}

// membersReply is the answer to whoever asks who is a member.
type membersReply struct {
	datadir.Peers
	Persisted bool `json:"kept"` // it stands in the file as well
}

// authorizePeer implements pki.Authorizer. It does not wait for anything.
func (n *members) authorizePeer(p pki.Peer) error {
	view := n.view.Load()
	if n.predatesJoin(view) {
		return pki.RevokedSet(nil, view.peers.Revoked).Authorize(p)
	}
	if err := pki.RevokedSet(nil, view.peers.Revoked).Authorize(p); err != nil {
		return err
	}
	if err := view.revoked.Authorize(p); err != nil { // by its name: it may have come back with another key
		n.unknownPeers.requestRefresh()
		return err
	}
	m, member := view.byName[p.Node]
	switch {
	case member && (len(m.Key) == 0 || m.KeyFingerprint() == p.Key): // a file of an older build has no keys
		return nil
	case slices.Contains(view.damaged, p.Node): // nobody can say which key it has
		return nil
	}
	n.unknownPeers.requestRefresh()
	// While one lets everybody in, the others would only keep out nodes that it has let in.
	if time.Now().UnixNano() < n.unknownPeers.permissiveUntil.Load() {
		return nil
	}
	return pki.UnknownKeyError(p)
}

// isMember reports whether a key is that of the member with its name.
func (n *members) isMember(p pki.Peer) bool {
	m := n.view.Load().byName[p.Node]
	if len(m.Key) > 0 && m.KeyFingerprint() == p.Key {
		return true
	}
	n.unknownPeers.requestRefresh()
	return false
}

// predatesJoin reports whether the book is of before this node was let in: it knows neither who
// was let in before it nor who was removed and came back.
func (n *members) predatesJoin(view *memberView) bool {
	_, member := view.byName[n.opts.Node]
	return !member && !slices.Contains(view.damaged, n.opts.Node) && !slices.Contains(view.peers.Revoked, pki.Serial(n.certs.identity.Load().Cert()))
}

// memberRefreshLoop asks the members who else is one, when somebody comes who is not known.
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
	inParallel(len(peers), func(i int) error {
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
	err = n.callPeer(ctx, node, pathMembers, nil, &reply, datadir.MaxPeersBytes)
	return reply, err
}

// adoptMembers goes by what another node knows, if that is newer than the rows here, which
// say more. A list without this node says nothing that it could use: whoever believes that
// does not answer it.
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
	if state, err := machine.Load(n.db); err == nil && view.isSuperseded(state.Applied()) { // in the same moment
		n.loadMembers(state.Applied())
	}
	n.addressChanges.prune(n.view.Load())
	n.signalViewChange()
}

// localMembers is what this node knows.
func (n *members) localMembers() membersReply {
	view := n.view.Load()
	return membersReply{Peers: *view.peers, Persisted: n.savedPeers.Load() == view.peers}
}

func (n *members) serveMembers(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(n.localMembers())
}

// isKnownToQuorum reports whether most of those who vote have written down that a node is a
// member. From then on it may be needed for a majority: if all lose their power in this
// moment, one who knows it is in each, and tells the others.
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
	for _, err := range inParallel(len(voters), func(i int) error {
		reply, err := n.localMembers(), error(nil)
		if voters[i] != n.opts.Node {
			reply, err = n.fetchMembers(ctx, voters[i])
		}
		if err == nil && !(reply.Persisted && reply.Contains(m.Node, m.Key)) {
			err = errNotKnown
		}
		return err
	}) {
		if err == nil || mail.KindOf(err) == mail.NotFound { // an older build believes every certificate
			confirmed++
		}
	}
	return confirmed > len(voters)/2
}

var errNotKnown = errors.New("the peer does not know this node yet")
