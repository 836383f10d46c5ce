package probe

import (
	"net/netip"
	"strings"
	"unicode"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

// This file judges what a customer's server says of a recipient. It asks nobody.

// Outcome is what became of the question whether a recipient exists. Only NoSuchUser is a reason
// to refuse him.
type Outcome uint8

// The outcomes.
const (
	Pending      Outcome = iota // the answer takes longer than a sender may wait; it is on its way
	Exists                      // the server takes mail for him
	NoSuchUser                  // it says that there is no such user, and takes mail for others
	CatchAll                    // it takes mail for made-up names, too: its yes says nothing
	Blocked                     // it refuses us: its no says nothing
	Inconclusive                // it refuses him, and not for being unknown; or it has never taken mail for anybody
	Unavailable                 // it is not reached, is busy, or says "later"
)

var outcomeNames = [...]string{"not-yet", "exists", "no-such-user", "takes-all", "refuses", "unclear", "silent"}

// String is the name in logs and metrics.
func (o Outcome) String() string { return outcomeNames[o] }

// classifyReply says what a reply to RCPT means, beside that to a made-up name. taken: the server has taken
// mail for somebody at the domain lately. Where it has not, it may refuse everybody.
func classifyReply(reply, randomReply mail.Reply, recentlyAccepted bool) Outcome {
	switch {
	case randomReply.Positive():
		return CatchAll
	case !randomReply.Permanent():
		return Unavailable // a greylist, perhaps: nothing can be told from what it says of others
	case reply.Positive():
		return Exists
	case !reply.Permanent():
		return Unavailable
	case replyclass.IsUnknownUser(reply) && recentlyAccepted:
		return NoSuchUser
	case !replyclass.IsUnknownUser(reply) && !recentlyAccepted && reply.Code == randomReply.Code && reply.Status == randomReply.Status:
		return Blocked
	}
	return Inconclusive
}

// maxPublicTextLen bounds the words that are passed on to strangers.
const maxPublicTextLen = 200

// RedactReply is what a stranger may hear of a server's words about a recipient: without names and
// addresses of machines. names are what the server calls itself.
func RedactReply(r mail.Reply, to mail.Address, names ...string) string {
	var out []string
	for _, word := range strings.Fields(r.Text) {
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

// isSensitive reports a word that names a machine, or somebody else's mailbox.
func isSensitive(word string, to mail.Address, names []string) bool {
	for _, n := range names {
		first, _, _ := strings.Cut(n, ".")
		if n != "" && (strings.EqualFold(word, n) || strings.EqualFold(word, first)) {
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
		if last := host[strings.LastIndexByte(host, '.')+1:]; last != host && len(last) >= 2 && strings.IndexFunc(last, func(r rune) bool { return !unicode.IsLetter(r) }) < 0 {
			return true
		}
	}
	return false
}
