package users

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// PasskeyRemoved reports whether a session was opened with a passkey that has since been removed. A session that
// does not record its passkey lasts while the user has any passkey that could have opened it.
func (r Reader) PasskeyRemoved(s *Session) (removed bool, err error) {
	if !s.ViaPasskey {
		return false, nil
	}
	for p := range r.Passkeys(s.Principal, &err) {
		if p.OwnerCreated == s.OwnerCreated && p.Created <= s.Since && (s.Passkey == p.Digest || s.Passkey == Digest{}) {
			return false, nil
		}
	}
	return err == nil, err
}

// EndReaderSessions deletes the sessions and login links of the readers whose addresses match.
func EndReaderSessions(tx kv.Tx, match func(mail.Address) (bool, error)) (err error) {
	sessions := slices.Collect(Reader{tx}.Sessions(kindReader, &err))
	if err := mail.IgnoreUndecodable(err); err != nil {
		return err
	}
	for i := range sessions {
		ok, err := match(sessions[i].Principal.Reader())
		if err == nil && ok {
			err = deleteSession(tx, &sessions[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// EndInboxSessions deletes the sessions that were opened with one link to the emergency inbox of an address.
func EndInboxSessions(tx kv.Tx, address mail.Address, linkID string) (err error) {
	sessions := slices.Collect(Reader{tx}.Sessions(InboxPrincipal(address), &err))
	if err := mail.IgnoreUndecodable(err); err != nil {
		return err
	}
	for i := range sessions {
		if sessions[i].Name != linkID {
			continue
		}
		if err := deleteSession(tx, &sessions[i]); err != nil {
			return err
		}
	}
	return nil
}
