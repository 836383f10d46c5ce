package machine

import (
	"cmp"

	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/cluster/move/records"
	"bsmtpd/internal/kv"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// The handlers in this file import the records of accounts that move to this cluster.

// BodyRefs enumerates the body references that are held outside the spool: mirror copies, and the staged bodies of
// accounts that are moving here.
func BodyRefs(r kv.Reader) spool.BodyRefs {
	return func(addRef func(id spool.BodyID, size int64, owner string)) error {
		mirrorErr := catalog.Reader{R: r}.VisitBodyRefs(addRef)
		return cmp.Or(records.Reader{R: r}.VisitBodyRefs(addRef), mirrorErr)
	}
}

// moveTxn returns the transaction for package records. That package copies or deletes the folder records itself,
// and its mail is stored although the account is closed or over quota.
func (tx *txn) moveTxn() *records.Txn {
	tx.OnChange, tx.OnDisposition = nil, nil
	tx.Charge = func(q spool.QueueName, size int64) (_ spool.TargetResult, err error) {
		if !q.IsQuarantine() {
			err = quota.Charge(tx.Tx, q.Login(), size)
		}
		return spool.TargetResult{}, err
	}
	return &records.Txn{Txn: &tx.Txn, History: &tx.history, MaxIDs: tx.idBudget}
}

// onImport is the adapter for a command of package records.
func onImport[C, R any](apply func(C, *records.Txn) (R, error)) handler {
	return handle(func(tx *txn, c C) (R, error) { return apply(c, tx.moveTxn()) })
}

func stageMovedBodies(tx *txn, c records.StageBodies, data []byte) (None, error) {
	return None{}, c.Apply(tx.moveTxn(), data)
}

// sealImport completes an import, and makes this process publish the account's events.
func sealImport(tx *txn, c records.Seal) error {
	if err := c.Apply(tx.moveTxn()); err != nil {
		return err
	}
	logins, err := tx.directory().LoginsOf(c.Move.Login)
	for i := 0; err == nil && i < len(logins); i++ {
		var enabled bool
		if enabled, err = events.AdoptFeed(tx.Tx, logins[i]); enabled {
			tx.feedLogins[logins[i]] = true
		}
	}
	return err
}
