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

// book is what the rows say of the members, for whoever cannot wait for them; or a file,
// where that is newer.
type book struct {
	peers   *datadir.Peers
	filed   bool // it is the file's
	members []membership.Member
	by      map[string]membership.Member
	revoked pki.RevokedFunc
	removed bool     // this node was a member, and is none any more
	partial bool     // a member's row does not decode: who is not in it may be a member all the same
	damaged []string // the members with such rows
}

func (b *book) address(node string) (string, bool) {
	m, ok := b.by[node]
	return m.Address, ok
}

// members is who belongs to the cluster, and where, as this node knows it.
type members struct {
	*network
	keys    keys
	book    atomic.Pointer[book]
	peers   atomic.Pointer[datadir.Peers] // the file's; nil: there is none
	moved   whereabouts
	strange strange
	look    chan struct{} // 1 deep: the steward is to look at once
	recheck chan struct{} // 1 deep: connections are to be looked at
}

// Others names the other members. It does not wait for anything.
func (n *members) Others() (out []string) {
	for _, m := range n.book.Load().members {
		if m.Node != n.opts.Node {
			out = append(out, m.Node)
		}
	}
	return out
}

// Removed reports whether this node was a member and is none any more. It does not wait
// for anything.
func (n *members) Removed() bool { return n.book.Load().removed }

// loadRoster reads the book anew, from rows that are so far. Rows that do not decode are
// left out of it. Where the disk did not give the rows, which says nothing of what stands
// in them, the book stays as it is.
func (n *members) loadRoster(applied uint64) {
	old := n.book.Load()
	if old.filed && old.peers.Applied > applied {
		return
	}
	if p := n.peers.Load(); p != nil && p.Applied > applied {
		n.book.Store(bookFromPeers(p))
		return
	}
	b := &book{by: map[string]membership.Member{}, peers: &datadir.Peers{Applied: applied}}
	var err, rerr error
	b.members, err = n.Roster().Members()
	for _, m := range b.members {
		b.by[m.Node] = m
		b.peers.Members = append(b.peers.Members, datadir.Peer{Node: m.Node, Address: m.Address, Key: m.Key, Learner: m.Learner})
	}
	b.peers.Removed, b.peers.Revoked, rerr = n.Roster().Revoked()
	b.revoked = pki.RevokedSet(b.peers.Removed, b.peers.Revoked)
	_, founded, aerr := n.Roster().Authority()
	if b.partial = err != nil; b.partial {
		b.damaged, _ = n.Roster().DamagedMembers()
	}
	if p := n.peers.Load(); p != nil && len(old.members) == 0 && (unread(err) || unread(rerr)) {
		// At a start only the file has the members. An empty list would overwrite it, and prevent a resync.
		old = bookFromPeers(p)
		n.book.Store(old)
	}
	if (unread(err) || unread(rerr)) && len(old.members) > 0 {
		n.log.Error("cannot read the member records; using the last known membership", "error", errors.Join(err, rerr))
		return
	}
	_, member := b.by[n.opts.Node]
	b.removed = founded && !member && err == nil && aerr == nil // one that is alone has no authority
	if err := errors.Join(err, rerr, aerr); err != nil {
		n.log.Error("cannot read a member record", "error", err)
	}
	if !n.book.CompareAndSwap(old, b) { // others told of something newer meanwhile
		n.loadRoster(applied)
		return
	}
	n.moved.forget(b)
}

// unread reports that rows were not read at all, and not that one does not decode.
func unread(err error) bool {
	return err != nil && (kv.IsDamage(err) || mail.KindOf(err) != mail.Broken)
}

// rosterChanged follows an entry that changed the rows of members. The log waits for
// it.
func (n *members) rosterChanged(applied uint64) {
	n.loadRoster(applied)
	n.bookChanged()
}

// bookChanged lets the others look at the book who have to act on it.
func (n *members) bookChanged() {
	for _, c := range []chan struct{}{n.look, n.recheck} {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// partingTime is how long a node that was removed keeps its connections: it is to hear
// that it was, for it may be the one that was asked to leave.
const partingTime = time.Second

// recheckLoop closes the connections of nodes that were removed.
func (n *members) recheckLoop() {
	for {
		select {
		case <-n.stop:
			return
		case <-n.recheck:
		}
		if n.link == nil || host.Sleep(n.ctx, partingTime) != nil {
			continue
		}
		n.link.Recheck()
	}
}

// bookFromPeers returns the membership that a peers file records.
func bookFromPeers(p *datadir.Peers) *book {
	b := &book{by: map[string]membership.Member{}, revoked: pki.RevokedSet(p.Removed, p.Revoked), peers: p, filed: true}
	for _, m := range p.Members {
		b.members = append(b.members, membership.Member{Node: m.Node, Address: m.Address, Key: m.Key})
		b.by[m.Node] = b.members[len(b.members)-1]
	}
	return b
}

// overtaken reports whether rows that are so far know better than the file.
func (b *book) overtaken(applied uint64) bool { return b.filed && applied >= b.peers.Applied }

// loadPeers reads the file, if there is one. Rows that catch up do without a damaged
// one, so it stops nobody.
func (n *members) loadPeers() {
	text, err := host.ReadFile(n.host.FS, path.Join(n.opts.Dir, datadir.PeersName), datadir.MaxPeersBytes)
	p := &datadir.Peers{}
	if err == nil {
		err = json.Unmarshal(text, p)
	}
	switch {
	case err == nil:
		n.peers.Store(p)
	case !errors.Is(err, fs.ErrNotExist):
		n.log.Warn("cannot read the peers file; member addresses are unknown until there is a leader", "file", datadir.PeersName, "error", err)
	}
}

// savePeers writes the file anew where the rows say something else.
func (n *members) savePeers() error {
	now, saved := n.book.Load().peers, n.peers.Load()
	if now == saved {
		return nil
	}
	err := now.Write(n.host, n.opts.Dir)
	if err == nil {
		n.peers.Store(now)
	}
	return err
}
