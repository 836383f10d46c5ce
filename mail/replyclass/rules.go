package replyclass

// rule describes the replies that it matches. Before changing a rule, add the reply to a file in testdata and check
// how it is currently classified.
type rule struct {
	class  Class // Unknown leaves the class to later rules
	topic  Topic // Unexplained leaves the topic to later rules
	terms  Terms
	stages []Stage // nil matches any stage; a rule with a topic has none
	match  allOf
}

var (
	atRcpt   = []Stage{Rcpt}
	fromRcpt = []Stage{Rcpt, Data, EndOfData}
)

// rules are applied in order. A reply has the first class, the first topic and all terms of the rules that match it.
var rules = []rule{
	// Limits. These rules have no class, because a limit may apply to a source IP as well as to a mailbox.
	{topic: Greylisting, match: allOf{{"greylist", "grey list", "postgrey"}}},
	{topic: FullMailbox, match: allOf{{"mailbox", "inbox", "mailfolder"}, {"full ", "storage"}}},
	{topic: FullMailbox, match: allOf{{"mailbox size", "mailbox quota"}, {"exceed", "limit"}}},
	// Stalwart, whose default limit is per sender domain and recipient, and Gmail.
	{topic: SenderRateLimit, match: allOf{{"#452 4.4.5 rate limit exceeded", "#421 4.7.27", "#421 4.7.30", "#421 4.7.32"}}},
	{topic: SenderRateLimit, match: allOf{{"#421 4.7.28"}, {"dkim", "spf", "url domain", "your domain", "message id"}}},
	{topic: RateLimit, match: allOf{
		{"per second", "seconds ", "minute", "hour", "per day", "today", "daily", "rate ", "bandwidth"},
		{"limit", "exceed", "too many", "too much", "too high", "max ", "maximum", "quota reached"},
	}},
	{topic: FullMailbox, match: allOf{{"mailbox", "inbox"}, {"over quota", "messages in ", "has too many"}}},
	{topic: ConnectionLimit, match: allOf{
		{"session ", "connection "},
		{"limit", "exceed", "too many", "too much", "max ", "maximum", "no more"},
		{"messages", "mails", "much mail", "mail commands", "transactions", "recipients", "bytes", "data ", "transfer",
			"volume", "message limit", "message count", "byte limit", "session size", "session quota", "session limit",
			"per session", "this session", "connection size", "connection quota", "per connection", "this connection"},
	}},
	{topic: RateLimit, match: allOf{{"volume", "traffic", "transfer "}, {"limit", "exceed", "too much"}}},
	{topic: FullMailbox, match: allOf{{"4.2.2", "5.2.2"}, {"quota", "mailbox"}}},
	{topic: RateLimit, match: allOf{{
		"ratelimit", "at a rate", "message rate", "mail rate", "submission rate", "sending rate", "receiving rate",
		"throttl", "slow down", "too quickly", "too fast", "too frequent", "too rapid", "too many messages",
		"too many mails", "too many recipients from", "too many connections", "receiving limit", "receive limit",
		"sending limit",
	}}},
	// RFC 5321 section 4.5.3.1.9 gives this reply for a message that is too large.
	{topic: OneMessage, match: allOf{{"#552"}, {"too much mail data $"}}},
	{topic: RateLimit, match: allOf{{"too much mail"}}},
	{topic: FullMailbox, match: allOf{{"4.2.2", "5.2.2", "over quota", "overquota", "quota exceeded", "disk quota"}}},

	// Replies that sound server-wide but concern one sender or mailbox: Postfix acting as a gateway, and groups or
	// mailboxes that accept only internal senders.
	{class: Message, stages: atRcpt, match: allOf{{"sender address rejected user unknown"}}},
	{class: Recipient, stages: fromRcpt, match: allOf{{
		"unknown in relay recipient table", "resolver.rst", "not listed in domino", "not listed in public", "5.7.124",
		"5.7.133", "5.7.134", "5.7.135", "5.7.136",
	}}},

	// Rejections of the session or the domain.
	{class: TLSRequired, match: allOf{{
		"#523", "#538", "starttls", "session encryption", "encryption required", "requires encryption", "tls required",
		"requires tls", "must use tls", "5.7.10", "5.7.11",
	}}},
	{class: AuthRequired, match: allOf{{
		"#530", "#534", "#535", "not authenticated", "authentication required", "requires authentication",
		"must authenticate", "please authenticate", "authenticate first", "must be authenticated", "smtp auth",
		"auth required", "not logged in", "login required", "log in first", "must log in", "not owned by user",
		"permissions to send as", "check your mail before", "pop before smtp", "5.7.8", "5.7.57", "5.7.60",
	}}},
	{class: HeloName, match: allOf{{"#504", "helo", "ehlo", "fully qualified hostname"}}},
	{class: RelayDenied, terms: noRelaying, match: allOf{{
		"relay access denied", "relay denied", "relay not permitted", "relay not allowed", "relay prohibited",
		"relay disabled", "relay refused", "relay rejected", "not permitted to relay", "not allowed to relay",
		"unable to relay", "cannot relay", "do not relay", "does not relay", "relay to that domain",
	}}},
	// Stalwart uses the status of an unknown domain for an unknown user.
	{class: Recipient, stages: atRcpt, match: allOf{{"5.1.2 mailbox does not exist $"}}},
	{class: RelayDenied, match: allOf{{
		"relay", "rcpthosts", "not a local domain", "not local domain", "non local domain", "domain not hosted", "domain is not hosted",
		"not hosted here", "no such domain", "unknown domain", "domain not found here", "invalid domain specified",
		"not handled here", "do not accept mail for",
		"does not accept mail for", "delivery is not allowed to this address", "not our customer",
		"non accepted domain", "not a gateway", "5.1.2", "5.7.54", "5.7.64",
	}}},

	// Unknown users.
	{class: Recipient, stages: fromRcpt, terms: noSuchUser, match: allOf{{
		"user unknown", "unknown user", "unknown recipient", "no such user", "no such recipient", "no such mailbox",
		"5.1.1", "5.1.10",
	}}},
	{class: Recipient, stages: fromRcpt, match: allOf{{"does not exist"}}},
	// These count only if another rule finds the class Recipient. Do not add phrases that also have other causes,
	// such as "mailbox unavailable". The last is Microsoft 365's, which Postfix sends with 5.7.1 for any access rule.
	{terms: noSuchUser, match: allOf{{
		"recipient unknown", "unknown mailbox", "unknown address", "address unknown", "unknown local part",
		"no such address", "no such person", "no such account", "no mailbox here by that name", "user not found",
		"recipient not found", "recipientnotfound", "mailbox not found", "address not found", "user does not exist",
		"mailbox does not exist", "recipient does not exist", "address does not exist", "account does not exist",
		"tried to reach does not exist", "not listed in domino directory", "not in my validrcptto list",
		"unrouteable address", "unroutable address", "user unbekannt", "onbekende gebruiker", "gebruiker onbekend",
		"#550 invalid recipient ", "5.1.6", "5.4.1 recipient address rejected access denied",
	}}},

	// Rejections of this client, and faults of the server.
	{class: SenderAuth, match: allOf{{
		"spf", "sender policy framework", "www.openspf", "dmarc", "does not designate", "not designated",
		"not authorized to send", "not permitted to send", "not allowed to send mail", "unauthenticated sender",
		"unauthenticated email", "sender id pra", "5.7.23", "5.7.24", "5.7.26", "5.7.509",
	}}},
	{class: SourceIP, match: allOf{{
		"client host", "client address", "your host", "your ip", "your server", "your mail server", "your network",
		"your access", "your address is", "sending ip", "sender ip", "source ip", "ip address", "ip reputation",
		"sending mta", "sending server", "sending host", "connecting ip", "connecting host", "remote host", "blacklist",
		"black list", "blocklist", "block list", "blocked list", "denylist", "dnsbl", "rbl", "spamhaus", "spamcop",
		"sorbs", "barracudacentral", "blocked using", "listed in", "listed at", "listed by", "poor reputation",
		"bad reputation", "reverse dns", "reverse lookup", "rdns", "ptr", "no reverse", "dynamic ip", "dialup",
		"dial up", "not allowed to connect", "connection rejected", "connection refused", "connection from",
		"connections from", "connection denied", "traffic not accepted", "restrictdomainstoipaddresses",
		"tenantinboundattribution", "spam source", "weren t sent", "5.7.25", "5.7.51", "banned sending", "ipcheck",
		"5.7.507", "5.7.508", "5.7.510", "5.7.511", "permanently deferred",
	}}},
	{class: System, match: allOf{{
		"#521", "#556", "insufficient system", "insufficient disk", "not enough disk", "out of disk", "disk full",
		"no space left", "system full", "system storage", "out of memory", "configuration error", "config error",
		"misconfigur", "loops back", "out of service", "out of order", "not accepting network messages",
		"not accepting messages", "not accepting mail", "not accept mail", "no mail accepted", "service not available",
		"service unavailable", "service is unavailable", "service disabled", "temporarily", "try again", "try later",
		"internal error", "internal server error", "license", "licence", "5.3.1", "5.3.2", "5.3.3", "5.3.5",
	}}},

	// Rejections of one message.
	{class: Message, topic: OneMessage, terms: wholeMessage, match: allOf{{
		"message size", "too large", "too big", "5.1.7", "5.1.8",
	}}},
	{class: Message, terms: wholeMessage, match: allOf{{
		"virus", "spam", "content", "header", "mail from", "return path", "reverse path", "5.2.3", "5.3.4",
	}}},
	{class: Message, terms: EightBit, match: allOf{{"8bitmime ", "8 bit ", "5.6.1", "5.6.3"}}},
	{class: Message, match: allOf{{
		"malware", "infected", "phish", "attachment", "executable", "too long", "size limit", "exceeds", "unsolicited",
		"junk", "message id", "from field", "subject", "bare lf", "bare newline", "line length", "duplicate",
		"sender address", "sender rejected", "sender denied", "sender blocked", "sender refused", "sender is blocked",
		"sender domain", "bad sender", "invalid sender", "blocked sender", "sender verify", "envelope sender", "bounce",
		"null sender", "empty sender", "smtputf8", "internationalized", "5.6.0", "5.6.2", "5.6.4", "5.6.5", "5.6.6",
		"5.6.7", "5.6.9", "5.7.20", "5.7.21", "5.7.22", "5.7.27", "5.7.28", "5.7.29",
	}}},
	{class: Message, stages: []Stage{Mail}, match: allOf{{"#552"}}},
	{topic: OneMessage, terms: wholeMessage, match: allOf{{"sender"}}},
	{topic: OneMessage, match: allOf{{"spf ", "dkim", "dmarc", "4.1.7", "4.1.8", "4.2.3", "4.3.4", "4.6."}}},

	// Vague words, which decide only if nothing else has.
	{class: Recipient, stages: fromRcpt, match: allOf{{
		"no such", "unknown", "recipient", "mailbox", "user", "account", "quota", "unrouteable", "5.1.0", "5.1.3",
		"5.1.6", "5.2.1", "5.2.2",
	}}},
	{class: Message, stages: []Stage{EndOfData}, match: allOf{{
		"#552", "message rejected", "message refused", "message blocked", "message has been", "message was",
		"message not accepted", "policy", "5.7.1",
	}}},

	// Terms that decide neither the class nor the topic.
	{terms: wholeMessage, match: allOf{{"verif", "callout", "callback", "from address", "envelope from", "reply to"}}},
	{terms: Sender, match: allOf{{"sender "}}},
	{terms: EightBit, match: allOf{{"8bit", "8 bit", "eight bit", "7bit", "7 bit"}}},
	{terms: Size, match: allOf{{"size", "byte", "data ", "5.3.4"}}},
	{terms: tooLarge, match: allOf{{"too large", "too big", "too much mail data $", "5.2.3", "5.3.4"}}},
	{terms: tooLarge, match: allOf{{"size "}, {"limit", "exceed", "max ", "maximum"}}},
	{terms: Limit, match: allOf{{"#552", "limit", "exceed", "too much", "reconnect", "session", "connection", "5.3.4"}}},
}
