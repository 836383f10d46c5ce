package replyclass

import (
	"slices"
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// pattern assigns a class to replies that have one of its codes or phrases. Before adding a pattern, add the reply
// to testdata/replies.txt and check how it is currently classified.
type pattern struct {
	class  Class
	stages []Stage // nil matches any stage
	codes  []int
	// phrases are in the form that normalize produces: lower-case words separated by single spaces. A phrase
	// matches at the start of a word ("relay" matches "relaying"), but an enhanced status code must match
	// completely.
	phrases []string
}

// recipientStages are the stages from RCPT on, in which a reply can concern a recipient.
var recipientStages = []Stage{Rcpt, Data, EndOfData}

// patterns are tried in order. First come replies that sound server-wide but concern one mailbox or message, then
// server-wide rejections, then the rest.
var patterns = []pattern{
	// Postfix acting as a gateway, and groups or mailboxes that accept only internal senders.
	{class: Recipient, stages: recipientStages, phrases: []string{"unknown in relay recipient table", "resolver.rst", "not listed in domino", "not listed in public", "5.7.124", "5.7.133", "5.7.134", "5.7.135", "5.7.136"}},

	{class: TLSRequired, codes: []int{523, 538}, phrases: []string{"starttls", "session encryption", "encryption required", "encryption needed",
		"requires encryption", "tls required", "tls is required", "requires tls", "must use tls", "5.7.10", "5.7.11"}},
	{class: AuthRequired, codes: []int{530, 534, 535}, phrases: []string{"not authenticated", "authentication required", "authentication is required",
		"requires authentication", "authentication needed", "must authenticate", "please authenticate", "authenticate first", "must be authenticated", "smtp auth",
		"auth required", "not logged in", "login required", "log in first", "must log in", "not owned by user", "permissions to send as",
		"check your mail before", "pop before smtp", "5.7.57", "5.7.60"}},
	{class: HeloName, codes: []int{504}, phrases: []string{"helo", "ehlo", "fully qualified hostname", "need fully-qualified hostname"}},
	{class: RelayDenied, phrases: []string{"relay", "unable to relay", "rcpthosts", "not a local domain", "not local domain", "non local domain",
		"domain not hosted", "domain is not hosted", "not hosted here", "no such domain", "unknown domain", "domain not found here", "invalid domain specified", "not handled here",
		"do not accept mail for", "don t accept mail for", "does not accept mail for", "delivery is not allowed to this address", "not our customer", "non accepted domain",
		"not a gateway", "5.1.2", "5.7.54", "5.7.64"}},
	{class: Recipient, stages: recipientStages, phrases: []string{"user unknown", "unknown user", "unknown recipient", "no such user", "no such recipient", "no such mailbox", "does not exist", "doesn t exist",
		"5.1.1", "5.1.10"}},
	{class: SenderAuth, phrases: []string{"spf", "sender policy framework", "www.openspf", "dmarc", "does not designate", "not designated", "not authorized to send",
		"not permitted to send", "not allowed to send mail for", "unauthenticated sender", "unauthenticated email", "5.7.23", "5.7.24", "5.7.26", "5.7.509"}},
	{class: SourceIP, phrases: []string{"client host", "client address", "your host", "your ip", "your server", "your mail server", "your network", "your access", "your address is",
		"sending ip", "sender ip", "source ip", "ip address", "ip reputation", "sending mta", "sending server", "sending host", "connecting ip", "connecting host", "remote host",
		"blacklist", "black list", "blocklist", "block list", "blocked list", "denylist", "dnsbl", "rbl", "spamhaus", "spamcop", "sorbs", "barracudacentral", "blocked using", "listed in", "listed at",
		"listed by", "poor reputation", "bad reputation", "reverse dns", "reverse lookup", "rdns", "ptr", "no reverse", "dynamic ip", "dialup", "dial up", "not allowed to connect",
		"connection rejected", "connection refused", "connection from", "connections from", "connection denied", "traffic not accepted", "restrictdomainstoipaddresses", "tenantinboundattribution",
		"spam source", "weren t sent", "5.7.25", "5.7.51", "banned sending", "ipcheck", "5.7.507", "5.7.508", "5.7.510", "5.7.511", "permanently deferred"}},
	{class: System, codes: []int{521, 556}, phrases: []string{"insufficient system", "insufficient disk", "not enough disk", "out of disk", "disk full", "no space left", "system full", "system storage",
		"out of memory", "configuration error", "config error", "misconfigur", "loops back", "out of service", "out of order", "not accepting network messages", "not accepting messages",
		"not accepting mail", "not accept mail", "no mail accepted", "service not available", "service unavailable", "service is unavailable", "service disabled", "temporarily",
		"try again", "try later", "internal error", "internal server error", "license", "licence", "5.3.1", "5.3.2", "5.3.3", "5.3.5"}},

	{class: Message, phrases: []string{"virus", "malware", "infected", "phish", "attachment", "executable", "too large", "too big", "too long", "message size", "size limit",
		"exceeds", "spam", "unsolicited", "content", "junk", "header", "message id", "from field", "subject", "bare lf", "bare newline", "line length", "duplicate",
		"sender address", "sender rejected", "sender denied", "sender blocked", "sender refused", "sender is blocked", "sender domain", "bad sender", "invalid sender", "blocked sender", "sender verify",
		"mail from", "return path", "reverse path", "envelope sender", "bounce", "null sender", "empty sender", "8bitmime", "8 bit", "smtputf8", "internationalized",
		"5.1.7", "5.1.8", "5.2.3", "5.3.4", "5.6.0", "5.6.1", "5.6.2", "5.6.3", "5.6.4", "5.6.5", "5.6.6", "5.6.7", "5.6.9", "5.7.20", "5.7.21", "5.7.22", "5.7.27", "5.7.28", "5.7.29"}},
	{class: Message, stages: []Stage{Mail}, codes: []int{552}},
	{class: Recipient, stages: recipientStages, phrases: []string{"no such", "unknown", "recipient", "mailbox", "user", "account", "quota", "unrouteable", "5.1.0", "5.1.3", "5.1.6", "5.2.1", "5.2.2"}},
	{class: Message, stages: []Stage{EndOfData}, codes: []int{552}, phrases: []string{"message rejected", "message refused", "message blocked", "message has been", "message was",
		"message not accepted", "policy", "5.7.1"}},
}

func (p *pattern) matches(stage Stage, code int, text string) bool {
	if p.stages != nil && !slices.Contains(p.stages, stage) {
		return false
	}
	if slices.Contains(p.codes, code) {
		return true
	}
	for _, phrase := range p.phrases {
		if phrase[0] >= '0' && phrase[0] <= '9' {
			phrase += " "
		}
		if strings.Contains(text, " "+phrase) {
			return true
		}
	}
	return false
}

// normalize returns a reply's enhanced status code and lower-cased words, each surrounded by spaces. Email
// addresses are omitted, so that one such as relay@spf.example matches no pattern.
func normalize(r mail.Reply) string {
	var b strings.Builder
	b.WriteByte(' ')
	if r.Status != (mail.Status{}) {
		b.WriteString(r.Status.String() + " ")
	}
	for _, word := range strings.Fields(strings.ToLower(r.Text)) {
		if path, _, hasQuery := strings.Cut(word, "?"); hasQuery && strings.Contains(path, "://") {
			word = path
		}
		if strings.Contains(word, "@") {
			continue
		}
		writeNormalized(&b, word)
	}
	return b.String()
}

// writeNormalized writes each run of letters and digits in word, followed by a space. A dot within a run is kept.
// This preserves enhanced status codes with a component above 255, which mail.Status cannot hold.
func writeNormalized(b *strings.Builder, word string) {
	runes := []rune(word)
	inWord := false
	for i, r := range runes {
		isAlnum := func(j int) bool {
			return j >= 0 && j < len(runes) && (unicode.IsLetter(runes[j]) || unicode.IsDigit(runes[j]))
		}
		if isAlnum(i) || r == '.' && isAlnum(i-1) && isAlnum(i+1) {
			b.WriteRune(r)
			inWord = true
		} else if inWord {
			b.WriteByte(' ')
			inWord = false
		}
	}
	if inWord {
		b.WriteByte(' ')
	}
}
