package replyclass

import (
	"testing"

	"bsmtpd/mail"
)

func TestTopics(t *testing.T) {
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
		"4.2.0 Recipient address rejected: Greylisted":                  Greylisting,
		"5.3.4 Message size exceeds fixed maximum message size":         OneMessage,
		"4.1.1 <ratelimit@a.example>: unverified address":               Unexplained,
		"4.7.1 Service unavailable - try again later":                   Unexplained,
		"5.4.0 Error: too many hops":                                    Unexplained,
		"5.7.1 Spam message rejected, rated 15 of 5":                    Unexplained,
	} {
		if got := Classify(Rcpt, mail.Reply{Text: text}).Topic; got != want {
			t.Errorf("%q has the topic %d, want %d", text, got, want)
		}
	}
}

func TestSimilarLimitsAreDistinguished(t *testing.T) {
	for text, want := range map[string]Topic{
		"552 Too much mail data":                                OneMessage,
		"552 5.3.4 Too much mail data.":                         OneMessage,
		"452 Too much mail data":                                RateLimit,
		"552 Too much mail data from 192.0.2.1":                 RateLimit,
		"552 Too much mail data in this session":                ConnectionLimit,
		"452 4.4.5 Rate limit exceeded, try again later.":       SenderRateLimit,
		"452 4.5.3 Rate limit exceeded":                         RateLimit,
		"421 4.7.27 Rate limited: SPF failed":                   SenderRateLimit,
		"421 4.7.30 Rate limited: DKIM failed":                  SenderRateLimit,
		"421 4.7.32 Rate limited: From is not aligned":          SenderRateLimit,
		"421 4.7.28 Mail from your DKIM domain is rate limited": SenderRateLimit,
		"421 4.7.28 Mail from your IP address is rate limited":  RateLimit,
		"452 4.7.28 Session exceeded transfer quota.":           ConnectionLimit,
		"452 4.2.2 Graylisted":                                  Greylisting,
	} {
		if got := Classify(EndOfData, parseReply(t, text)).Topic; got != want {
			t.Errorf("%q has the topic %d, want %d", text, got, want)
		}
	}
}
