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

	strangerPause = time.Second // between two such questions
	laxTime       = 10 * time.Second
)

// strange is what there is about nodes that are not known here.
type strange struct {
	met chan struct{} // 1 deep: somebody came with a key that is not known
	lax atomic.Int64  // until when, in nanoseconds of the system's clock: a member of an older build lets in whoever has a certificate
}

// ask lets the members be asked who else is one.
func (s *strange) ask() {
	select {
	case s.met <- struct{}{}:
	default:
	}
}

// telling is the answer to whoever asks who is a member.
type telling struct {
	datadir.Peers
	Kept bool `json:"kept"` // it stands in the file as well
}

// judge implements pki.Authorizer. It does not wait for anything.
func (n *members) judge(p pki.Peer) error {
	b := n.book.Load()
	if n.early(b) {
		return pki.RevokedSet(nil, b.peers.Revoked).Authorize(p)
	}
	if err := pki.RevokedSet(nil, b.peers.Revoked).Authorize(p); err != nil {
		return err
	}
	if err := b.revoked.Authorize(p); err != nil { // by its name: it may have come back with another key
		n.strange.ask()
		return err
	}
	m, member := b.by[p.Node]
	switch {
	case member && (len(m.Key) == 0 || m.KeyFingerprint() == p.Key): // a file of an older build has no keys
		return nil
	case slices.Contains(b.damaged, p.Node): // nobody can say which key it has
		return nil
	}
	n.strange.ask()
	// While one lets everybody in, the others would only keep out nodes that it has let in.
	if time.Now().UnixNano() < n.strange.lax.Load() {
		return nil
	}
	return pki.UnknownKeyError(p)
}

// isMember reports whether a key is that of the member with its name.
func (n *members) isMember(p pki.Peer) bool {
	m := n.book.Load().by[p.Node]
	if len(m.Key) > 0 && m.KeyFingerprint() == p.Key {
		return true
	}
	n.strange.ask()
	return false
}

// early reports whether the book is of before this node was let in: it knows neither who
// was let in before it nor who was removed and came back.
func (n *members) early(b *book) bool {
	_, member := b.by[n.opts.Node]
	return !member && !slices.Contains(b.damaged, n.opts.Node) && !slices.Contains(b.peers.Revoked, pki.Serial(n.keys.identity.Load().Cert()))
}

// strangerLoop asks the members who else is one, when somebody comes who is not known.
func (n *members) strangerLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.strange.met:
		}
		n.askMembers()
		if host.Sleep(n.ctx, strangerPause) != nil {
			return
		}
	}
}

func (n *members) askMembers() {
	ctx, cancel := context.WithTimeout(n.ctx, statusTime)
	defer cancel()
	others := n.Others()
	each(len(others), func(i int) error {
		t, err := n.callMembers(ctx, others[i])
		switch {
		case err == nil:
			n.hearMembers(&t.Peers)
		case mail.KindOf(err) == mail.NotFound:
			n.strange.lax.Store(time.Now().Add(laxTime).UnixNano())
		}
		return err
	})
}

func (n *members) callMembers(ctx context.Context, node string) (t telling, err error) {
	err = n.ask(ctx, node, pathMembers, nil, &t, datadir.MaxPeersBytes)
	return t, err
}

// hearMembers goes by what another node knows, if that is newer than the rows here, which
// say more. A list without this node says nothing that it could use: whoever believes that
// does not answer it.
func (n *members) hearMembers(p *datadir.Peers) {
	if len(p.Members) > membership.MaxMembers || !p.Contains(n.opts.Node, nil) {
		return
	}
	b := bookFromPeers(p)
	for {
		old := n.book.Load()
		rows, err := machine.Load(n.db)
		if err != nil || p.Applied <= max(rows.Applied(), old.peers.Applied) {
			return
		}
		if n.book.CompareAndSwap(old, b) {
			break
		}
	}
	if rows, err := machine.Load(n.db); err == nil && b.overtaken(rows.Applied()) { // in the same moment
		n.loadRoster(rows.Applied())
	}
	n.moved.forget(n.book.Load())
	n.bookChanged()
}

// tellMembers is what this node knows.
func (n *members) tellMembers() telling {
	b := n.book.Load()
	return telling{Peers: *b.peers, Kept: n.peers.Load() == b.peers}
}

func (n *members) serveMembers(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(n.tellMembers())
}

// acquainted reports whether most of those who vote have written down that a node is a
// member. From then on it may be needed for a majority: if all lose their power in this
// moment, one who knows it is in each, and tells the others.
func (n *members) acquainted(m membership.Member, conf raft.Configuration) bool {
	var voters []string
	for _, s := range conf.Servers {
		if s.Suffrage == raft.Voter {
			voters = append(voters, string(s.ID))
		}
	}
	ctx, cancel := context.WithTimeout(n.ctx, statusTime)
	defer cancel()
	know := 0
	for _, err := range each(len(voters), func(i int) error {
		t, err := n.tellMembers(), error(nil)
		if voters[i] != n.opts.Node {
			t, err = n.callMembers(ctx, voters[i])
		}
		if err == nil && !(t.Kept && t.Contains(m.Node, m.Key)) {
			err = errNotKnown
		}
		return err
	}) {
		if err == nil || mail.KindOf(err) == mail.NotFound { // an older build believes every certificate
			know++
		}
	}
	return know > len(voters)/2
}

var errNotKnown = errors.New("the peer does not know this node yet")
