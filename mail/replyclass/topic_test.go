package replyclass

import (
	"testing"

	"bsmtpd/mail"
)

func TestTopicOf(t *testing.T) {
	for text, want := range map[string]Topic{
		"4.4.5 Maximum number of messages per session exceeded.":        ConnectionLimit,
		"4.3.1 Session size exceeds fixed maximum session size":         ConnectionLimit,
		"5.3.4 too many bytes for one connection":                       ConnectionLimit,
		"4.7.1 Error: too much mail from 192.0.2.1":                     RateLimit,
		"5.2.122 Recipient's per hour message receive limit exceeded":   RateLimit,
		"5.3.4 Session quota exceeded":                                  ConnectionLimit,
		"5.7.1 Too many messages per hour, closing connection":          RateLimit,
		"5.2.1 Mailbox has received too many messages in the last hour": RateLimit,
		"Limit of 5 messages in 60 seconds exceeded":                    RateLimit,
		"5.7.1 Traffic limit reached":                                   RateLimit,
		"5.2.2 hourly quota exceeded":                                   RateLimit,
		"4.7.1 Sender address rejected: rate limit exceeded":            SenderRateLimit,
		"5.2.2 Quota exceeded: too many messages":                       FullMailbox,
		"Too many messages in this mailbox":                             FullMailbox,
		"4.2.0 Recipient address rejected: Greylisted":                  OneMessage,
		"5.3.4 Message size exceeds fixed maximum message size":         OneMessage,
		"4.1.1 <ratelimit@a.example>: unverified address":               OneRecipient,
		"4.7.1 Service unavailable - try again later":                   Unexplained,
		"5.4.0 Error: too many hops":                                    Unexplained,
		"5.7.1 Spam message rejected, rated 15 of 5":                    Unexplained,
	} {
		if got := TopicOf(mail.Reply{Text: text}); got != want {
			t.Errorf("TopicOf(%q) = %d, want %d", text, got, want)
		}
	}
}
