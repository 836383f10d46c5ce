package policy

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Cause is a keyword for why a message was tagged, quarantined, rejected or deferred. Records and headers store the
// reason as English text for operators. Customer-facing code uses the Cause to choose an explanation.
type Cause string

// The causes. Their explanations are in internal/i18n/causes_en.txt and its translations.
const (
	CauseOther       Cause = ""           // the spam score, or a scanner-specific reason
	CauseSpoofed     Cause = "own-domain" // see Spoofed
	CauseForged      Cause = "forged"     // see Forged
	CauseVirus       Cause = "virus"
	CauseUnscanned   Cause = "unscanned"  // the message could not be inspected
	CauseFile        Cause = "file"       // a blocked file type; FileSettings returns which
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
)

// reasonPattern matches a reason by its prefix and by a substring, contains. Neither may include parentheses,
// because the summary header replaces them.
type reasonPattern struct {
	prefix, contains string
	cause            Cause
}

// reasonPatterns lists the current patterns, then the legacy ones. The first match wins. Every current pattern
// needs a prefix, so that it cannot match text quoted inside a stored reason.
var reasonPatterns = append([]reasonPattern{
	{"spoofed sender: ", "", CauseSpoofed},
	{"DMARC check failed", "", CauseForged},
	{"over quota: ", "", CauseOverQuota},
	{"virus ", "", CauseVirus},
	{"the message contains a virus", "", CauseVirus},
	{"temporary DNS failure while checking the allowlist", "", CauseDNSFailure},
	{"block entry for ", "", CauseBlocked},
	{"mail is not accepted from ", "", CauseBlocked},
	{"IP address ", " is on DNS blocklists: ", CauseDNSBL},
	{"too many attempts to reach unknown recipients", "", CauseHarvesting},
	{"user unknown on the recipient's server", "", CauseUnknownUser},
	{"user unknown: not on the recipient list", "", CauseUnknownUser},
	{"recipient verification in progress", "", CauseVerifying},
	{"recipient verification is required", "", CauseVerifying},
	{"the recipient list for ", " is being updated", CauseVerifying},
	{"greylisted: server first seen at ", "", CauseGreylisted},
	{"too many messages from your address", "", CauseRateLimited},
	{"too many connections from your address", "", CauseRateLimited},
	{"rate limit reached: account ", "", CauseSendLimit},
	{"server ", " is suspected of sending spam", CauseSentSpam},
	{"server ", " is blocked for sending spam", CauseSentSpam},
	{"the message looks like spam", "", CauseSentSpam},
	{"every available sender domain is aligned ", "", CauseNotAllowed},
	{"relay access denied", "", CauseNotAllowed},
	{"deferred because another recipient is over quota", "", CauseTempFailure},
	{"deferred again for this recipient", "", CauseTempFailure},
	{"the message cannot be checked now", "", CauseTempFailure},
	{"scanner unavailable: ", "", CauseTempFailure},
	{"attachment inspection failed temporarily", "", CauseTempFailure},
	{"attachments cannot be inspected", "", CauseUnscanned},
	{"attachments exceed an inspection limit", "", CauseUnscanned},
	{"cannot parse the MIME structure", "", CauseUnscanned},
	{"internal filter error", "", CauseUnscanned},
	{"not scanned by ", "", CauseUnscanned},
}, legacyPatterns...)

// causeByStatus maps the enhanced status codes that suffice to identify a cause.
var causeByStatus = map[string]Cause{
	"5.1.1": CauseUnknownUser, "5.1.10": CauseNoDomain, "4.1.2": CauseNoDomain, "5.2.1": CauseDisabled, "5.2.2": CauseOverQuota, "5.2.3": CauseTooLarge, "5.3.4": CauseTooLarge,
	"5.4.6": CauseLoop, "4.3.0": CauseTempFailure, "4.3.1": CauseTempFailure, "4.3.2": CauseTempFailure, "5.7.1": CauseNotAllowed, "5.7.23": CauseNotAllowed,

	// An upstream MX host gets these in place of permanent rejections.
	"4.1.1": CauseUnknownUser, "4.2.1": CauseDisabled, "4.2.2": CauseOverQuota, "4.2.3": CauseTooLarge, "4.3.4": CauseTooLarge, "4.4.6": CauseLoop,
}

// CauseOf derives the Cause from a reason text (Decision.Reason, or a reason in the history) and the SMTP reply, if
// any.
func CauseOf(reason, reply string) Cause {
	reason, _ = CutCalloutRefusal(reason)
	if len(FileSettings(reason)) > 0 { // checked first, because sender-chosen file names could match a pattern
		return CauseFile
	}
	for _, p := range reasonPatterns {
		if strings.HasPrefix(reason, p.prefix) && strings.Contains(reason, p.contains) {
			return p.cause
		}
	}
	if code, rest, _ := strings.Cut(reply, " "); code != "" {
		status, text, _ := strings.Cut(rest, " ")
		if !strings.HasPrefix(text, defaultReply(Reject, "").Text) && !strings.HasPrefix(text, legacyRejection) {
			return causeByStatus[status]
		}
	}
	return CauseOther
}

// Causes returns every value that CauseOf can return, except CauseOther.
func Causes() (causes []Cause) {
	for _, p := range reasonPatterns {
		causes = append(causes, p.cause)
	}
	for _, c := range causeByStatus { //deterministic: sorted below
		causes = append(causes, c)
	}
	causes = append(causes, CauseFile)
	slices.Sort(causes)
	return slices.Compact(causes)
}

// calloutRefusalPrefix starts the part of a reason that quotes the customer's server.
const calloutRefusalPrefix = "callout refused for "

// WithCalloutRefusal appends to a reason the reply with which the customer's server refused the callout for to.
func WithCalloutRefusal(reason string, to mail.Address, reply string) string {
	if reason != "" {
		reason += "; "
	}
	return reason + calloutRefusalPrefix + printable(string(to)+": "+reply)
}

// CutCalloutRefusal reverses WithCalloutRefusal. refusal has the form "ADDRESS: REPLY", or is empty if there is none.
func CutCalloutRefusal(reason string) (rest, refusal string) {
	if refusal, ok := strings.CutPrefix(reason, calloutRefusalPrefix); ok {
		return "", refusal
	}
	rest, refusal, _ = strings.Cut(reason, "; "+calloutRefusalPrefix)
	return rest, refusal
}
