// Package datadir knows what stands in a node's data directory: whose it is, and whether log
// and rows belong together. It looks into one that no server uses, and restores one from a
// backup.
package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Names in a data directory.
const (
	IdentityName     = "identity.json"
	LogDir           = "log"
	StateDir         = "state"
	SnapshotDir      = "snapshots"
	RetainedDir      = "shelf"
	MirrorDir        = "mirror" // belongs to package mirror
	maxIdentityBytes = 64 << 10
)

// Format is the form of what stands in a data directory. 1, which was not written
// down, had the texts of messages in rows; 2 has them in the log; 3 has files of the log
// that were kept when it was cut, too (cluster/bodystore); 4 has the replica's own rows below own/
// (local.go); 5 has what the filter writes, in rows of messages too (spool.Message.Fields). One
// of an earlier form becomes one of now when its rows are moved, not before: until then the
// build that made it starts on it. 6 is 5 with encryption at rest, for as long as that is on.
const (
	Format          = 5
	FormatEncrypted = 6
	OldestFormat    = 2
)

// A directory that requires a protocol version (Identity.Protocol) is stored as format 7, or 8 if it is
// encrypted, because builds that do not read that field must refuse it. Its files are those of 5 and 6.
const (
	protocolOffset = 2
	NewestFormat   = FormatEncrypted + protocolOffset
)

// Identity says whose data directory it is.
type Identity struct {
	Format  int       `json:"format"`  // at most FormatEncrypted in memory; see NewestFormat
	Cluster string    `json:"cluster"` // chosen at random when the cluster was made
	Node    string    `json:"node"`
	Created mail.Time `json:"created"`

	// Ready: the node has taken part in its cluster, so its directory holds
	// something that must never go missing.
	Ready bool `json:"ready"`

	// Joined: the node came into a cluster that others had made. Its log begins with
	// what they send; it must not begin one of its own.
	Joined bool `json:"joined,omitempty"`

	// Protocol is the protocol version that a build needs to open the directory; 0 if any will do.
	// It is written before the state that requires it.
	Protocol int `json:"protocol,omitempty"`
}

// LoadIdentity says whose directory it is, and changes nothing; fresh: there is none, or an
// empty one and init says that this is meant. node empty: whoever's it is. Everything else
// it refuses (C14): an empty directory is more often a disk that is not mounted than a new
// node, and starting on it would look like a spool that has lost all its mail.
func LoadIdentity(h host.Host, dir, node string, allowEmpty bool) (id Identity, fresh bool, err error) {
	names, err := h.FS.List(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return id, true, nil
	case err != nil:
		return id, false, fmt.Errorf("read data directory: %w", err)
	}
	names = slices.DeleteFunc(names, func(n string) bool {
		return n == "lost+found" || n == IdentityName+".tmp" // a fresh file system; a crash while it was written
	})
	if len(names) == 0 {
		if !allowEmpty {
			return id, false, mail.Fail(mail.Denied, fmt.Sprintf("data directory %s exists but is empty; check that its disk is mounted, or, for a new node, start it once with --init", dir))
		}
		return id, true, nil
	}
	if !slices.Contains(names, IdentityName) {
		return id, false, mail.Fail(mail.Denied, fmt.Sprintf("data directory %s has no %s but contains other files (%s), so it is incomplete or does not belong to bsmtpd; "+
			"specify another with --data, or restore all of it from one backup", dir, IdentityName, names[0]))
	}
	id, err = readIdentity(h, dir, node, names)
	return id, false, err
}

// New makes the data directory of a node that founds a cluster.
func New(h host.Host, dir, node string, now mail.Time) (Identity, error) {
	return Create(h, dir, Identity{Format: Format, Cluster: NewClusterID(h), Node: node, Created: now})
}

// NewClusterID chooses one at random.
func NewClusterID(h host.Host) string { return fmt.Sprintf("%016x", h.Rand("cluster-id").Uint64()) }

// SingleNodeIdentity is the identity of the only node of a new cluster, which has mail already.
func SingleNodeIdentity(h host.Host, node string, now mail.Time) Identity {
	return Identity{Format: Format, Cluster: NewClusterID(h), Node: node, Created: now, Ready: true}
}

// Create makes a data directory for whoever it is.
func Create(h host.Host, dir string, id Identity) (Identity, error) {
	if err := h.FS.MkdirAll(dir, 0o700); err != nil {
		return id, fmt.Errorf("create data directory: %w", err)
	}
	if err := host.SyncDir(h.FS, h.FS.PathDir(dir)); err != nil {
		return id, fmt.Errorf("create data directory: %w", err)
	}
	if err := h.FS.Chmod(dir, 0o700); err != nil {
		return id, fmt.Errorf("restrict data directory permissions: %w", err)
	}
	return id, WriteIdentity(h, dir, id)
}

// WriteIdentity writes it anew.
func WriteIdentity(h host.Host, dir string, id Identity) error {
	if id.Protocol != 0 {
		id.Format = max(id.Format, Format) + protocolOffset
	}
	data, err := json.MarshalIndent(id, "", "  ")
	if err != nil {
		return err
	}
	if err := host.WriteFile(h.FS, path.Join(dir, IdentityName), append(data, '\n')); err != nil {
		return fmt.Errorf("write the data directory's identity: %w", err)
	}
	return nil
}

func readIdentity(h host.Host, dir, node string, names []string) (Identity, error) {
	data, err := host.ReadFile(h.FS, path.Join(dir, IdentityName), maxIdentityBytes)
	if err != nil {
		return Identity{}, fmt.Errorf("read the data directory's identity: %w", err)
	}
	var id Identity
	if err := json.Unmarshal(data, &id); err != nil || id.Cluster == "" || id.Node == "" {
		return Identity{}, mail.Fail(mail.Broken, fmt.Sprintf("the identity file %s is damaged; restore it from a backup of this node", path.Join(dir, IdentityName)))
	}
	if node != "" && id.Node != node {
		return Identity{}, mail.Fail(mail.Denied, fmt.Sprintf("data directory %s belongs to node %q, but this is node %q; check node.name and node.data_dir", dir, id.Node, node))
	}
	if id.Format < OldestFormat || id.Format > NewestFormat {
		return Identity{}, mail.Fail(mail.Denied, fmt.Sprintf("data directory %s has format %d, but this build reads format %d; use the build that created it, and see doc/howto/upgrade.md", dir, max(1, id.Format), Format+protocolOffset))
	}
	if id.Format > FormatEncrypted {
		id.Format -= protocolOffset
	}
	if err := machine.CheckProtocol(id.Protocol); err != nil {
		return Identity{}, &mail.Error{Kind: mail.Denied, Err: fmt.Errorf("data directory %s: %w", dir, err)}
	}
	if id.Ready {
		for _, sub := range []string{LogDir, StateDir, SnapshotDir} {
			if !slices.Contains(names, sub) {
				return Identity{}, mail.Fail(mail.Broken, fmt.Sprintf("data directory %s of node %q lacks the subdirectory %s, so accepted mail is missing; restore it from a backup before starting the node", dir, id.Node, sub))
			}
		}
	}
	return id, nil
}

// ExplainPermissions is err, or what to do where the directory belongs to another user: that is no
// damage, and nothing is to be restored.
func ExplainPermissions(h host.Host, dir string, err error) error {
	if permErr := host.ExplainPermissionError(h.FS, dir, err); permErr != nil {
		return &mail.Error{Kind: mail.Denied, Err: permErr}
	}
	return err
}
