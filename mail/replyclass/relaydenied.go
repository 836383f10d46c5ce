package replyclass

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// relayDeniedPhrases is how servers say that they do not take mail for a domain, in the form of plain. The word "relay" alone
// also stands in what a server says of the next one ("relay host is down").
var relayDeniedPhrases = []string{"relay access denied", "relaying denied", "relay denied", "relaying is denied", "relay not permitted", "relaying not permitted",
	"relaying is not permitted", "not permitted to relay", "unable to relay", "cannot relay", "can t relay", "not allowed to relay", "relay not allowed", "relaying not allowed",
	"relaying is not allowed", "relaying to that domain", "do not relay", "don t relay", "does not relay", "doesn t relay", "relaying prohibited", "relay prohibited",
	"relaying is prohibited", "no relaying", "relaying disabled", "relaying refused", "relay refused", "relay rejected"}

// IsRelayDenied reports whether a server says that a domain is none of its own. Many say so with a code for now: Postfix
// does, as it comes. However often they are asked, they say the same until somebody has changed them, or the route.
func IsRelayDenied(r mail.Reply) bool {
	if !r.Temporary() && !r.Permanent() {
		return false
	}
	text := normalize(r)
	return slices.ContainsFunc(relayDeniedPhrases, func(phrase string) bool { return strings.Contains(text, " "+phrase) }) &&
		(Rejection{Stage: Rcpt, Reply: r}).class() == RelayDenied // not about a login that would help
}
