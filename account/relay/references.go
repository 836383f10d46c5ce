package relay

import (
	"iter"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Reference is a destination of a stored forward.
type Reference struct {
	Forward *Forward
	To      mail.Address
	Mailbox mail.Login // that has the address, if any
	Removed bool       // see Forward.RemovedDestinations
}

// AllForwards iterates over the forwards of all accounts and user mailboxes.
func (r Reader) AllForwards(err *error) iter.Seq[Forward] {
	return kv.ScanFunc(r.R, kv.Prefix(forwardPrefix), err, func(k, v []byte) (*Forward, error) {
		login, from, _ := strings.Cut(string(k[len(forwardPrefix):]), "\x00")
		return DecodeForward(mail.Login(login), from, v)
	})
}

// References returns the destinations of f that match. It omits unreadable destinations.
func (f *Forward) References(dir directory.Reader, match func(mail.Address) bool) (found []Reference) {
	for _, to := range f.To {
		if !match(to) {
			continue
		}
		h, err := addressHistoryIgnoringDamage(dir, to)
		if err != nil {
			continue
		}
		ref := Reference{Forward: f, To: to}
		if m := h.mailbox(); m != nil {
			ref.Mailbox = m.Login
		}
		if state, err := f.stateOf(dir, to, h); err == nil {
			ref.Removed = state.isRemoved
			found = append(found, ref)
		}
	}
	return found
}

// AliasDomains maps each alias domain of an account to the domain that it stands for.
func (r Reader) AliasDomains(account mail.Login) (aliases map[mail.Domain]mail.Domain, err error) {
	aliases = map[mail.Domain]mail.Domain{}
	for f := range r.forwardsStartingWith(account, "@", &err) {
		if f.isDomainAlias() {
			aliases[f.From.Domain()] = f.To[0].Domain()
		}
	}
	return aliases, err
}
