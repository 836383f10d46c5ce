package migrate

import (
	"fmt"
	"log/slog"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/datadir"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Until form 3 of the directory node-local records stood below l/, among the rows of local parts, which
// were left out of streams and backups therefore. Opening such a directory moves them and
// makes the local parts that are missing, in steps that a crash may end anywhere: each does
// what is left to be done, and the last writes own/form.

const moveRows = 10_000 // in one step

// Modernize brings the rows of a directory of an earlier form to that of now.
func Modernize(h host.Host, dir string, id datadir.Identity, db *kv.Store, log *slog.Logger) (datadir.Identity, error) {
	if id.Format < datadir.Format { // first, for the build that made it cannot read what follows
		id.Format = datadir.Format
		if err := datadir.WriteIdentity(h, dir, id); err != nil {
			return id, err
		}
	}
	form, err := db.Get([]byte(datadir.LocalFormatKey))
	if err != nil || form != nil {
		return id, err
	}
	for more := true; more; {
		err := change(db, func(tx kv.Tx) (err error) {
			more, err = spool.MigrateLocal(tx, db, moveRows)
			return err
		})
		if err != nil {
			return id, fmt.Errorf("migrate node-local records: %w", err)
		}
	}
	if err := mendLocals(db, log); err != nil {
		return id, fmt.Errorf("rebuild the local part index: %w", err)
	}
	return id, change(db, func(tx kv.Tx) error { return tx.Set([]byte(datadir.LocalFormatKey), []byte(datadir.LocalFormat)) })
}

func mendLocals(db *kv.Store, log *slog.Logger) error {
	made := 0
	for last := mail.Login(""); ; {
		var m directory.RepairResult
		err := change(db, func(tx kv.Tx) (err error) {
			m, err = directory.RepairLocalParts(tx, db, last, moveRows)
			return err
		})
		if err != nil {
			return err
		}
		made += m.Repaired
		for _, alias := range m.Conflicts {
			log.Warn("two accounts have the same alias, and the other account receives its mail; remove the alias from one of them", "alias", alias)
		}
		if last = m.Last; last == "" {
			break
		}
	}
	if made > 0 {
		log.Info("rebuilt mailbox addresses that were missing from a backup or snapshot", "addresses", made)
	}
	return nil
}

// change is for a start, when nobody else writes rows.
func change(db *kv.Store, what func(tx kv.Tx) error) error {
	tx := db.Begin()
	if err := what(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}
