package history

import "bsmtpd/internal/kv"

// Downgrade deletes at most limit history records, for a build without history support, and returns how many it
// deleted.
func (w *Writer) Downgrade(limit int) (int, error) {
	return kv.DeleteFirst(w.Tx, kv.Range{From: []byte(accountPrefix), To: kv.PrefixEnd([]byte(summaryPrefix))}, limit)
}
