package credentials

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RevokeIssued revokes the secrets that issuer set for an account's sending accounts, and returns the names of
// those sending accounts. The hashes stay, so that a login with a revoked secret differs from a wrong password.
// Records that do not decode are skipped, because no login can use them.
func RevokeIssued(tx kv.Tx, now mail.Time, login mail.Login, issuer string) (servers []string, err error) {
	var issued []Secret
	for s := range (Reader{tx}).List(login, &err) {
		if s.Client.Server != "" && s.By == issuer && s.Revoked == 0 {
			issued = append(issued, s)
		}
	}
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	for _, s := range issued {
		s.Revoked = now
		if err := tx.Set(key(secretPrefix, s.Client), kv.Encode(s)); err != nil {
			return nil, err
		}
		servers = append(servers, s.Client.Server)
	}
	return servers, nil
}
