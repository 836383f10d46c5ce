package datadir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"path"
	"slices"

	"bsmtpd/host"
)

// PeersName is the file in the data directory that holds the last known member list.
//
// At startup the state store may be behind the log, and it catches up only once there is a leader. An election
// requires the nodes to reach each other, so the addresses cannot be kept in the state store alone. Otherwise the
// nodes might not find each other after a cluster-wide power failure.
const PeersName = "peers.json"

// PeerLogsName is the file in which a node records the log positions of its peers.
const PeerLogsName = "witness.json"

// MaxPeersBytes limits the size of the peers file.
const MaxPeersBytes = 1 << 20

// Peers is the content of the peers file.
type Peers struct {
	Applied uint64   `json:"applied"` // the member records take precedence once this entry is applied
	Members []Peer   `json:"members"`
	Removed []string `json:"removed,omitempty"` // names of removed nodes
	Revoked []string `json:"revoked,omitempty"` // serial numbers of revoked certificates
}

// Peer is a member in the peers file.
type Peer struct {
	Node    string `json:"node"`
	Address string `json:"address"`
	Key     []byte `json:"key,omitempty"` // as in membership.Member; older builds omit it
	Learner bool   `json:"learner,omitempty"`
}

// Contains reports whether a node is listed with the given key, or with any key if key is nil.
func (p *Peers) Contains(node string, key []byte) bool {
	return slices.ContainsFunc(p.Members, func(m Peer) bool { return m.Node == node && (key == nil || bytes.Equal(m.Key, key)) })
}

// LoadPeers reads the peers file of a data directory. The error matches fs.ErrNotExist if there is none.
func LoadPeers(h host.Host, dir string) (*Peers, error) {
	data, err := host.ReadFile(h.FS, path.Join(dir, PeersName), MaxPeersBytes)
	if err != nil {
		return nil, err
	}
	p := &Peers{}
	if err := json.Unmarshal(data, p); err != nil {
		return nil, fmt.Errorf("%s is damaged: %w", PeersName, err)
	}
	return p, nil
}

// Write replaces the peers file of a data directory.
func (p *Peers) Write(h host.Host, dir string) error {
	data, err := json.MarshalIndent(p, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.FS, path.Join(dir, PeersName), data)
}
