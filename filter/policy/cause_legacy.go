package policy

// legacyRejection is the start of the default rejection reply in earlier releases.
const legacyRejection = "the recipient's filter takes this for unwanted mail: "

// legacyPatterns match the reasons that earlier releases wrote. Those remain in the history and in
// quarantined messages, and older cluster nodes still produce them. Do not reword or reorder them.
var legacyPatterns = []reasonPattern{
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
