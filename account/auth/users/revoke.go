package users

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// credentialsSince is the protocol version from which a session records the credential that opened it.
const credentialsSince = 15

func (s *Session) recordsCredential() bool {
	return len(s.Sealed) > 0 || s.Passkey != Digest{} || s.Inherited != 0
}

// Since returns the protocol version that the command's fields need, or 0 if any will do.
func (c Enter) Since() int {
	if c.Session.recordsCredential() {
		return credentialsSince
	}
	return 0
}

// WithoutCredential returns the command without the fields that record the session's credential, for older members.
func (c Enter) WithoutCredential() Enter {
	c.Session.Sealed, c.Session.Passkey, c.Session.Inherited = nil, Digest{}, 0
	return c
}

// PasskeyRemoved reports whether a session was opened with a passkey that has since been removed. A session that
// does not record its passkey lasts while the user has any passkey that could have opened it.
func (r Reader) PasskeyRemoved(s *Session) (removed bool, err error) {
	if !s.Keyed {
		return false, nil
	}
	for p := range r.Passkeys(s.Who, &err) {
		if p.Of == s.Of && p.Since <= s.Since && (s.Passkey == p.Digest || s.Passkey == Digest{}) {
			return false, nil
		}
	}
	return err == nil, err
}

// EndReaderSessions deletes the sessions and login links of the readers whose addresses match.
func EndReaderSessions(tx kv.Tx, match func(mail.Address) (bool, error)) (err error) {
	sessions := slices.Collect(Reader{tx}.Sessions(kindReader, &err))
	if err := unlessBroken(err); err != nil {
		return err
	}
	for i := range sessions {
		ok, err := match(sessions[i].Who.Reader())
		if err == nil && ok {
			err = end(tx, &sessions[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}
