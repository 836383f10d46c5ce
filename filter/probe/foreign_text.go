package probe

import (
	"net/netip"
	"strings"
	"unicode"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// This file reads the reply texts of customers' servers.

// maxPublicTextLen limits the reply text that is passed on to external senders.
const maxPublicTextLen = 200

// RedactReply returns a customer server's reply text without host names, IP addresses, URLs and other users'
// addresses, for showing to an external sender. names are the server's own host names.
func RedactReply(r mail.Reply, to mail.Address, names ...string) string {
	var out []string
	for word := range strings.FieldsSeq(r.Text) {
		core := strings.TrimFunc(word, func(r rune) bool { return !unicode.IsLetter(r) && !unicode.IsDigit(r) })
		if isSensitive(core, to, names) {
			if len(out) == 0 || out[len(out)-1] != "…" {
				out = append(out, "…")
			}
			continue
		}
		out = append(out, word)
	}
	return smtpclient.Printable(strings.Join(out, " "), maxPublicTextLen)
}

// isSensitive reports whether a word identifies a host, or a mailbox other than to.
func isSensitive(word string, to mail.Address, names []string) bool {
	for _, n := range names {
		first, _, _ := strings.Cut(n, ".")
		isName := strings.EqualFold(word, n) || strings.EqualFold(word, first)
		if n != "" && isName {
			return true
		}
	}
	if i := strings.LastIndexByte(word, '@'); i >= 0 {
		return !strings.EqualFold(word, string(to))
	}
	if strings.Contains(word, "://") {
		return true
	}
	for part := range strings.FieldsFuncSeq(word, func(r rune) bool { return strings.ContainsRune("[]()<>/=,;'\"", r) }) {
		if a := strings.TrimPrefix(strings.ToLower(part), "ipv6:"); strings.ContainsAny(a, ".:") {
			if _, err := netip.ParseAddr(a); err == nil {
				return true
			}
			if _, err := netip.ParseAddrPort(a); err == nil {
				return true
			}
		}
		host, _, _ := strings.Cut(part, ":")
		last := host[strings.LastIndexByte(host, '.')+1:]
		isAlphabetic := !strings.ContainsFunc(last, func(r rune) bool { return !unicode.IsLetter(r) })
		if last != host && len(last) >= 2 && isAlphabetic {
			return true
		}
	}
	return false
}
