package node

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/disk/keysource"
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file has the operations on the data directory of a stopped node.

// withDataDirOwner returns a host on which new files in the data directory belong to the directory's owner.
func withDataDirOwner(h host.Host, c config.Node) host.Host {
	h.FS = host.InheritOwner(h.FS, c.DataDir)
	return h
}

// BackupInfo describes the contents of a backup.
type BackupInfo = dump.Info

// Init prepares the data directory of a new cluster's first node and returns its identity. It creates the directory,
// or keeps the data of a node without peers, which it renames if necessary. It returns an error of kind Exists if the
// directory is already initialized as configured.
func Init(h host.Host, c config.Node) (datadir.Identity, error) {
	h = withDataDirOwner(h, c)
	if _, needed := datadir.NeedsRename(h, c.DataDir, c.Name); needed {
		keyring, err := keysource.LoadDurable(h, keyConfig(c))
		if err == nil {
			_, err = cluster.Rename(h, c.DataDir, c.Name, keyring)
		}
		if err != nil {
			return datadir.Identity{}, err
		}
		id, _, err := datadir.LoadIdentity(h, c.DataDir, c.Name, false)
		return id, err
	}
	id, err := bootstrap.Init(h, c.DataDir, c.Name, time.Now())
	if mail.KindOf(err) == mail.Exists && c.Cluster.Listen != "" && id.Ready && !id.Joined {
		if _, serr := h.FS.Stat(h.FS.PathJoin(c.DataDir, datadir.CertificateName)); errors.Is(serr, fs.ErrNotExist) {
			return id, nil // a standalone node, which creates its cluster at the next start
		}
	}
	return id, err
}

// Join asks the member at address to admit this node to its cluster; see bootstrap.Join.
func Join(ctx context.Context, h host.Host, c config.Node, address, token, version string) (bootstrap.JoinResult, error) {
	return join(ctx, h, c, address, token, version, nil)
}

func join(ctx context.Context, h host.Host, c config.Node, address, token, version string, onSettings func([]byte) error) (bootstrap.JoinResult, error) {
	h = withDataDirOwner(h, c)
	ifUnused := func(fn func(datadir.Identity) error) error {
		keyring, err := keysource.Load(h, keyConfig(c))
		if err != nil {
			return err
		}
		return cluster.IfUnused(h, c.DataDir, keyring, fn)
	}
	return bootstrap.Join(ctx, h, bootstrap.JoinOptions{Dir: c.DataDir, Node: c.Name, Address: address, Token: token, Advertise: c.Cluster.AdvertisedAddr(),
		Site: c.Cluster.Site, Learner: c.Cluster.Learner, Version: version, IfUnused: ifUnused, OnSettings: onSettings})
}

// IsMember reports whether the data directory already belongs to a cluster member.
func IsMember(h host.Host, c config.Node) (bool, error) {
	return bootstrap.IsMember(h, c.DataDir, c.Name)
}

// CheckDataDirExists returns an error if node.cluster.listen is set and the data directory is missing or empty; see
// bootstrap.CheckExists.
func CheckDataDirExists(h host.Host, c config.Node) error {
	if c.Cluster.Listen == "" {
		return nil
	}
	return bootstrap.CheckExists(h, c.DataDir, c.Name)
}

// Retry limits for a join. The member may be unable to admit a node yet because it is starting too.
const (
	joinTimeout       = 5 * time.Minute
	joinRetryInterval = 2 * time.Second
)

// JoinWithRetry is like Join, but retries temporary errors for up to joinTimeout and passes each to onError. It is
// used at server startup.
func JoinWithRetry(ctx context.Context, h host.Host, c config.Node, address, token, version string, onError func(error)) (bootstrap.JoinResult, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	for {
		j, err := Join(ctx, h, c, address, token, version)
		switch mail.KindOf(err) {
		case mail.Denied, mail.Invalid, mail.Broken, mail.Conflict, mail.Exists:
			return j, err
		}
		if err == nil {
			return j, nil
		}
		if ctx.Err() == nil {
			onError(err)
		}
		if host.Sleep(ctx, joinRetryInterval) != nil {
			return j, fmt.Errorf("%w; gave up after %s", err, joinTimeout)
		}
	}
}

// Restore creates the data directory of a new single-node cluster from a backup. The directory must be missing or
// empty. If progress is not nil, it is called with the phase and the number of bytes read.
func Restore(h host.Host, c config.Node, backup io.Reader, progress func(phase string, done int64)) (BackupInfo, error) {
	return RestoreAs(h, c, backup, RestoreMode{}, progress)
}

// RestoreMode says how a restored cluster starts; see datadir.RestoreOptions.
type RestoreMode struct{ SuspendDelivery, TestCopy bool }

// RestoreAs is like Restore, with a mode.
func RestoreAs(h host.Host, c config.Node, backup io.Reader, mode RestoreMode, progress func(phase string, done int64)) (BackupInfo, error) {
	if progress == nil {
		progress = func(string, int64) {}
	}
	keyring, err := keysource.LoadDurable(h, keyConfig(c))
	if err != nil {
		return BackupInfo{}, err
	}
	return datadir.Restore(withDataDirOwner(h, c), datadir.RestoreOptions{Dir: c.DataDir, Node: c.Name, Now: mail.At(time.Now()), Keyring: keyring, SuspendDelivery: mode.SuspendDelivery, TestCopy: mode.TestCopy},
		&progressReader{r: backup, progress: progress})
}

// FreeSpace returns the free space for a data directory, which need not exist yet.
func FreeSpace(fsys host.FS, dir string) (free int64, known bool) {
	return datadir.FreeSpace(fsys, dir)
}

// progressReader reports the total number of bytes read to a callback.
type progressReader struct {
	r        io.Reader
	done     int64
	progress func(phase string, done int64)
}

// Read implements io.Reader.
func (pr *progressReader) Read(p []byte) (int, error) {
	n, err := pr.r.Read(p)
	pr.done += int64(n)
	pr.progress("read", pr.done)
	return n, err
}

// Rescue turns a stopped member into a single-node cluster. It is the last resort when a majority of the cluster is
// permanently lost. Unless force is set, it first asks the other members; see cluster.CheckQuorumLost.
func Rescue(ctx context.Context, h host.Host, c config.Node, force bool) (cluster.RescueResult, error) {
	if !force {
		if err := cluster.CheckQuorumLost(ctx, h, c.DataDir, c.Name); err != nil {
			return cluster.RescueResult{}, err
		}
	}
	keyring, err := keysource.LoadDurable(h, keyConfig(c))
	if err != nil {
		return cluster.RescueResult{}, err
	}
	return cluster.Rescue(withDataDirOwner(h, c), c.DataDir, c.Name, keyring)
}

// Resync makes the next start replace the node's state with the leader's; see cluster.RequestResync.
func Resync(h host.Host, c config.Node) error {
	return cluster.RequestResync(withDataDirOwner(h, c), c.DataDir, c.Name)
}

// CheckBackup reads and verifies a whole backup, and returns a description of its contents.
func CheckBackup(backup io.Reader) (BackupInfo, error) {
	return dump.Check(backup)
}
