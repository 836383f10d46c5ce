package directory

import (
	"bytes"
	"net/netip"
	"slices"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"

	"bsmtpd/internal/cborscan"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// Search returns up to limit accounts after the given login, in login order, that contain query in their login,
// name, reference, contact, aliases, RADIUS names, route host, inactive reason, domain names, fixed addresses or the
// addresses of their user mailboxes. It filters on the raw bytes before decoding, so searching 100,000 accounts takes
// tens of milliseconds.
func (r Reader) Search(query string, after mail.Login, limit int) (out []Account, err error) {
	query = strings.ToLower(strings.TrimSpace(query))
	indexMatches, err := r.searchIndexes(query)
	if err != nil {
		return nil, err
	}
	name := foldName(query)
	var folded []byte
	mayMatch := func(login, record []byte) bool {
		folded = appendLower(folded[:0], record)
		return indexMatches[mail.Login(login)] || bytes.Contains(folded, []byte(query)) || mayHaveName(record, name)
	}
	// The raw match may be outside the searched fields.
	matches := func(a *Account) bool { return indexMatches[a.Login] || a.containsText(query) }
	return r.searchAccounts(after, limit, mayMatch, matches)
}

// SearchNames is like Search, but matches only the name and the reference.
func (r Reader) SearchNames(query string, limit int) ([]Account, error) {
	name := foldName(query)
	mayMatch := func(_, record []byte) bool { return mayHaveName(record, name) }
	return r.searchAccounts("", limit, mayMatch, func(a *Account) bool { return a.hasName(name) })
}

// searchAccounts returns up to limit accounts that match, without user mailboxes. It decodes only the records that may match.
func (r Reader) searchAccounts(after mail.Login, limit int, mayMatch func(login, record []byte) bool, matches func(*Account) bool) (out []Account, err error) {
	lower := accountKey(after)
	if after != "" {
		lower = append(lower, 0)
	}
	var decodeErr error
	for k, v := range r.R.Scan(lower, kv.PrefixEnd([]byte(accountPrefix)), &err) {
		if !mayMatch(k[len(accountPrefix):], v) {
			continue
		}
		a, derr := accountTable.Decode(k, v)
		if derr != nil {
			decodeErr = derr
			continue
		}
		if a.IsMailbox() || !matches(a) {
			continue
		}
		if out = append(out, *a); len(out) == limit {
			break
		}
	}
	if err == nil {
		err = decodeErr
	}
	return out, err
}

// foldName converts a name to lower case without accents. It depends on the Unicode version, so no command may use it.
func foldName(s string) string {
	return strings.Map(func(r rune) rune {
		if r > unicode.MaxASCII && unicode.Is(unicode.Mn, r) {
			return -1
		}
		return unicode.ToLower(r)
	}, norm.NFKD.String(s))
}

// containsName reports whether text contains a result of foldName that is not empty.
func containsName(text, folded string) bool {
	return folded != "" && strings.Contains(foldName(text), folded)
}

func (a *Account) hasName(folded string) bool {
	return containsName(a.Name, folded) || containsName(a.Reference, folded)
}

// The CBOR map keys of Account.Name and Account.Reference.
const (
	accountNameField      = 35
	accountReferenceField = 36
)

// mayHaveName is hasName for an encoded account. It also returns true for a malformed record, so that decoding reports
// the damage.
func mayHaveName(record cborscan.Value, folded string) bool {
	return !record.Fields(func(field uint64, v cborscan.Value) bool {
		if field != accountNameField && field != accountReferenceField {
			return true
		}
		text, ok := v.Text()
		return ok && !containsName(string(text), folded)
	})
}

// appendLower appends src to dst, converting ASCII to lower case.
func appendLower(dst, src []byte) []byte {
	dst = append(dst, src...)
	added := dst[len(dst)-len(src):]
	for i, c := range added {
		if c-'A' <= 'Z'-'A' {
			added[i] = c + ('a' - 'A')
		}
	}
	return dst
}

func (a *Account) containsText(query string) bool {
	for _, s := range slices.Concat([]string{string(a.Login), string(a.Contact), a.Route.Host, a.Inactive}, a.Aliases, a.RADIUSNames) {
		if strings.Contains(strings.ToLower(s), query) {
			return true
		}
	}
	return a.hasName(foldName(query))
}

// searchIndexes finds accounts by domain name, fixed address, and the address or login of a user mailbox. It also
// resolves an email address with Lookup. The result has at most one entry per account.
func (r Reader) searchIndexes(query string) (map[mail.Login]bool, error) {
	out := map[mail.Login]bool{}
	if query == "" {
		return out, nil
	}
	query = idn.AddressToASCII(query) // lists show domains in Unicode
	if a, perr := mail.ParseAddress(query); perr == nil && a.Domain() != "" {
		if dst, err := r.Lookup(a); err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		} else if dst.Account != nil {
			out[dst.Account.Login] = true
		}
	}
	if a, perr := netip.ParseAddr(query); perr == nil {
		login, err := r.ByAddress(a)
		if login != "" {
			out[login] = true
		}
		return out, err
	}
	prefixes := []string{domainPrefix, mailAddressPrefix}
	if strings.Trim(query, "0123456789abcdef.:") == "" {
		prefixes = append(prefixes, addressPrefix)
	}
	var err error
	for _, prefix := range prefixes {
		for k, v := range r.R.Scan([]byte(prefix), kv.PrefixEnd([]byte(prefix)), &err) {
			if !bytes.Contains(k[len(prefix):], []byte(query)) && (prefix != mailAddressPrefix || string(v) != query) {
				continue
			}
			if prefix == mailAddressPrefix {
				owner, _, _ := bytes.Cut(k[len(prefix):], []byte{0})
				out[mail.Login(owner)] = true
			} else if prefix == addressPrefix {
				out[mail.Login(v)] = true
			} else if d, derr := domainTable.Decode(k, v); derr == nil {
				out[d.Login] = true
			}
		}
	}
	return out, err
}

// Matches reports whether Search would find a. It is meant for filtering a small number of accounts.
func (r Reader) Matches(a *Account, query string) (bool, error) {
	query = strings.ToLower(strings.TrimSpace(query))
	if query == "" || a.containsText(query) {
		return true, nil
	}
	query = idn.AddressToASCII(query)
	for _, ip := range a.Addresses {
		if strings.Contains(ip.String(), query) {
			return true, nil
		}
	}
	if m, perr := mail.ParseAddress(query); perr == nil && m.Domain() != "" {
		dst, err := r.Lookup(m)
		return dst.Account != nil && dst.Account.Login == a.Login, err
	}
	domains, err := r.DomainsOf(a.Login)
	for _, d := range domains {
		if strings.Contains(string(d.Name), query) {
			return true, nil
		}
	}
	for m := range r.MailboxesOf(a.Login, &err) {
		if m.Removed == 0 && (string(m.Login) == query || slices.ContainsFunc(m.MailAddresses, func(a mail.Address) bool { return strings.Contains(string(a), query) })) {
			return true, nil
		}
	}
	return false, err
}
