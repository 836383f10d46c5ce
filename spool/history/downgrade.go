package history

import "bsmtpd/internal/kv"

// Downgrade drops at most so many rows, on the way to a release that knows no history, and says
// how many.
func (w *Writer) Downgrade(limit int) (int, error) {
	return kv.DeleteFirst(w.Tx, kv.Range{From: []byte(accountPrefix), To: kv.PrefixEnd([]byte(summaryPrefix))}, limit)
}
