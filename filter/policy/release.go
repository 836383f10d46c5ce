package policy

import "bsmtpd/mail"

// Restriction is what keeps a customer from releasing a message from quarantine himself. His provider
// may release all.
type Restriction string

// The reasons.
const (
	Unrestricted         Restriction = ""
	RestrictedVirus      Restriction = "virus"    // a scanner has found one
	RestrictedUnknown    Restriction = "unknown"  // nothing says any more whether it has one
	RestrictedToProvider Restriction = "provider" // of a domain whose mail only the provider releases
)

// ReleaseRestriction says it of a message that is kept from an account. fields are those that this system has
// put in front of it; what stands in its text anybody may have written. Of several recipients the
// strictest domain counts.
func (r Reader) ReleaseRestriction(login mail.Login, to []mail.Address, headers string, defaults Settings) (Restriction, error) {
	switch s, _, _, found := CutSummary(headers); {
	case !found || s.Verdict < Quarantine:
		return RestrictedUnknown, nil // there was no room for it, or it is damaged
	case s.Category == CategoryVirus:
		return RestrictedVirus, nil
	case s.Category != CategorySpam && s.Category != CategoryRule && s.Category != CategoryUnscanned && s.Category != CategoryFile:
		return RestrictedUnknown, nil // a newer build has written it
	}
	setting, err := LookupSetting("release")
	if err != nil {
		return RestrictedUnknown, err
	}
	account, err := r.Settings(Scope{Login: login})
	if err != nil {
		return restrictionForError(err)
	}
	seen := map[mail.Domain]bool{}
	for _, a := range to {
		domain := a.Domain()
		if seen[domain] {
			continue
		}
		seen[domain] = true
		own, err := r.Settings(Scope{Login: login, Domain: domain})
		if err != nil {
			return restrictionForError(err)
		}
		if v, _ := setting.Effective(own, account, defaults); v == Off {
			return RestrictedToProvider, nil
		}
	}
	return Unrestricted, nil
}

// restrictionForError is for settings that cannot be read: damaged ones may have said off.
func restrictionForError(err error) (Restriction, error) {
	if mail.KindOf(err) == mail.Broken {
		return RestrictedToProvider, nil
	}
	return RestrictedUnknown, err
}
