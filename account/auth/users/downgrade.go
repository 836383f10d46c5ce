package users

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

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
	err = mail.IgnoreUndecodable(err)
	for i := range newer {
		if err == nil {
			err = deleteSession(tx, &newer[i])
		}
	}
	return len(newer), err
}
