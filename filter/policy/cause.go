package policy

import (
	"slices"
	"strings"
)

// Cause is in a word why a message was marked, kept, refused or put off. Rows and fields hold English
// sentences for operators; whoever tells customers needs to know what they mean.
type Cause string

// The causes. The sentence of each stands in internal/i18n/causes_en.txt and its like.
const (
	CauseOther       Cause = ""            // by its words as a whole, or by what an engine alone knows
	CauseSpoofed     Cause = "own-domain"  // see Spoofed
	CauseForged      Cause = "forged"      // see Forged
	CauseVirus       Cause = "virus"       //
	CauseUnscanned   Cause = "unscanned"   // nobody could look into it
	CauseFile        Cause = "file"        // FileSettings says which kinds
	CauseBlocked     Cause = "blocked"     // somebody here has blocked its sender
	CauseDNSBL       Cause = "block-list"  // DNS block lists have the client
	CauseHarvesting  Cause = "guessing"    // many unknown addresses are tried from there
	CauseUnknownUser Cause = "no-address"  // there is no such recipient
	CauseVerifying   Cause = "asking"      // the customer's server has not said yet whether there is one
	CauseGreylisted  Cause = "new-server"  // greylisted
	CauseRateLimited Cause = "too-fast"    // the client sends too much
	CauseDNSFailure  Cause = "no-answer"   // DNS did not say who has sent it
	CauseOverQuota   Cause = "no-room"     // the account is full
	CauseTooLarge    Cause = "too-large"   //
	CauseDisabled    Cause = "closed"      // the account is
	CauseLoop        Cause = "loop"        //
	CauseTempFailure Cause = "not-now"     // this system could not take or check it
	CauseSendLimit   Cause = "sent-much"   // the account has sent as much as it may
	CauseSentSpam    Cause = "sent-spam"   // the account's server is blocked or suspect, or the message looks like spam
	CauseNoDomain    Cause = "no-domain"   // it is for a domain that DNS does not know, or that takes no mail
	CauseNotAllowed  Cause = "not-allowed" // the client may not send this here
)

// reasonPattern matches a reason that starts with begin and contains in. Neither may contain
// parentheses, because the summary header replaces them.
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
	{"greylisted: server first seen at ", "", CauseGreylisted},
	{"too many messages from your address", "", CauseRateLimited},
	{"too many connections from your address", "", CauseRateLimited},
	{"rate limit reached: account ", "", CauseSendLimit},
	{"server ", " is suspected of sending spam", CauseSentSpam},
	{"server ", " is blocked for sending spam", CauseSentSpam},
	{"the message looks like spam", "", CauseSentSpam},
	{"every available sender domain is aligned ", "", CauseNotAllowed},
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

// causeByStatus are the causes of refusals of which the enhanced status says enough.
var causeByStatus = map[string]Cause{
	"5.1.1": CauseUnknownUser, "5.1.10": CauseNoDomain, "4.1.2": CauseNoDomain, "5.2.1": CauseDisabled, "5.2.2": CauseOverQuota, "5.2.3": CauseTooLarge, "5.3.4": CauseTooLarge,
	"5.4.6": CauseLoop, "4.3.0": CauseTempFailure, "4.3.1": CauseTempFailure, "4.3.2": CauseTempFailure, "5.7.1": CauseNotAllowed, "5.7.23": CauseNotAllowed,
}

// CauseOf reads it from the words for people (Ruling.Why, or those of a history), and from the reply that the
// sender's server got, if there was one.
func CauseOf(reason, reply string) Cause {
	if len(FileSettings(reason)) > 0 { // strangers have named these files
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

// Causes are all that CauseOf can give but CauseOther.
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
