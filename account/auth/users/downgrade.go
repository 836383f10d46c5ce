package users

import (
	"bytes"

	"bsmtpd/internal/kv"
)

// DeletePasskeys deletes up to limit passkey and index records, for a downgrade to a version without passkeys, and
// returns their number.
func DeletePasskeys(tx kv.Tx, limit int) (n int, err error) {
	var keys [][]byte
	for _, prefix := range []string{passkeyPrefix, passkeyIndexPrefix} {
		for k := range tx.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if len(keys) == limit {
				break
			}
			keys = append(keys, bytes.Clone(k))
		}
	}
	for _, k := range keys {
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
	err = ignoreUndecodable(err)
	for i := range newer {
		if err == nil {
			err = deleteSession(tx, &newer[i])
		}
	}
	return len(newer), err
}
