package users

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// ForgetPasskeys removes so many of all, for a release that does not know them; it says how many.
func ForgetPasskeys(tx kv.Tx, most int) (n int, err error) {
	var gone [][]byte
	for _, rows := range []string{passkeyRows, deviceRows} {
		for k := range tx.Scan([]byte(rows), kv.PrefixEnd([]byte(rows)), &err) {
			if len(gone) == most {
				break
			}
			gone = append(gone, bytes.Clone(k))
		}
	}
	for _, k := range gone {
		if err := tx.Delete(k); err != nil {
			return n, err
		}
		n++
	}
	return n, err
}

// EndNewerSessions ends up to limit sessions that older builds cannot decode, for a downgrade, and returns their number.
func EndNewerSessions(tx kv.Tx, limit int) (n int, err error) {
	var newer []Session
	for s := range (Reader{tx}).Sessions("", &err) {
		if s.recordsCredential() {
			if newer = append(newer, s); len(newer) == limit {
				break
			}
		}
	}
	err = unlessBroken(err)
	for i := range newer {
		if err == nil {
			err = end(tx, &newer[i])
		}
	}
	return len(newer), err
}
