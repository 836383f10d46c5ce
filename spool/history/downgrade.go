package history

import "bsmtpd/internal/kv"

// Former drops at most so many rows, on the way to a release that knows no history, and says
// how many.
func (w *Writer) Former(most int) (int, error) {
	return kv.DeleteFirst(w.Tx, kv.Range{From: []byte(accountRows), To: kv.PrefixEnd([]byte(sheetRows))}, most)
}
