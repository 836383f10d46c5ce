package cluster

import (
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/bodies/bodystore"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/cluster/objects/objscan"
)

// BackupSource returns the input of repository.Create, with the current key. The backup has the same contents as
// that of Backup.
func (n *Node) BackupSource() repository.Source {
	src := repository.Source{
		Cluster: n.identity.Cluster, Node: n.identity.Node, Key: n.backupKey.Load(), RestoredFrom: n.identity.RestoredFrom,
		Snapshot: n.backupSnapshot, Exclude: []string{membership.Prefix}, Recover: n.dropDamage,
		Applied: func() uint64 { return n.progress().applied }, Running: &n.backupRunning,
	}
	if n.host.Name != nil {
		src.Host = n.host.Name()
	}
	return src
}

// backupSnapshot implements repository.Source.Snapshot.
func (n *Node) backupSnapshot(pinLog bool) (dump.Source, error) {
	if err := n.Failed(); err != nil {
		return dump.Source{}, err
	}
	if pinLog {
		src, err := n.streamSource(false)
		src.Objects = n.ObjectReader()
		return src, err
	}
	epoch := n.streams.currentEpoch()
	return dump.Source{
		Snapshot: n.db.Snapshot(), Live: n.db, Log: bodystore.New(n.logs.WAL, n.retained, n.reportDamage), Objects: n.ObjectReader(),
		CheckValid: func() error { return n.streams.checkEpoch(epoch) },
		OnClose:    func(bool) {},
	}, nil
}

// openBackupStream returns the stream of a backup file.
func (n *Node) openBackupStream() (*dump.Stream, error) {
	src, err := n.backupSnapshot(true)
	if err != nil {
		return nil, err
	}
	return dump.NewStream(src, membership.Prefix)
}

// ObjectReader returns a reader for remote chunks that bypasses the cache.
func (n *Node) ObjectReader() *objscan.Reader {
	return &objscan.Reader{Objects: objscan.Objects{Store: n.opts.ObjectStore, Check: n.opts.CheckObjectStore}, Live: n.Spool().Bodies(), CatchUp: n.CatchUp}
}

// BackupKeyring returns the operator's current keys, for reading a backup.
func (n *Node) BackupKeyring() atrest.Keyring {
	if keyring := n.keyring.Load(); keyring != nil {
		return *keyring
	}
	return n.opts.Keyring
}
