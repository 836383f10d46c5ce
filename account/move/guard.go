package move

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Exemption is a set of changes that a command may make to a frozen account.
type Exemption uint8

// The exemptions.
const (
	AuditOnly Exemption = 1 << iota // add to its audit log
	NewMail                         // add or change the mail that is to be forwarded
	AnyChange
)

// guardedPrefixes lists the records that do not change while an account is frozen, with the exemption that allows a
// change. In each key, the login follows the prefix. Every change that a user requests is audited, so the audit log
// stands for all settings that are not listed.
//
// The rest may change: the history, statistics, what the filter learns, the online status, and the schedule and lease.
var guardedPrefixes = map[string]Exemption{
	"za/": AuditOnly,

	"A/": 0, "d/": 0, "Ao/": 0, // the account, its domains and restores
	"Ps/": 0, "Pt/": 0, "f/": 0, "Rk/": 0, "Rf/": 0, "Rs/": 0, "Rq/": 0, // credentials, filter settings, keys, forwards and servers
	"uw/": 0, "Rr/": 0, "dns/": NewMail, // the state of notices; the DNS findings of a moved account are cleared

	"Cb/": NewMail, "Cf/": NewMail, "Ce/": NewMail, "Cs/": NewMail, "Cm/": 0, "Cr/": 0, // folders
}

// Guard returns the account's directory.MoveState.Err if the keys that a command has set or deleted belong to a frozen
// account. Otherwise it returns the moved accounts whose mail to forward has changed. keys must be sorted.
func Guard(pending kv.Reader, keys []string, allowed Exemption) (toForward []mail.Login, err error) {
	if allowed&AnyChange != 0 {
		return nil, nil
	}
	for _, key := range keys {
		login, id, needs, guarded := parseGuardedKey(key)
		if !guarded || needs&allowed&AuditOnly != 0 {
			continue
		}
		state, err := directory.Reader{R: pending}.MoveState(login)
		if err != nil {
			return nil, err
		}
		if !state.IsFrozen() {
			continue
		}
		o, err := Reader{R: pending}.Outgoing(login)
		if err != nil {
			return nil, err
		}
		if needs&allowed == 0 || !o.IsForwarding() || id != 0 && id <= o.Boundary {
			return nil, state.Err(login)
		}
		if !slices.Contains(toForward, login) {
			toForward = append(toForward, login)
		}
	}
	return toForward, nil
}

// parseGuardedKey returns the owner of a guarded record, the message that it describes, if any, and the exemption
// that a change needs.
func parseGuardedKey(key string) (login mail.Login, id mail.ID, needs Exemption, guarded bool) {
	if it, ok := spool.ParseContentKey(key); ok {
		if it.ID != 0 {
			needs = NewMail
		}
		return it.Queue.Login(), it.ID, needs, it.Queue.Login() != ""
	}
	n := strings.IndexByte(key, '/') + 1
	needs, guarded = guardedPrefixes[key[:n]]
	name := key[n:]
	if end := strings.IndexAny(name, "/\x00"); end >= 0 {
		name = name[:end]
	}
	return mail.Login(name), 0, needs, guarded
}
