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
	CauseOther      Cause = ""            // by its words as a whole, or by what an engine alone knows
	CauseSpoofed    Cause = "own-domain"  // see Spoofed
	CauseForged     Cause = "forged"      // see Forged
	CauseVirus      Cause = "virus"       //
	CauseUnscanned  Cause = "unscanned"   // nobody could look into it
	CauseFile       Cause = "file"        // FileSettings says which kinds
	CauseBlocked    Cause = "blocked"     // somebody here has blocked its sender
	CauseBlockList  Cause = "block-list"  // DNS block lists have the client
	CauseGuessing   Cause = "guessing"    // many unknown addresses are tried from there
	CauseNoAddress  Cause = "no-address"  // there is no such recipient
	CauseAsking     Cause = "asking"      // the customer's server has not said yet whether there is one
	CauseNewServer  Cause = "new-server"  // greylisted
	CauseTooFast    Cause = "too-fast"    // the client sends too much
	CauseNoAnswer   Cause = "no-answer"   // DNS did not say who has sent it
	CauseNoRoom     Cause = "no-room"     // the account is full
	CauseTooLarge   Cause = "too-large"   //
	CauseClosed     Cause = "closed"      // the account is
	CauseLoop       Cause = "loop"        //
	CauseNotNow     Cause = "not-now"     // this system could not take or check it
	CauseSentMuch   Cause = "sent-much"   // the account has sent as much as it may
	CauseSentSpam   Cause = "sent-spam"   // the account's server is blocked or suspect, or the message looks like spam
	CauseNoDomain   Cause = "no-domain"   // it is for a domain that DNS does not know, or that takes no mail
	CauseNotAllowed Cause = "not-allowed" // the client may not send this here
)

// reasonPattern matches a reason that starts with begin and contains in. Neither may contain
// parentheses, because the summary header replaces them.
type reasonPattern struct {
	begin, in string
	is        Cause
}

// saying lists the current patterns, then the legacy ones. The first match wins. Every current pattern
// needs a prefix, so that it cannot match text quoted inside a stored reason.
var saying = append([]reasonPattern{
	{"spoofed sender: ", "", CauseSpoofed},
	{"DMARC check failed", "", CauseForged},
	{"over quota: ", "", CauseNoRoom},
	{"virus ", "", CauseVirus},
	{"the message contains a virus", "", CauseVirus},
	{"temporary DNS failure while checking the allowlist", "", CauseNoAnswer},
	{"block entry for ", "", CauseBlocked},
	{"mail is not accepted from ", "", CauseBlocked},
	{"IP address ", " is on DNS blocklists: ", CauseBlockList},
	{"too many attempts to reach unknown recipients", "", CauseGuessing},
	{"user unknown on the recipient's server", "", CauseNoAddress},
	{"user unknown: not on the recipient list", "", CauseNoAddress},
	{"recipient verification in progress", "", CauseAsking},
	{"recipient verification is required", "", CauseAsking},
	{"greylisted: server first seen at ", "", CauseNewServer},
	{"too many messages from your address", "", CauseTooFast},
	{"too many connections from your address", "", CauseTooFast},
	{"rate limit reached: account ", "", CauseSentMuch},
	{"server ", " is suspected of sending spam", CauseSentSpam},
	{"server ", " is blocked for sending spam", CauseSentSpam},
	{"the message looks like spam", "", CauseSentSpam},
	{"every available sender domain is aligned ", "", CauseNotAllowed},
	{"deferred again for this recipient", "", CauseNotNow},
	{"the message cannot be checked now", "", CauseNotNow},
	{"scanner unavailable: ", "", CauseNotNow},
	{"attachment inspection failed temporarily", "", CauseNotNow},
	{"attachments cannot be inspected", "", CauseUnscanned},
	{"attachments exceed an inspection limit", "", CauseUnscanned},
	{"cannot parse the MIME structure", "", CauseUnscanned},
	{"internal filter error", "", CauseUnscanned},
	{"not scanned by ", "", CauseUnscanned},
}, legacyPatterns...)

// byStatus are the causes of refusals of which the enhanced status says enough.
var byStatus = map[string]Cause{
	"5.1.1": CauseNoAddress, "5.1.10": CauseNoDomain, "4.1.2": CauseNoDomain, "5.2.1": CauseClosed, "5.2.2": CauseNoRoom, "5.2.3": CauseTooLarge, "5.3.4": CauseTooLarge,
	"5.4.6": CauseLoop, "4.3.0": CauseNotNow, "4.3.1": CauseNotNow, "4.3.2": CauseNotNow, "5.7.1": CauseNotAllowed, "5.7.23": CauseNotAllowed,
}

// CauseOf reads it from the words for people (Ruling.Why, or those of a history), and from the reply that the
// sender's server got, if there was one.
func CauseOf(why, reply string) Cause {
	if len(FileSettings(why)) > 0 { // strangers have named these files
		return CauseFile
	}
	for _, s := range saying {
		if strings.HasPrefix(why, s.begin) && strings.Contains(why, s.in) {
			return s.is
		}
	}
	if code, rest, _ := strings.Cut(reply, " "); code != "" {
		status, text, _ := strings.Cut(rest, " ")
		if !strings.HasPrefix(text, usual(Reject, "").Text) && !strings.HasPrefix(text, legacyRejection) {
			return byStatus[status]
		}
	}
	return CauseOther
}

// Causes are all that CauseOf can give but CauseOther.
func Causes() (all []Cause) {
	for _, s := range saying {
		all = append(all, s.is)
	}
	for _, c := range byStatus { //deterministic: sorted below
		all = append(all, c)
	}
	all = append(all, CauseFile)
	slices.Sort(all)
	return slices.Compact(all)
}
