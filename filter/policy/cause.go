package policy

import (
	"strings"

	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// Cause is a keyword for why a message was tagged, quarantined, rejected or deferred. The code that decides sets it,
// and the history and the summary header store it beside the reason text. The values are stored and must not change.
type Cause string

// The causes. Each value of Public has an explanation in internal/i18n/causes_en.txt and its translations.
const (
	CauseOther       Cause = history.OtherCode // only the reason text explains it
	CauseSpam        Cause = "spam"            // the spam score; the reason lists its signals
	CauseScanner     Cause = "scanner"         // a scanner's own verdict
	CauseRule        Cause = "rule"            // an operator's rule
	CauseSpoofed     Cause = "own-domain"      // see Spoofed
	CauseForged      Cause = "forged"          // see Forged
	CauseVirus       Cause = "virus"
	CauseUnscanned   Cause = "unscanned"  // the message could not be inspected
	CauseFile        Cause = "file"       // a blocked file type; Decision.Files says which
	CauseBlocked     Cause = "blocked"    // a local blocklist entry
	CauseDNSBL       Cause = "block-list" // the client is on DNSBLs
	CauseHarvesting  Cause = "guessing"   // a directory harvest attack is in progress
	CauseUnknownUser Cause = "no-address"
	CauseVerifying   Cause = "asking" // recipient verification has no result yet
	CauseGreylisted  Cause = "new-server"
	CauseRateLimited Cause = "too-fast"  // the client exceeded a rate limit
	CauseDNSFailure  Cause = "no-answer" // a DNS failure prevented sender authentication
	CauseOverQuota   Cause = "no-room"
	CauseTooLarge    Cause = "too-large"
	CauseDisabled    Cause = "closed" // the account is disabled
	CauseLoop        Cause = "loop"
	CauseTempFailure Cause = "not-now"     // this system temporarily could not accept or check it
	CauseSendLimit   Cause = "sent-much"   // the account reached a sending limit
	CauseSentSpam    Cause = "sent-spam"   // the account's server is blocked or suspect, or the message is spam
	CauseNoDomain    Cause = "no-domain"   // the recipient domain does not exist or accepts no mail
	CauseNotAllowed  Cause = "not-allowed" // the client is not authorized to send it

	CauseRelayDenied  Cause = "relay-denied" // the MX listener does not relay to the recipient's domain
	CauseUnregistered Cause = "unregistered" // the client of a submission listener is neither logged in nor registered
)

// Public returns the cause as the API reports it. It is empty if the reason text or the score is the only explanation.
func (c Cause) Public() string {
	switch c {
	case CauseOther, CauseSpam, CauseScanner:
		return ""
	case CauseRelayDenied, CauseUnregistered:
		return string(CauseNotAllowed)
	}
	return string(c)
}

// LimitCause returns the cause of a rejection by a sending limit. forReputation is as in relay.Rejection.
func LimitCause(forReputation bool) Cause {
	if forReputation {
		return CauseSentSpam
	}
	return CauseSendLimit
}

// Record returns the cause in the form that the history stores.
func (c Cause) Record() history.Cause { return history.Cause{Code: string(c)} }

// CauseRecord returns the cause of the decision, with its details, in the form that the history stores.
func (d *Decision) CauseRecord() history.Cause {
	return history.Cause{Code: string(d.Cause), Files: d.Files, Callout: d.Callout}
}

// CauseRecord returns the cause of the summary's verdict in the form that the history stores.
func (s Summary) CauseRecord() history.Cause {
	return history.Cause{Code: string(s.Cause), Files: s.Files}
}

// Explanation is the machine-readable form of a stored reason.
type Explanation struct {
	Cause   Cause
	Files   []string // the keys in Decision.Files
	Signals []Signal // with CauseSpam: the parts of the score
	Callout string   // as in Decision
}

// ExplainAttempt returns the explanation of a verdict in the history.
func ExplainAttempt(a *history.Attempt) Explanation { return explain(a.Cause, a.Reason, a.Reply) }

// Explain returns the explanation of the summary's verdict.
func (s Summary) Explain() Explanation { return explain(s.CauseRecord(), s.Reason, "") }

func explain(stored history.Cause, reason, reply string) Explanation {
	if stored.Code == "" {
		return explainLegacy(reason, reply)
	}
	out := Explanation{Cause: Cause(stored.Code), Callout: stored.Callout}
	if stored.Files != "" {
		out.Files = strings.Split(stored.Files, ",")
	}
	if out.Cause == CauseSpam {
		out.Signals = parseSignals(reason)
	}
	return out
}

// WithCalloutRefusal appends to a reason the reply with which the customer's server refused the callout for to. It
// also returns the value for Decision.Callout.
func WithCalloutRefusal(reason string, to mail.Address, reply string) (extended, callout string) {
	if reason != "" {
		reason += "; "
	}
	callout = mail.ReplaceUnprintable(string(to)+": "+reply, '?')
	return reason + "callout refused for " + callout, callout
}
