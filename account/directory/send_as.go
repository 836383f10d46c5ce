package directory

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// SendAsAny is the entry of Account.SendAs that covers every hosted domain and the provider's domains.
const SendAsAny = "*"

// MaxSendAs limits Account.SendAs.
const MaxSendAs = 100

// MaySendAs reports whether a.SendAs covers an address. hosted is the registered domain that contains it. The caller
// must limit a user mailbox to what its owner may use.
func (a *Account) MaySendAs(address mail.Address, hosted mail.Domain) bool {
	if len(a.SendAs) == 0 {
		return false
	}
	own := strings.ToLower(mail.UnquoteLocal(address.Local())) + "@" + string(address.Domain())
	return slices.ContainsFunc(a.SendAs, func(s string) bool { return s == SendAsAny || s == own || s == "@"+string(hosted) })
}

// checkSendAs returns the stored form of Account.SendAs: lowercase addresses, "@domain" or SendAsAny, sorted and
// without duplicates. A domain may be given without the "@".
func checkSendAs(in []string) (out []string, err error) {
	for _, s := range in {
		switch {
		case s == SendAsAny:
		case strings.LastIndexByte(s, '@') <= 0:
			var d mail.Domain
			d, err = mail.ParseDomain(strings.TrimPrefix(s, "@"))
			s = "@" + string(d)
		default:
			var a mail.Address
			a, err = ParseMailAddress(s)
			s = string(a)
		}
		if err != nil {
			return nil, fmt.Errorf("send as: %w", err)
		}
		out = append(out, s)
	}
	slices.Sort(out)
	if out = slices.Compact(out); len(out) > MaxSendAs {
		return nil, fmt.Errorf("too many addresses and domains to send as: %d (limit %d)", len(out), MaxSendAs)
	}
	return out, nil
}
