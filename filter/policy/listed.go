package policy

import (
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// recipients=listed applies without the spam filter only if it was set at protocol version 15 or later.
// An older setting is dormant, because its list had no effect and may be stale. See doc/howto/upgrade.md.
//
//	fl/<login>[/<domain>]  empty: the recipients=listed of this account or domain applies without the filter
const enforcedPrefix = "fl/"

// KeyRecipients is the key of the recipient verification setting.
const KeyRecipients = "recipients"

// EnforcedKey is the key of the record that makes w's recipients=listed apply without the filter.
func (w Whose) EnforcedKey() []byte {
	return append([]byte(enforcedPrefix), w.key()[len(settingsRows):]...)
}

// MarkEnforced records whether the recipients setting that c has just written applies without the filter.
// It reports whether the setting applies now and did not before.
func (c Put) MarkEnforced(tx kv.Tx, did Changed) (activated bool, err error) {
	key := c.Whose.EnforcedKey()
	if did.After[KeyRecipients] != Listed {
		return false, tx.Delete(key)
	}
	mark, err := tx.Get(key)
	if _, named := c.Set[KeyRecipients]; err != nil || mark != nil || !named {
		return false, err
	}
	return true, tx.Set(key, nil)
}

// ListEnforced reports whether recipients=listed applies to w without the filter. A domain that has no
// recipients setting of its own follows its account. The activation record alone is not enough, because
// an interrupted downgrade or a salvage can leave it without its setting.
func (r Reader) ListEnforced(w Whose) (bool, error) {
	mark, err := r.R.Get(w.EnforcedKey())
	if err != nil || mark == nil && w.Domain == "" {
		return false, err
	}
	own, err := r.Of(w)
	if err == nil && own[KeyRecipients] == "" && w.Domain != "" {
		return r.ListEnforced(Whose{Login: w.Login})
	}
	return mark != nil && own[KeyRecipients] == Listed, err
}

// MayBeDormant lists the accounts and domains that set recipients=listed or filtering=off themselves.
// It skips damaged records.
func (r Reader) MayBeDormant(err *error) iter.Seq[Whose] {
	return func(yield func(Whose) bool) {
		for k, v := range r.R.Scan([]byte(settingsRows), kv.PrefixEnd([]byte(settingsRows)), err) {
			var s Settings
			if kv.Decode(v, &s) != nil || s[KeyRecipients] != Listed && s["filtering"] != Off {
				continue
			}
			login, domain, _ := strings.Cut(string(k[len(settingsRows):]), "/")
			if !yield(Whose{Login: mail.Login(login), Domain: mail.Domain(domain)}) {
				return
			}
		}
	}
}
