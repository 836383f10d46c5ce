package cluster

import (
	"bytes"
	"encoding/json"
	"errors"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
)

// peersName is a file of the data directory: the members as this node last knew them.
//
// When a node starts its rows may be behind its log, and they catch up when there is a
// leader. To elect one the nodes must reach each other, so the addresses cannot stand in
// rows alone: after a failure of everybody's power nobody could tell where anybody is.
const peersName = "peers.json"

const maxPeersFile = 1 << 20 // bytes

// peers is what stands in the file.
type peers struct {
	Applied uint64   `json:"applied"` // rows that are as far as this know better
	Members []peer   `json:"members"`
	Removed []string `json:"removed,omitempty"` // nodes
	Revoked []string `json:"revoked,omitempty"` // serial numbers of certificates
}

type peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Key     []byte `json:"key,omitempty"` // as membership.Member has it; older builds do not write it
	Learner bool   `json:"learner,omitempty"`
}

// lists reports whether a node is a member. key nil: with any key.
func (p *peers) lists(node string, key []byte) bool {
	return slices.ContainsFunc(p.Members, func(m peer) bool { return m.Node == node && (key == nil || bytes.Equal(m.Key, key)) })
}

// book is the file's book.
func (p *peers) book() *book {
	b := &book{by: map[string]membership.Member{}, revoked: pki.RevokedSet(p.Removed, p.Revoked), peers: p, filed: true}
	for _, m := range p.Members {
		b.members = append(b.members, membership.Member{Node: m.Node, Address: m.Address, Key: m.Key})
		b.by[m.Node] = b.members[len(b.members)-1]
	}
	return b
}

// loadPeers reads the file, if there is one. Rows that catch up do without a damaged
// one, so it stops nobody.
func (n *members) loadPeers() {
	text, err := host.ReadFile(n.host.FS, path.Join(n.opts.Dir, peersName), maxPeersFile)
	p := &peers{}
	if err == nil {
		err = json.Unmarshal(text, p)
	}
	switch {
	case err == nil:
		n.peers.Store(p)
	case !errors.Is(err, fs.ErrNotExist):
		n.log.Warn("cannot read the peers file; member addresses are unknown until there is a leader", "file", peersName, "error", err)
	}
}

// writeMembers writes the file of a node that was just let in. Members of older builds do
// not say enough for it; then this one believes whoever has a certificate until its rows are
// as far as its own (judge).
func writeMembers(h host.Host, dir string, r pki.JoinReply) error {
	p := peers{Applied: r.Applied}
	for _, m := range r.Members {
		if len(m.Key) == 0 {
			return nil
		}
		p.Members = append(p.Members, peer{Node: m.Node, Address: m.Address, Key: m.Key})
	}
	if p.Applied == 0 {
		return nil
	}
	return p.write(h, dir)
}

func (p *peers) write(h host.Host, dir string) error {
	text, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.FS, path.Join(dir, peersName), text)
}

// savePeers writes the file anew where the rows say something else.
func (n *members) savePeers() error {
	now, saved := n.book.Load().peers, n.peers.Load()
	if now == saved {
		return nil
	}
	err := now.write(n.host, n.opts.Dir)
	if err == nil {
		n.peers.Store(now)
	}
	return err
}

// overtaken reports whether rows that are so far know better than the file.
func (b *book) overtaken(applied uint64) bool { return b.filed && applied >= b.peers.Applied }
