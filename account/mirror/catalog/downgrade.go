package catalog

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Downgrade deletes up to limit mirrors and copies and returns their number. A build without mirror support would
// keep them forever.
func Downgrade(txn *spool.Txn, limit int) (int, error) {
	mirrors, err := firstKeys(txn.Tx, kv.Prefix(mirrorPrefix), limit)
	for _, key := range mirrors {
		if login, domain, ok := bytes.Cut(key[len(mirrorPrefix):], []byte{0}); ok && err == nil {
			_, err = DeleteMirror(txn.Tx, txn.Now, mail.Login(login), mail.Domain(domain))
		} else if err == nil {
			err = txn.Tx.Delete(key)
		}
	}
	if err != nil {
		return 0, err
	}
	copies, err := firstKeys(txn.Tx, kv.Prefix(copyPrefix), limit-len(mirrors))
	for _, key := range copies {
		if err == nil {
			err = deleteCopy(txn, key)
		}
	}
	return len(mirrors) + len(copies), err
}
