package migrate

import (
	"bytes"
	"errors"
	"fmt"
	"path"

	"github.com/hashicorp/raft"

	"bsmtpd/cluster/datadir"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/membership"
	"bsmtpd/cluster/raftlog"
	"bsmtpd/cluster/snapshots"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// DowngradeFormat is the form of data directories that the release before makes and reads.
const DowngradeFormat = 3

// Downgrade brings a directory that no server uses to the form of before, if all that stands
// in it can be read then, and says how many rows it has moved.
func Downgrade(h host.Host, dir string, id datadir.Identity) (moved int, err error) {
	db, err := datadir.OpenState(h.FS, dir, datadir.DiscardLogger{}, kv.Options{FS: h.FS, MustExist: true})
	if err != nil {
		return 0, err
	}
	if err = checkDowngradable(h, dir, db); err == nil {
		moved, err = DowngradeLocalRecords(db)
	}
	if err = errors.Join(err, db.Close()); err != nil {
		return moved, err
	}
	id.Format, id.Protocol = DowngradeFormat, 0
	return moved, datadir.WriteIdentity(h, dir, id)
}

// checkDowngradable refuses a directory in which something stands that the release before does not
// read: rows, or commands that it would have to apply. Nothing in it is encrypted.
func checkDowngradable(h host.Host, dir string, db *kv.Store) error {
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
	tx := db.Begin() // nothing of it is written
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

// DowngradeLocalRecords puts the replica's own rows where they stood in that form. The first step takes
// away the row that says that they have moved, so that a start of this build would go on
// from wherever this ends.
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
		if !bytes.HasPrefix(k, []byte(datadir.TrafficPrefix)) {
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
