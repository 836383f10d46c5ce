package sender

import (
	"slices"
	"strings"

	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/mail/srs"
)

// Header fields that mailing lists and forwarders add.
var forwardingHeaders = []string{"List-Post", "List-Id", "Mailing-List", "Resent-From", "X-Forwarded-To", "X-Forwarded-For", "X-MS-Exchange-ForwardingLoop"}

// LooksForwarded reports whether a message for the domain to shows signs of a forwarder or a mailing list.
func LooksForwarded(h mimeparse.Header, from mail.Address, to mail.Domain) bool {
	return srs.IsAddress(from) || hasAny(h, forwardingHeaders) ||
		slices.ContainsFunc(h.Addresses("Delivered-To"), func(a mimeparse.Address) bool { return a.Domain() != string(to) })
}

// Signs of mail that a program sent, apart from those in RFC 3834.
var (
	automaticHeaders  = []string{"List-Unsubscribe", "X-Autoreply", "X-Autorespond", "X-Auto-Response-Suppress", "X-Loop", "X-MS-Exchange-Inbox-Rules-Loop"}
	automaticSubjects = []string{"auto:", "autoreply", "auto-reply", "auto reply", "automatic reply", "out of office", "automatisch antwoord", "afwezig", "automatische antwort", "abwesen"}
)

// IsPersonal reports whether a person appears to have written a message to its recipients. Bounces, receipts,
// automatic replies, forwarded mail and list mail are not personal: whoever triggers them chooses the recipient.
func IsPersonal(h mimeparse.Header, from mail.Address) bool {
	startsWith := func(value string, prefixes ...string) bool {
		value = strings.ToLower(strings.TrimSpace(value))
		return slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(value, p) })
	}
	auto := h.Get("Auto-Submitted")
	return !from.IsNull() && !srs.IsAddress(from) && (auto == "" || startsWith(auto, "no")) &&
		!hasAny(h, forwardingHeaders) && !hasAny(h, automaticHeaders) &&
		!startsWith(h.Get("Precedence"), "bulk", "list", "junk", "auto") &&
		!startsWith(h.Get("Content-Type"), "multipart/report") &&
		!startsWith(h.Decoded("Subject"), automaticSubjects...)
}

func hasAny(h mimeparse.Header, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return h.Get(name) != "" })
}

// WasAuthenticated reports whether an Authentication-Results value that this system wrote records an SPF or DKIM
// pass for the organization of author.
func WasAuthenticated(results string, author mail.Domain) bool {
	for result := range strings.SplitSeq(results, ";") {
		words := strings.Fields(result)
		if len(words) < 2 || words[0] != "spf=pass" && words[0] != "dkim=pass" {
			continue
		}
		if _, domain, _ := strings.Cut(words[1], "="); Organization(mail.Domain(domain)) == Organization(author) {
			return true
		}
	}
	return false
}
