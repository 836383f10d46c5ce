package datadir

import (
	"fmt"
	"iter"
	"log/slog"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The rows of this replica alone stand below own/ (spool/own.go), beside those of the
// spool these:
//
//	own/form           what was done to the rows of a directory of an earlier form: ownForm
//	own/shelf/<entry>  a file of the log that was kept when that was cut, by its first entry
//	own/stream         the snapshot of another node that these rows were taken from
//	own/flow<minute>   how much mail came and went in a minute of the last day: FlowRows
//
// Until form 3 of the directory they stood below l/, among the rows of local parts, which
// were left out of streams and backups therefore. Opening such a directory moves them and
// makes the local parts that are missing, in steps that a crash may end anywhere: each does
// what is left to be done, and the last writes own/form.

const (
	formKey = spool.OwnPrefix + "form"
	ownForm = "1"

	moveRows = 10_000 // in one step
)

// FlowRows begins the keys of what package cluster keeps in flow.go. A release to which a
// directory goes back has no use for them.
const FlowRows = spool.OwnPrefix + "flow"

// OwnRows are those of a replica that has just taken its rows from a stream.
func OwnRows(o Origin) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		_ = yield([]byte(formKey), []byte(ownForm)) && yield([]byte(originKey), kv.Encode(o))
	}
}

// Modernize brings the rows of a directory of an earlier form to that of now.
func Modernize(h host.Host, dir string, id Identity, db *kv.Store, log *slog.Logger) (Identity, error) {
	if id.Format < Format { // first, for the build that made it cannot read what follows
		id.Format = Format
		if err := WriteIdentity(h, dir, id); err != nil {
			return id, err
		}
	}
	form, err := db.Get([]byte(formKey))
	if err != nil || form != nil {
		return id, err
	}
	for more := true; more; {
		err := change(db, func(tx kv.Tx) (err error) {
			more, err = spool.MoveOwn(tx, db, moveRows)
			return err
		})
		if err != nil {
			return id, fmt.Errorf("migrate node-local records: %w", err)
		}
	}
	if err := mendLocals(db, log); err != nil {
		return id, fmt.Errorf("rebuild the local part index: %w", err)
	}
	return id, change(db, func(tx kv.Tx) error { return tx.Set([]byte(formKey), []byte(ownForm)) })
}

func mendLocals(db *kv.Store, log *slog.Logger) error {
	made := 0
	for last := mail.Login(""); ; {
		var m directory.Mended
		err := change(db, func(tx kv.Tx) (err error) {
			m, err = directory.MendLocals(tx, db, last, moveRows)
			return err
		})
		if err != nil {
			return err
		}
		made += m.Made
		for _, alias := range m.Twice {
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
