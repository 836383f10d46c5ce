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

// saying is how the words for a cause begin, and what stands in them. They have been through a header
// field, which knows no round brackets.
var saying = []struct {
	begin, in string
	is        Cause
}{
	{"it names ", " as its author, and was sent by somebody else", CauseSpoofed},
	{"it fails the check that its author's domain asks for", "", CauseForged},
	{"there is no room: ", "", CauseNoRoom}, // as cluster/machine writes it, with no reply beside it
	{"virus ", "", CauseVirus},
	{"the message has a virus", "", CauseVirus},
	{"", "DNS does not say whether it is allowed", CauseNoAnswer},
	{"block ", ", by ", CauseBlocked},
	{"no mail is taken from ", "", CauseBlocked},
	{"", " is on block lists: ", CauseBlockList},
	{"too many unknown addresses are tried", "", CauseGuessing},
	{"the recipient's server does not know this address", "", CauseNoAddress},
	{"this address is not on the list of addresses", "", CauseNoAddress},
	{"the recipient's server is still being asked", "", CauseAsking},
	{"the customer wants mail for addresses only that his server knows", "", CauseAsking},
	{"unknown server, first seen at ", "", CauseNewServer},
	{"too many messages from your address", "", CauseTooFast},
	{"too many connections from your address", "", CauseTooFast},
	{"account ", " messages in 5 minutes, as many as it may", CauseSentMuch},
	{"server ", " seems to send spam", CauseSentSpam},
	{"server ", " is blocked, for it sends spam", CauseSentSpam},
	{"the message looks like spam", "", CauseSentSpam},
	{"every available sender domain is aligned ", "", CauseNotAllowed},
	{"it was put off for him", "", CauseNotNow},
	{"", " cannot be checked now", CauseNotNow},
	{"", " does not work", CauseNotNow},
	{"", " has no answer: ", CauseNotNow},
	{"its files cannot be looked into now", "", CauseNotNow},
	{"nobody can look into its files", "", CauseUnscanned},
	{"its files exceed an inspection limit", "", CauseUnscanned},
	{"its structure cannot be read", "", CauseUnscanned},
	{"the filter failed at it", "", CauseUnscanned},
	{"", " has not looked at it: ", CauseUnscanned},
}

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
		if !strings.HasPrefix(text, usual(Reject, "").Text) {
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
