package catalog

import (
	"bytes"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// TakeBack ends so many mirrors and copies, for a release that would keep them for ever. It says how many.
func TakeBack(m *spool.Txn, most int) (int, error) {
	mirrors, err := keysOf(m.Tx, kv.Prefix(mirrorRows), most)
	for _, key := range mirrors {
		if login, domain, ok := bytes.Cut(key[len(mirrorRows):], []byte{0}); ok && err == nil {
			_, err = LeaveDomain(m.Tx, m.Now, mail.Login(login), mail.Domain(domain))
		} else if err == nil {
			err = m.Tx.Delete(key)
		}
	}
	if err != nil {
		return 0, err
	}
	copies, err := keysOf(m.Tx, kv.Prefix(copyRows), most-len(mirrors))
	for _, key := range copies {
		if err == nil {
			err = dropCopy(m, key)
		}
	}
	return len(mirrors) + len(copies), err
}
