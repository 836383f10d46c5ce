package bootstrap

import (
	"errors"
	"io/fs"
	"path"
	"slices"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// takeOver gives the directory the identity of the joining node if it holds nothing of value: either an unfinished
// join, or a node without peers that has never held an account or mail. It returns the subdirectory to which it moved
// that node's files, if any. A cluster member's directory is left for the caller to accept or reject.
func (o JoinOptions) takeOver(h host.Host, t pki.Token) (movedTo string, err error) {
	id, fresh, err := datadir.LoadIdentity(h, o.Dir, "", true)
	if err != nil || fresh {
		return "", err
	}
	if id.TestCopy {
		return "", otherClusterError(o.Dir, id, t, ", which a test copy cannot join")
	}
	if id.MoveTo == "" && id.Cluster != t.Cluster && o.IfUnused != nil && datadir.IsAlone(h, o.Dir, id) {
		if err := t.Check(o.Wall()); err != nil {
			return "", err
		}
		err := o.IfUnused(func(current datadir.Identity) (err error) {
			id, err = datadir.BeginMoveAside(h, o.Dir, current, o.newIdentity(t))
			return err
		})
		if mail.KindOf(err) == mail.Denied {
			return "", otherClusterError(o.Dir, id, t, ", which the node cannot join because "+err.Error())
		}
		if err != nil {
			return "", err
		}
	}
	if id.MoveTo != "" {
		movedTo = path.Join(o.Dir, id.MoveTo)
		if err := datadir.FinishMoveAside(h, o.Dir, id); err != nil {
			return "", err
		}
	}
	if id.Cluster == t.Cluster && id.Node == o.Node {
		return movedTo, nil
	}
	return movedTo, o.restartUnfinishedJoin(h, id, t)
}

// restartUnfinishedJoin replaces the identity of a node that was never admitted, so that a join with the wrong name
// or token can be corrected. It leaves any other directory unchanged.
func (o JoinOptions) restartUnfinishedJoin(h host.Host, id datadir.Identity, t pki.Token) error {
	names, err := h.FS.List(o.Dir)
	hasData := slices.ContainsFunc(names, func(n string) bool {
		return n == datadir.CertificateName || n == datadir.LogDir || n == datadir.StateDir
	})
	if err != nil || !id.Joined || id.Ready || hasData {
		return err
	}
	if err := t.Check(o.Wall()); err != nil {
		return err
	}
	for _, name := range []string{joinKeyName, datadir.PeersName} {
		if err := h.FS.Remove(path.Join(o.Dir, name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	if err := host.SyncDir(h.FS, o.Dir); err != nil {
		return err
	}
	return datadir.WriteIdentity(h, o.Dir, o.newIdentity(t))
}

// newIdentity returns the identity of a node that is about to request admission.
func (o JoinOptions) newIdentity(t pki.Token) datadir.Identity {
	return datadir.Identity{Format: datadir.OldestFormat, Cluster: t.Cluster, Node: o.Node, Created: mail.At(o.Wall()), Joined: true}
}

// otherClusterError returns the error for a directory that cannot join the token's cluster. reason may be empty, or
// continues the sentence.
func otherClusterError(dir string, id datadir.Identity, t pki.Token, reason string) error {
	return mail.Failf(mail.Denied, "data directory %s belongs to node %s of cluster %s, but the token is for cluster %s%s; "+
		"specify another directory with --data, or move this one aside", dir, id.Node, id.Cluster, t.Cluster, reason)
}
