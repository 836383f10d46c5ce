package catalog

import (
	"io"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
)

// DropUnreadable deletes the copies whose body a salvage could not read. The Tx must write through (kv.Direct).
func DropUnreadable(txn *spool.Txn) error {
	return kv.Each(txn.Tx, kv.Prefix(copyPrefix), func(key, value []byte) error {
		var c Copy
		_, id, ok := parseCopyKey(key)
		if !ok || kv.Decode(value, &c) != nil {
			return nil
		}
		var size int64
		sealed, err := spool.Reader{R: txn.Tx}.OpenBody(id.Body)
		if err == nil {
			size, err = io.Copy(io.Discard, sealed)
			sealed.Close()
		}
		if body.IsRemoteError(err) { // the damage to this node's disk does not affect it
			return nil
		}
		hasWrongSize := err == nil && size != c.Size
		if hasWrongSize || mail.IsUndecodable(err) {
			return deleteCopy(txn, key)
		}
		return err
	})
}
