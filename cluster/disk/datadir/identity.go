// Package datadir defines the layout of a node's data directory and checks that its log and state store are
// consistent. [Identity] names the node and cluster, [Peers] caches the member list, [Origin] records an installed
// snapshot, and [Resync] marks a pending resync.
//
// [Inspect] runs the startup checks. For a stopped node, [Verify] produces a full [Report], [Restore] creates a
// directory from a backup, and [Salvage] creates one from a damaged directory.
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
	MirrorDir        = "mirror"  // belongs to package mirror
	SkippedDir       = "skipped" // commands and messages that a salvage has saved for the operator
	maxIdentityBytes = 64 << 10
)

// Format is the current version of the data directory format. The versions are:
//
//	1  message bodies are in the state store; the version is not recorded
//	2  message bodies are in the Raft log
//	3  adds retained segments (cluster/bodies/bodystore)
//	4  node-local records are under own/ (local.go)
//	5  adds the filter's data, also in message records (spool.Message.PrependHeaders)
//	6  format 5 while encryption at rest is enabled
//
// An older directory gets the current version only when its records are migrated. Until then, the build that
// created it can still open it.
const (
	Format          = 5
	FormatEncrypted = 6
	OldestFormat    = 2
)

// A directory that requires a protocol version (Identity.Protocol) is stored as format 7, or 8 if it is
// encrypted, because builds that do not read that field must refuse it. Its files are those of 5 and 6. Likewise, a
// test copy (Identity.TestCopy) is stored as format 9 or 10.
const (
	protocolOffset = 2
	testCopyOffset = 4
	NewestFormat   = FormatEncrypted + testCopyOffset
)

// Identity records the node and cluster that own a data directory.
type Identity struct {
	Format  int       `json:"format"`  // at most FormatEncrypted in memory; see NewestFormat
	Cluster string    `json:"cluster"` // chosen at random when the cluster was made
	Node    string    `json:"node"`
	Created mail.Time `json:"created"`

	// Ready means that the node has been active in its cluster, so missing data is an error.
	Ready bool `json:"ready"`

	// Joined means that the node joined an existing cluster. It receives its log from the leader and must not
	// bootstrap its own.
	Joined bool `json:"joined,omitempty"`

	// Protocol is the protocol version that a build needs to open the directory; 0 if any will do.
	// It is written before the state that requires it.
	Protocol int `json:"protocol,omitempty"`

	// Upgrade is set during the rollback window. The previous release ignores it, because the data has that
	// release's own protocol version.
	Upgrade Upgrade `json:"upgrade,omitzero"`

	// TestCopy means that the node accepts and sends no mail, and changes nothing outside the directory. It is never
	// cleared.
	TestCopy bool `json:"test_copy,omitempty"`

	// RestoredFrom is the ID of the cluster from whose backup the directory was created.
	RestoredFrom string `json:"restored_from,omitempty"`

	// Renaming means that the log and the state may still have the node's previous name; see cluster.Rename.
	Renaming bool `json:"renaming,omitempty"`

	// MoveTo is set while the directory still has files of the previous identity. It names the subdirectory for them;
	// see BeginMoveAside.
	MoveTo string `json:"move_to,omitempty"`
}

// Upgrade records since when a node has run a release that is newer than its data.
type Upgrade struct {
	At   mail.Time `json:"at"`
	Term uint64    `json:"term"` // the Raft term after that release's latest start
}

// LoadIdentity reads the identity of a data directory without modifying anything. fresh is true if the directory
// does not exist, or is empty and allowEmpty is set. The directory must belong to the named node, unless node is
// empty.
//
// Any other directory is rejected (guarantee C14). An empty one is more likely an unmounted disk than a new node,
// and starting on it would look like the loss of all mail.
func LoadIdentity(h host.Host, dir, node string, allowEmpty bool) (id Identity, fresh bool, err error) {
	names, err := h.FS.List(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return id, true, nil
	case err != nil:
		return id, false, fmt.Errorf("read data directory: %w", err)
	}
	names = slices.DeleteFunc(names, func(n string) bool {
		return n == "lost+found" || n == IdentityName+".tmp" // from a new file system, or a crash during the first write
	})
	if len(names) == 0 {
		if !allowEmpty {
			return id, false, mail.Failf(mail.Denied, "data directory %s exists but is empty; check that its disk is mounted, or, for a new node, start it once with --init", dir)
		}
		return id, true, nil
	}
	if !slices.Contains(names, IdentityName) {
		return id, false, mail.Failf(mail.Denied, "data directory %s has no %s but contains other files (%s), so it is incomplete or does not belong to bsmtpd; "+
			"specify another with --data, or restore all of it from one backup", dir, IdentityName, names[0])
	}
	id, err = readIdentity(h, dir, node, names)
	return id, false, err
}

// New creates the data directory of the first node of a new cluster.
func New(h host.Host, dir, node string, now mail.Time) (Identity, error) {
	return Create(h, dir, Identity{Format: Format, Cluster: NewClusterID(h), Node: node, Created: now})
}

// NewClusterID returns a random cluster ID.
func NewClusterID(h host.Host) string { return fmt.Sprintf("%016x", h.Rand("cluster-id").Uint64()) }

// SingleNodeIdentity returns the identity for the only node of a new cluster that starts with existing data.
func SingleNodeIdentity(h host.Host, node string, now mail.Time) Identity {
	return Identity{Format: Format, Cluster: NewClusterID(h), Node: node, Created: now, Ready: true}
}

// Create creates a data directory with the given identity.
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

// WriteIdentity replaces the identity file.
func WriteIdentity(h host.Host, dir string, id Identity) error {
	if id.TestCopy {
		id.Format = max(id.Format, Format) + testCopyOffset
	} else if id.Protocol != 0 {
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
		return Identity{}, mail.Failf(mail.Broken, "the identity file %s is damaged; restore it from a backup of this node", path.Join(dir, IdentityName))
	}
	if id.Format < OldestFormat || id.Format > NewestFormat {
		return Identity{}, mail.Failf(mail.Denied, "data directory %s has format %d, but this build reads format %d; use the build that created it, and see doc/howto/upgrade-older.md", dir, max(1, id.Format), Format+protocolOffset)
	}
	if id.Format > FormatEncrypted+protocolOffset {
		id.Format, id.TestCopy = id.Format-testCopyOffset, true
	} else if id.Format > FormatEncrypted {
		id.Format -= protocolOffset
	}
	if err := machine.CheckProtocol(id.Protocol); err != nil {
		return Identity{}, mail.Failf(mail.Denied, "data directory %s: %w", dir, err)
	}
	if id.Ready {
		for _, sub := range []string{LogDir, StateDir, SnapshotDir} {
			if !slices.Contains(names, sub) {
				return Identity{}, mail.Failf(mail.Broken, "data directory %s of node %q lacks the subdirectory %s, so accepted mail is missing; restore it from a backup before starting the node", dir, id.Node, sub)
			}
		}
	}
	if node != "" && id.Node != node { // checked last, because the errors above also prevent a rename
		return Identity{}, WrongNodeError(dir, id.Node, node)
	}
	return id, nil
}

// ExplainPermissions replaces a permission error with advice for a directory that belongs to another user, so that
// it is not mistaken for damage that needs a restore. Other errors are returned unchanged.
func ExplainPermissions(h host.Host, dir string, err error) error {
	if permErr := host.ExplainPermissionError(h.FS, dir, err); permErr != nil {
		return &mail.Error{Kind: mail.Denied, Err: permErr}
	}
	return err
}
