package policy

import (
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Restriction is a reason why a customer may not release a quarantined message. The provider may release any
// message.
type Restriction string

// The restrictions.
const (
	Unrestricted         Restriction = ""
	RestrictedVirus      Restriction = "virus"    // a scanner found a virus
	RestrictedUnknown    Restriction = "unknown"  // there is no record of whether it contains a virus
	RestrictedToProvider Restriction = "provider" // the recipient domain has release=off
)

// The causes of the quarantined mail that may be released without an operator. Any other cause permits nothing.
var (
	helpdeskCauses = []Cause{CauseSpam, CauseScanner}
	customerCauses = []Cause{CauseSpam, CauseScanner, CauseSpoofed, CauseForged, CauseUnscanned, CauseFile, CauseBlocked, CauseDNSBL}
)

// HelpdeskMayRelease reports whether a message was quarantined only as spam. Support and the help desk cannot read a
// message, so they cannot judge a forged or blocked sender. headers are as for ReleaseRestriction.
func HelpdeskMayRelease(headers string) bool {
	s, _, _, found := CutSummary(headers)
	return found && s.Verdict >= Quarantine && s.Category == CategorySpam && slices.Contains(helpdeskCauses, s.Explain().Cause)
}

// ReleaseRestriction returns the restriction on a message in an account's quarantine. headers must be the headers
// that this system prepended, because those in the message itself can be forged. With several recipients, the
// strictest domain applies. A user mailbox has its owner's settings.
func (r Reader) ReleaseRestriction(login mail.Login, to []mail.Address, headers string, defaults Settings) (Restriction, error) {
	if restriction := verdictRestriction(headers); restriction != Unrestricted {
		return restriction, nil
	}
	setting, err := LookupSetting("release")
	if err != nil {
		return RestrictedUnknown, err
	}
	if login, err = (directory.Reader{R: r.R}).Customer(login); err != nil {
		return restrictionForError(err)
	}
	account, err := r.Settings(Scope{Login: login})
	if err != nil {
		return restrictionForError(err)
	}
	seen := map[mail.Domain]bool{}
	for _, a := range to {
		domain, err := directory.Reader{R: r.R}.HostedName(a.Domain())
		if err != nil {
			return RestrictedUnknown, err
		}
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

// verdictRestriction returns the restriction that follows from the summary header alone.
func verdictRestriction(headers string) Restriction {
	switch s, _, _, found := CutSummary(headers); {
	case !found || s.Verdict < Quarantine:
		return RestrictedUnknown // the summary header did not fit, or is damaged
	case s.Category == CategoryVirus, s.Cause == CauseVirus:
		return RestrictedVirus
	case s.Category != CategorySpam && s.Category != CategoryRule && s.Category != CategoryUnscanned && s.Category != CategoryFile:
		return RestrictedUnknown // a category from a newer build
	case s.Cause != "" && !slices.Contains(customerCauses, s.Cause): // without a cause, the category alone decides
		return RestrictedUnknown
	}
	return Unrestricted
}

// restrictionForError returns the restriction for unreadable settings. Damaged settings are assumed to have had
// release=off.
func restrictionForError(err error) (Restriction, error) {
	if mail.KindOf(err) == mail.Broken {
		return RestrictedToProvider, nil
	}
	return RestrictedUnknown, err
}
