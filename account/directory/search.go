package directory

import (
	"bytes"
	"net/netip"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// maxNamed bounds the accounts that one search finds by something else than their own row.
const maxNamed = 10_000

// Search gives accounts after a login, in order, that have a text in their login, contact, aliases or
// reasons, or in the name of a domain or an address: at most so many. It looks at rows before it decodes
// them, so that a hundred thousand accounts take some hundredths of a second.
func (r Reader) Search(text string, after mail.Login, most int) (out []Account, err error) {
	text = strings.ToLower(strings.TrimSpace(text))
	named, err := r.named(text)
	if err != nil {
		return nil, err
	}
	lower := accountKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	var broken error
	var small []byte
	for k, v := range r.R.Scan(lower, kv.PrefixEnd([]byte(accountRows)), &err) {
		login := k[len(accountRows):]
		if small = appendLower(small[:0], v); text != "" && !bytes.Contains(login, []byte(text)) && !named[mail.Login(login)] && !bytes.Contains(small, []byte(text)) {
			continue
		}
		a, derr := accountTable.Decode(k, v)
		if derr != nil {
			broken = derr
			continue
		}
		if text != "" && !named[a.Login] && !a.mentions(text) { // the row has it between two fields
			continue
		}
		if out = append(out, *a); len(out) == most {
			break
		}
	}
	if err == nil {
		err = broken
	}
	return out, err
}

// appendLower adds text with the letters A to Z in lower case.
func appendLower(to, text []byte) []byte {
	for _, c := range text {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		to = append(to, c)
	}
	return to
}

func (a *Account) mentions(text string) bool {
	for _, s := range append([]string{string(a.Login), string(a.Contact), a.Route.Host, a.Inactive}, a.Aliases...) {
		if strings.Contains(strings.ToLower(s), text) {
			return true
		}
	}
	return false
}

// named finds accounts by their domains and fixed addresses. An address of mail is looked up as mail is.
func (r Reader) named(text string) (map[mail.Login]bool, error) {
	out := map[mail.Login]bool{}
	if text == "" {
		return out, nil
	}
	if a, perr := mail.ParseAddress(text); perr == nil && a.Domain() != "" {
		if to, err := r.Lookup(a); err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		} else if to.Account != nil {
			out[to.Account.Login] = true
		}
	}
	if a, perr := netip.ParseAddr(text); perr == nil {
		login, err := r.ByAddress(a)
		if login != "" {
			out[login] = true
		}
		return out, err
	}
	rows := []string{domainRows}
	if strings.Trim(text, "0123456789abcdef.:") == "" {
		rows = append(rows, addressRows)
	}
	var err error
	for _, prefix := range rows {
		for k, v := range r.R.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if !bytes.Contains(k[len(prefix):], []byte(text)) {
				continue
			}
			if prefix == addressRows {
				out[mail.Login(v)] = true
			} else if d, derr := domainTable.Decode(k, v); derr == nil {
				out[d.Login] = true
			}
			if len(out) == maxNamed {
				return out, err
			}
		}
	}
	return out, err
}

// Matches reports whether Search would find an account, where few are looked at.
func (r Reader) Matches(a *Account, text string) (bool, error) {
	text = strings.ToLower(strings.TrimSpace(text))
	if text == "" || a.mentions(text) {
		return true, nil
	}
	for _, ip := range a.Addresses {
		if strings.Contains(ip.String(), text) {
			return true, nil
		}
	}
	if m, perr := mail.ParseAddress(text); perr == nil && m.Domain() != "" {
		to, err := r.Lookup(m)
		return to.Account != nil && to.Account.Login == a.Login, err
	}
	domains, err := r.DomainsOf(a.Login)
	for _, d := range domains {
		if strings.Contains(string(d.Name), text) {
			return true, nil
		}
	}
	return false, err
}
