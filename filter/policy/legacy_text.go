package policy

import "strings"

// This file serves the history entries and summary headers that have no Cause: entries recorded before
// history.CauseVersion, and headers written by release 1.1 or earlier. It holds the texts as those releases wrote them.
// Do not reword or reorder them, and add none for new causes.

// reasonPattern matches a reason by its prefix and by a substring, contains. Neither may include parentheses,
// because the summary header replaces them.
type reasonPattern struct {
	prefix, contains string
	cause            Cause
}

// reasonPatterns lists the patterns of release 1.1, then the earlier ones. The first match wins.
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
}, earlierPatterns...)

// causeByStatus maps the enhanced status codes that suffice to identify a cause.
var causeByStatus = map[string]Cause{
	"5.1.1": CauseUnknownUser, "5.1.10": CauseNoDomain, "4.1.2": CauseNoDomain, "5.2.1": CauseDisabled,
	"5.2.2": CauseOverQuota, "5.2.3": CauseTooLarge, "5.3.4": CauseTooLarge,
	"5.4.6": CauseLoop, "4.3.0": CauseTempFailure, "4.3.1": CauseTempFailure, "4.3.2": CauseTempFailure,
	"5.7.1": CauseNotAllowed, "5.7.23": CauseNotAllowed,

	// An upstream MX host gets these in place of permanent rejections.
	"4.1.1": CauseUnknownUser, "4.2.1": CauseDisabled, "4.2.2": CauseOverQuota,
	"4.2.3": CauseTooLarge, "4.3.4": CauseTooLarge, "4.4.6": CauseLoop,
}

// earlierPatterns match the reasons from before protocol version 16.
var earlierPatterns = []reasonPattern{
	{"it names ", " as its author, and was sent by somebody else", CauseSpoofed},
	{"it fails the check that its author's domain asks for", "", CauseForged},
	{"there is no room: ", "", CauseOverQuota},
	{"virus ", "", CauseVirus},
	{"the message has a virus", "", CauseVirus},
	{"", "DNS does not say whether it is allowed", CauseDNSFailure},
	{"block ", ", by ", CauseBlocked},
	{"no mail is taken from ", "", CauseBlocked},
	{"", " is on block lists: ", CauseDNSBL},
	{"too many unknown addresses are tried", "", CauseHarvesting},
	{"the recipient's server does not know this address", "", CauseUnknownUser},
	{"this address is not on the list of addresses", "", CauseUnknownUser},
	{"the recipient's server is still being asked", "", CauseVerifying},
	{"the customer wants mail for addresses only that his server knows", "", CauseVerifying},
	{"unknown server, first seen at ", "", CauseGreylisted},
	{"too many messages from your address", "", CauseRateLimited},
	{"too many connections from your address", "", CauseRateLimited},
	{"account ", " messages in 5 minutes, as many as it may", CauseSendLimit},
	{"server ", " seems to send spam", CauseSentSpam},
	{"server ", " is blocked, for it sends spam", CauseSentSpam},
	{"the message looks like spam", "", CauseSentSpam},
	{"every available sender domain is aligned ", "", CauseNotAllowed},
	{"it was put off for him", "", CauseTempFailure},
	{"", " cannot be checked now", CauseTempFailure},
	{"", " does not work", CauseTempFailure},
	{"", " has no answer: ", CauseTempFailure},
	{"its files cannot be looked into now", "", CauseTempFailure},
	{"nobody can look into its files", "", CauseUnscanned},
	{"its files exceed an inspection limit", "", CauseUnscanned},
	{"its structure cannot be read", "", CauseUnscanned},
	{"the filter failed at it", "", CauseUnscanned},
	{"", " has not looked at it: ", CauseUnscanned},
}

// legacyFileSettings lists the keys that a reason can name in square brackets.
var legacyFileSettings = []string{
	"dos-programs", "dos-renamed", "windows-programs", "windows-renamed", "programs-in-documents", "html-applications",
	"class-id-names", "encrypted-files", "unreadable-files", "old-macros", "new-macros", "auto-macros", "suspicious-macros",
}

// explainLegacy derives an Explanation from a reason text and the SMTP reply, if any.
func explainLegacy(reason, reply string) Explanation {
	var out Explanation
	reason, out.Callout = cutLegacyCallout(reason)
	for _, key := range legacyFileSettings {
		if strings.Contains(reason, "["+key+"]") {
			out.Files = append(out.Files, key)
		}
	}
	if len(out.Files) > 0 { // checked first, because sender-chosen file names could match a pattern
		out.Cause = CauseFile
		return out
	}
	for _, p := range reasonPatterns {
		if strings.HasPrefix(reason, p.prefix) && strings.Contains(reason, p.contains) {
			out.Cause = refineLegacyDenial(p.cause, reply+reason)
			return out
		}
	}
	out.Cause = refineLegacyDenial(legacyReplyCause(reply), reply+reason)
	out.Signals = parseSignals(reason)
	return out
}

// legacyReplyCause derives a cause from an SMTP reply. Whatever it does not recognize counts as spam.
func legacyReplyCause(reply string) Cause {
	_, rest, _ := strings.Cut(reply, " ")
	status, text, _ := strings.Cut(rest, " ")
	isSpam := strings.HasPrefix(text, "rejected by the recipient's filter as unwanted mail: ") ||
		strings.HasPrefix(text, "the recipient's filter takes this for unwanted mail: ")
	if cause, ok := causeByStatus[status]; ok && !isSpam {
		return cause
	}
	return CauseSpam
}

// refineLegacyDenial distinguishes the relay denials among the texts with CauseNotAllowed.
func refineLegacyDenial(cause Cause, text string) Cause {
	switch {
	case cause != CauseNotAllowed:
	case strings.Contains(text, "ask your provider to register"):
		return CauseUnregistered
	case strings.Contains(text, "relay access denied"):
		return CauseRelayDenied
	}
	return cause
}

// cutLegacyCallout splits a reason into its own text and the callout refusal, if any.
func cutLegacyCallout(reason string) (rest, callout string) {
	const prefix = "callout refused for "
	if callout, ok := strings.CutPrefix(reason, prefix); ok {
		return "", callout
	}
	rest, callout, _ = strings.Cut(reason, "; "+prefix)
	return rest, callout
}
