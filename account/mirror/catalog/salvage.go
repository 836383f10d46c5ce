package catalog

import (
	"io"

	"bsmtpd/internal/kv"
	"bsmtpd/spool"
)

// DropUnreadable deletes the copies whose body a salvage could not read. The Tx must write through (kv.Direct).
func DropUnreadable(m *spool.Txn) error {
	return kv.Each(m.Tx, kv.Prefix(copyRows), func(key, value []byte) error {
		var c Copy
		_, p, ok := cutCopyKey(key)
		if !ok || kv.Decode(value, &c) != nil {
			return nil
		}
		var size int64
		body, err := spool.Reader{R: m.Tx}.OpenBody(p.Body)
		if err == nil {
			size, err = io.Copy(io.Discard, body)
			body.Close()
		}
		if undecodable(err) || err == nil && size != c.Size {
			return dropCopy(m, key)
		}
		return err
	})
}
