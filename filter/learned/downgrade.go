package learned

import "bsmtpd/internal/kv"

// Wipe forgets everything, at most so many rows of it. The release before does not know them.
func Wipe(tx kv.Tx, most int) (int, error) {
	b, err := open(tx, 0)
	if err != nil {
		return 0, err
	}
	return b.clear([]byte(Prefix), most)
}
