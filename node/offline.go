package node

import (
	"context"
	"fmt"
	"io"
	"time"

	"bsmtpd/cluster"
	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/dump"
	"bsmtpd/cluster/keysource"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// This file is what can be done to the data directory of a stopped node.

// withDataDirOwner lets what is made in the data directory belong to whose that is.
func withDataDirOwner(h host.Host, c config.Node) host.Host {
	h.FS = host.InheritOwner(h.FS, c.DataDir)
	return h
}

// BackupInfo says what is in a backup.
type BackupInfo = dump.Info

// Init makes the data directory of a new cluster's first node, and tells the cluster's
// id. Exists where there is one.
func Init(h host.Host, c config.Node) (datadir.Identity, error) {
	return bootstrap.Init(withDataDirOwner(h, c), c.DataDir, c.Name, time.Now())
}

// Join lets a member, at an address, admit this node: see bootstrap.Join.
func Join(ctx context.Context, h host.Host, c config.Node, address, token, version string) (bootstrap.JoinResult, error) {
	return bootstrap.Join(ctx, withDataDirOwner(h, c), bootstrap.JoinOptions{Dir: c.DataDir, Node: c.Name, Address: address, Token: token, Advertise: c.Cluster.AdvertisedAddr(),
		Site: c.Cluster.Site, Learner: c.Cluster.Learner, Version: version})
}

// IsMember reports whether the data directory is of a node that has nothing to join.
func IsMember(h host.Host, c config.Node) (bool, error) {
	return bootstrap.IsMember(h, c.DataDir, c.Name)
}

// CheckDataDirExists refuses a data directory that a server with a port for other nodes would
// have to make: see bootstrap.CheckExists.
func CheckDataDirExists(h host.Host, c config.Node) error {
	if c.Cluster.Listen == "" {
		return nil
	}
	return bootstrap.CheckExists(h, c.DataDir, c.Name)
}

// Bounds of waiting for a member that cannot admit a node yet: it may be starting, too.
const (
	joinTimeout       = 5 * time.Minute
	joinRetryInterval = 2 * time.Second
)

// JoinWithRetry is Join for a start: what may pass is tried again for a while. told is
// given the errors.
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

// Restore makes the data directory of a new cluster of one node from a backup. The
// directory must be new, or empty. progress is told what is done and how far; it may be
// nil.
func Restore(h host.Host, c config.Node, backup io.Reader, progress func(phase string, done int64)) (BackupInfo, error) {
	if progress == nil {
		progress = func(string, int64) {}
	}
	keyring, err := keysource.LoadDurable(h, keyConfig(c))
	if err != nil {
		return BackupInfo{}, err
	}
	return datadir.Restore(withDataDirOwner(h, c), datadir.RestoreOptions{Dir: c.DataDir, Node: c.Name, Now: mail.At(time.Now()), Keyring: keyring}, &progressReader{r: backup, progress: progress})
}

// progressReader tells how much was read.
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

// Rescue makes the node of a data directory a cluster of its own: the way out when the
// majority of its cluster is gone for good.
func Rescue(h host.Host, c config.Node) (cluster.RescueResult, error) {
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

// Downgrade brings a data directory to the form of the release before: see
// cluster.DowngradeDir.
func Downgrade(ctx context.Context, h host.Host, c config.Node) (cluster.DowngradeResult, error) {
	return cluster.DowngradeDir(ctx, withDataDirOwner(h, c), c.DataDir, c.Name)
}

// CheckBackup reads a whole backup, and says what is in it or wrong with it.
func CheckBackup(backup io.Reader) (BackupInfo, error) {
	return dump.Check(backup)
}
