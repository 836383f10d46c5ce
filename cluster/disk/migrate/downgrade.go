package migrate

import (
	"bytes"
	"errors"
	"fmt"
	"path"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/bodies/prefetch"
	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/cluster/consensus/snapshots"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// DowngradeFormat is the data directory format of the build that a downgrade targets (see
// machine.DowngradeProtocol).
const DowngradeFormat = 3

// Downgrade converts a data directory to DowngradeFormat and returns the number of records moved. It fails if the
// directory contains data that the older build cannot read. No server may be using the directory.
func Downgrade(h host.Host, dir string, id datadir.Identity) (moved int, err error) {
	db, err := datadir.OpenState(h.FS, dir, datadir.DiscardLogger{}, kv.Options{FS: h.FS, MustExist: true})
	if err != nil {
		return 0, err
	}
	if err = checkDowngradable(h, dir, db); err == nil {
		err = prefetch.Discard(db) // the older build would take them for part of the state
	}
	if err == nil {
		moved, err = DowngradeLocalRecords(db)
	}
	if err = errors.Join(err, db.Close()); err != nil {
		return moved, err
	}
	id.Format, id.Protocol = DowngradeFormat, 0
	return moved, datadir.WriteIdentity(h, dir, id)
}

// checkDowngradable returns an error if the directory has records or unapplied log entries that a build at
// machine.DowngradeProtocol cannot read. The directory must not be encrypted.
func checkDowngradable(h host.Host, dir string, db *kv.Store) error {
	if err := machine.CheckDowngrade(db); err != nil {
		return err
	}
	refuse := func(object string) error {
		return mail.Fail(mail.Conflict, fmt.Sprintf("nothing was changed, because the older build cannot read %s; "+
			"start this node with the newer build, run \"bsmtpd cluster downgrade\" while all nodes are up, then stop it again", object))
	}
	if protocol, member, err := (membership.Reader{R: db}).CommonProtocol(machine.DowngradeProtocol); err != nil && mail.KindOf(err) != mail.Broken {
		return err
	} else if protocol > machine.DowngradeProtocol {
		return refuse("the cluster's protocol version (reported by node " + member + ")")
	}
	m, err := machine.Load(db)
	if err != nil {
		return err
	}
	tx := db.Begin() // never committed
	defer tx.Discard()
	if needed, err := m.NeedsDowngrade(tx); err != nil {
		return err
	} else if needed {
		return refuse("some of this node's records")
	}
	metas, err := snapshots.NewOffline(h.FS, path.Join(dir, datadir.SnapshotDir)).List()
	if err != nil {
		return err
	}
	log, err := raftlog.Check(h.FS, nil, path.Join(dir, datadir.LogDir), snapshots.LastIndex(metas), true)
	if err != nil {
		return err
	}
	for i := max(m.Applied()+1, log.First()); i <= log.Last(); i++ {
		var l raft.Log
		if err := log.GetLog(i, &l); err != nil {
			return fmt.Errorf("read Raft log entry %d: %w", i, err)
		}
		if l.Type == raft.LogCommand && machine.ExceedsProtocol(machine.DowngradeProtocol, l.Data) {
			return refuse(fmt.Sprintf("Raft log entry %d, which this node has not applied yet", i))
		}
	}
	return nil
}

// DowngradeLocalRecords moves the node-local records to the keys that they have in DowngradeFormat. The first batch
// deletes the record that marks the upgrade as complete. If the downgrade is interrupted at any point, the next
// start of this build therefore migrates the records again.
func DowngradeLocalRecords(db *kv.Store) (moved int, err error) {
	for {
		n, err := downgradeLocalBatch(db)
		if err != nil {
			return moved, err
		}
		if n == 0 {
			return moved, db.Flush()
		}
		moved += n
	}
}

func downgradeLocalBatch(db *kv.Store) (n int, err error) {
	tx := db.Begin()
	err = tx.Delete([]byte(datadir.LocalFormatKey))
	for k, v := range db.Scan([]byte(spool.LocalPrefix), kv.PrefixEnd([]byte(spool.LocalPrefix)), &err) {
		if string(k) == datadir.LocalFormatKey {
			continue
		}
		var werr error
		if !bytes.HasPrefix(k, []byte(spool.TrafficPrefix)) {
			werr = tx.Set(spool.LegacyLocalKey(k), bytes.Clone(v))
		}
		if werr = errors.Join(werr, tx.Delete(bytes.Clone(k))); werr != nil {
			err = werr
			break
		}
		if n++; n == batchSize {
			break
		}
	}
	if err != nil {
		return 0, errors.Join(err, tx.Discard())
	}
	return n, tx.Commit()
}
