// Package migrate converts a node's data directory from an older format. [Upgrade] runs at every start. Changes to the
// replicated state are tied to a protocol version instead; see cluster/machine/protocol.go.
package migrate

import (
	"fmt"
	"log/slog"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Up to directory format 3, node-local records share the prefix l/ with the local part index, so state streams and
// backups omitted that index. Upgrade moves the node-local records and rebuilds the missing index entries. It is
// safe to crash at any point: each step does only the work that remains, and the last step writes the marker
// own/form.

const batchSize = 10_000 // records per transaction

// Upgrade migrates a data directory of an older format to the current one, and returns the updated identity.
func Upgrade(h host.Host, dir string, id datadir.Identity, db *kv.Store, log *slog.Logger) (datadir.Identity, error) {
	if id.Format < datadir.Format { // raise the format first, because the older build cannot read migrated records
		id.Format = datadir.Format
		if err := datadir.WriteIdentity(h, dir, id); err != nil {
			return id, err
		}
	}
	format, err := db.Get([]byte(datadir.LocalFormatKey))
	if err != nil || format != nil {
		return id, err
	}
	for more := true; more; {
		err := update(db, func(tx kv.Tx) (err error) {
			more, err = spool.MigrateLocal(tx, db, batchSize)
			return err
		})
		if err != nil {
			return id, fmt.Errorf("migrate node-local records: %w", err)
		}
	}
	if err := repairLocalParts(db, log); err != nil {
		return id, fmt.Errorf("rebuild the local part index: %w", err)
	}
	return id, update(db, func(tx kv.Tx) error { return tx.Set([]byte(datadir.LocalFormatKey), []byte(datadir.LocalFormat)) })
}

func repairLocalParts(db *kv.Store, log *slog.Logger) error {
	repaired := 0
	for last := mail.Login(""); ; {
		var res directory.RepairResult
		err := update(db, func(tx kv.Tx) (err error) {
			res, err = directory.RepairLocalParts(tx, db, last, batchSize)
			return err
		})
		if err != nil {
			return err
		}
		repaired += res.Repaired
		for _, alias := range res.Conflicts {
			log.Warn("two accounts have the same alias, and the other account receives its mail; remove the alias from one of them", "alias", alias)
		}
		if last = res.Last; last == "" {
			break
		}
	}
	if repaired > 0 {
		log.Info("rebuilt mailbox addresses that were missing from a backup or snapshot", "addresses", repaired)
	}
	return nil
}

// update calls fn in a transaction and commits it. It is only for use at startup, when there are no other writers.
func update(db *kv.Store, fn func(tx kv.Tx) error) error {
	tx := db.Begin()
	if err := fn(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}
