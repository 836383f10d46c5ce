package replyclass

import "bsmtpd/mail"

// relayDeniedPhrases are the normalized phrases with which a server refuses mail for a domain. The word "relay"
// alone is not enough, because it may refer to the next hop ("relay host is down").
var relayDeniedPhrases = []string{"relay access denied", "relaying denied", "relay denied", "relaying is denied", "relay not permitted", "relaying not permitted",
	"relaying is not permitted", "not permitted to relay", "unable to relay", "cannot relay", "can t relay", "not allowed to relay", "relay not allowed", "relaying not allowed",
	"relaying is not allowed", "relaying to that domain", "do not relay", "don t relay", "does not relay", "doesn t relay", "relaying prohibited", "relay prohibited",
	"relaying is prohibited", "no relaying", "relaying disabled", "relaying refused", "relay refused", "relay rejected"}

// IsRelayDenied reports whether a reply means that the server does not consider the domain local. It accepts 4xx
// replies, which many servers use for this, including Postfix by default. Retrying does not help until the server's
// configuration or the route is changed.
func IsRelayDenied(r mail.Reply) bool {
	if !r.Temporary() && !r.Permanent() {
		return false
	}
	text := normalize(r)
	return containsAny(text, relayDeniedPhrases) &&
		(Rejection{Stage: Rcpt, Reply: r}).class() == RelayDenied // excludes replies that ask for authentication
}
