package replyclass

import (
	"slices"
	"strings"

	"bsmtpd/mail"
)

// Topic is what a temporary or permanent negative reply says about its own cause. Delivery derives the scope of a
// failure from it.
type Topic uint8

// The topics.
const (
	Unexplained     Topic = iota
	ConnectionLimit       // too many messages or bytes for one connection
	RateLimit             // too much mail in a period, from this client or for one user
	SenderRateLimit       // the same for one sender
	FullMailbox
	OneRecipient // another problem of the recipient, such as an unverified address
	OneMessage   // the message's size, format or sender, or greylisting
)

// IsVolume reports whether the reply is about the amount of mail, so that the same message will be accepted later.
func (t Topic) IsVolume() bool { return t == ConnectionLimit || t == RateLimit || t == SenderRateLimit }

// topicPatterns are tried in order. A reply matches if it contains one phrase of each list. The phrases are as in
// pattern; a final space makes one match only a whole word.
var topicPatterns = []struct {
	topic Topic
	lists [][]string
}{
	{OneMessage, [][]string{greylistingPhrases}},
	{FullMailbox, [][]string{{"mailbox", "inbox", "mailfolder"}, {"full ", "storage"}}},
	{RateLimit, [][]string{
		{"per second", "seconds ", "minute", "hour", "per day", "today", "daily", "rate ", "bandwidth"},
		{"limit", "exceed", "too many", "too much", "too high", "max ", "maximum", "quota reached"},
	}},
	{FullMailbox, [][]string{{"mailbox", "inbox"}, {"over quota", "messages in ", "has too many"}}},
	{ConnectionLimit, [][]string{
		{"session ", "connection "},
		{"limit", "exceed", "too many", "too much", "max ", "maximum", "no more"},
		{"messages", "mails", "emails", "much mail", "mail commands", "transactions", "recipients", "bytes", "session size", "data ",
			"transfer", "volume", "message limit", "message count", "byte limit", "session quota", "connection quota",
			"connection size", "session limit", "per session", "per connection", "this session", "this connection"},
	}},
	{RateLimit, [][]string{{"volume", "traffic", "transfer "}, {"limit", "exceed", "too much"}}},
	{FullMailbox, [][]string{{"4.2.2 ", "5.2.2 "}, {"quota", "mailbox"}}},
	{RateLimit, [][]string{{"rate limit", "ratelimit", "rate exceed", "at a rate", "message rate", "mail rate", "submission rate",
		"sending rate", "receiving rate", "throttl", "slow down", "too quickly", "too fast", "too frequent", "too many messages",
		"too many mails", "too many emails", "too much mail", "too many recipients from", "too many connections",
		"receiving limit", "receive limit", "sending limit", "too rapid"}}},
	{FullMailbox, [][]string{{"4.2.2 ", "5.2.2 ", "over quota", "overquota", "quota exceeded", "disk quota"}}},
	{OneMessage, [][]string{{"sender", "spf ", "dkim", "dmarc", "message size", "too large", "too big", "4.1.7 ", "4.1.8 ", "5.1.7 ",
		"5.1.8 ", "4.2.3 ", "4.3.4 ", "4.6."}}},
	{OneRecipient, [][]string{{"4.1.1 ", "4.2.0 ", "4.2.1 ", "mailbox", "user unknown", "unknown user", "no such user"}}},
}

// TopicOf returns the topic of a negative reply.
func TopicOf(r mail.Reply) Topic {
	text := normalize(r)
	lacks := func(phrases []string) bool { return !containsAny(text, phrases) }
	for _, p := range topicPatterns {
		switch {
		case slices.ContainsFunc(p.lists, lacks):
		case p.topic == RateLimit && strings.Contains(text, " sender "):
			return SenderRateLimit
		default:
			return p.topic
		}
	}
	return Unexplained
}

// IsAboutSize reports whether a reply mentions an amount of data, as opposed to a number of messages.
func IsAboutSize(r mail.Reply) bool {
	return containsAny(normalize(r), []string{"size", "byte", "data ", "5.3.4 "})
}

// MentionsLimit reports whether a reply says that some limit was reached.
func MentionsLimit(r mail.Reply) bool {
	return r.Code == 552 || containsAny(normalize(r), []string{"limit", "exceed", "too much", "reconnect", "session", "connection", "5.3.4 "})
}

func containsAny(text string, phrases []string) bool {
	return slices.ContainsFunc(phrases, func(phrase string) bool { return strings.Contains(text, " "+phrase) })
}

var greylistingPhrases = []string{"greylist", "graylist", "grey list", "gray list", "postgrey"}

// IsGreylisting reports whether a reply says that the server greylists the mail.
func IsGreylisting(r mail.Reply) bool { return containsAny(normalize(r), greylistingPhrases) }
