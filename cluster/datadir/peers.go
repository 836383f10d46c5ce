package datadir

import (
	"bytes"
	"encoding/json"
	"path"
	"slices"

	"bsmtpd/host"
)

// PeersName is a file of the data directory: the members as this node last knew them.
//
// When a node starts its rows may be behind its log, and they catch up when there is a
// leader. To elect one the nodes must reach each other, so the addresses cannot stand in
// rows alone: after a failure of everybody's power nobody could tell where anybody is.
const PeersName = "peers.json"

// MaxPeersBytes limits the size of the peers file.
const MaxPeersBytes = 1 << 20 // bytes

// Peers is what stands in the file.
type Peers struct {
	Applied uint64   `json:"applied"` // rows that are as far as this know better
	Members []Peer   `json:"members"`
	Removed []string `json:"removed,omitempty"` // nodes
	Revoked []string `json:"revoked,omitempty"` // serial numbers of certificates
}

// Peer is a member in the peers file.
type Peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Key     []byte `json:"key,omitempty"` // as membership.Member has it; older builds do not write it
	Learner bool   `json:"learner,omitempty"`
}

// Contains reports whether a node is a member. key nil: with any key.
func (p *Peers) Contains(node string, key []byte) bool {
	return slices.ContainsFunc(p.Members, func(m Peer) bool { return m.Node == node && (key == nil || bytes.Equal(m.Key, key)) })
}

// Write replaces the peers file of a data directory.
func (p *Peers) Write(h host.Host, dir string) error {
	data, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.FS, path.Join(dir, PeersName), data)
}
