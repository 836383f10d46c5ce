package policy

import (
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// KeyRecipients is the key of the recipient verification setting.
const KeyRecipients = "recipients"

// EnforcedKey returns the key of the record that makes the scope's recipients=listed apply without the filter.
func (s Scope) EnforcedKey() []byte {
	return append([]byte(enforcedPrefix), s.key()[len(settingsPrefix):]...)
}

// MarkEnforced records whether the recipients setting that c has just written applies without the filter.
// It reports whether the setting applies now and did not before.
func (c Put) MarkEnforced(tx kv.Tx, res PutResult) (activated bool, err error) {
	key := c.Scope.EnforcedKey()
	if res.After[KeyRecipients] != Listed {
		return false, tx.Delete(key)
	}
	mark, err := tx.Get(key)
	if _, named := c.Set[KeyRecipients]; err != nil || mark != nil || !named {
		return false, err
	}
	return true, tx.Set(key, nil)
}

// ListEnforced reports whether recipients=listed applies to scope without the filter. A domain that has no
// recipients setting of its own follows its account. The activation record alone is not enough, because a
// salvage can leave it without its setting.
func (r Reader) ListEnforced(scope Scope) (bool, error) {
	mark, err := r.R.Get(scope.EnforcedKey())
	if err != nil || mark == nil && scope.Domain == "" {
		return false, err
	}
	if mark == nil { // usually the account has none either, so the settings do not matter
		if inherited, err := r.R.Get(Scope{Login: scope.Login}.EnforcedKey()); inherited == nil {
			return false, err
		}
	}
	own, err := r.Settings(scope)
	if err == nil && own[KeyRecipients] == "" && scope.Domain != "" {
		return r.ListEnforced(Scope{Login: scope.Login})
	}
	return mark != nil && own[KeyRecipients] == Listed, err
}

// DormantCandidates lists the accounts and domains that set recipients=listed or filtering=off themselves.
// It skips damaged records.
func (r Reader) DormantCandidates(err *error) iter.Seq[Scope] {
	return func(yield func(Scope) bool) {
		for k, v := range r.R.Scan([]byte(settingsPrefix), kv.PrefixEnd([]byte(settingsPrefix)), err) {
			var s Settings
			if kv.Decode(v, &s) != nil || s[KeyRecipients] != Listed && s["filtering"] != Off {
				continue
			}
			login, domain, _ := strings.Cut(string(k[len(settingsPrefix):]), "/")
			if !yield(Scope{Login: mail.Login(login), Domain: mail.Domain(domain)}) {
				return
			}
		}
	}
}
