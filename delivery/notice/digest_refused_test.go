package notice

import (
	"context"
	"iter"
	"strings"
	"testing"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/filter/policy"
	ours "bsmtpd/mail"
	"bsmtpd/spool"
)

func (c *cellar) QueueTrash(q spool.QueueName, _ ours.ID, _ *error) iter.Seq[spool.TrashEntry] {
	c.mu.Lock()
	defer c.mu.Unlock()
	refused := c.refused
	return func(yield func(spool.TrashEntry) bool) {
		for _, r := range refused {
			if r.Message.Queue == q && !yield(r) {
				return
			}
		}
	}
}

// Whoever knows how a letter is called could take its words away from a customer, with a message that his
// server is sure to refuse.
func TestWhatAStrangerCallsALetterIsNone(t *testing.T) {
	cellared(t, func(_ context.Context, c *cellar) {
		c.until("12:00")
		c.comes(policy.CategorySpam, "", "Subject: you have won the lottery\r\n\r\nx\r\n")
		c.until("07:10")
		c.wantLetters(1, "in the morning")
		c.texts[1000] = "Received: from bulk.example (bulk.example [192.0.2.1])\r\n\tby mx.example.net with ESMTP id 1; Mon, 1 Jan 2001 00:00:00 +0000\r\n" + c.letters[0]
		c.refused = append(c.refused, spool.TrashEntry{Message: spool.Message{ID: 1000, Queue: "mailbox/jansen"}, Bounced: []ours.Address{"jansen@provider.example"}, Reason: "554 5.7.1 this is spam"})
		c.comes(policy.CategorySpam, "", "Subject: the lottery waits\r\n\r\nx\r\n")
		c.until("07:10")
		c.wantLetters(2, "on the next day")
		if _, text := c.read(1); !strings.Contains(text, "the lottery waits") {
			t.Error(text)
		}
	})
}

// A customer's server has a filter of its own, which takes the words of unwanted mail for unwanted mail. He
// would never hear that something is kept from him, until it is deleted.
func TestALetterThatWasRefusedForItsWordsIsFollowedByOneWithout(t *testing.T) {
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		cellared(t, func(_ context.Context, c *cellar) {
			c.locale = locale
			c.until("12:00")
			c.comes(policy.CategorySpam, "", "Subject: you have won the lottery\r\n\r\nx\r\n")
			c.until("07:10")
			c.wantLetters(1, "in the morning")

			// His server sends that back, and somebody's notification.
			c.texts[1000], c.texts[1001] = "Message-ID: <1@else.example>\r\n\r\n", c.letters[0]
			for id := ours.ID(1000); id <= 1001; id++ {
				c.refused = append(c.refused, spool.TrashEntry{Message: spool.Message{ID: id, Queue: "mailbox/jansen"}, Bounced: []ours.Address{"jansen@provider.example"}, Reason: "554 5.7.1 this is spam"})
			}
			c.comes(policy.CategorySpam, "", "Subject: the lottery waits\r\n\r\nx\r\n")
			c.comes(policy.CategoryFile, "x.bat is a batch file", "Subject: lottery numbers\r\n\r\nx\r\n")
			c.until("07:10")
			c.wantLetters(2, "on the next day")
			subject, text := c.read(1)
			if !strings.Contains(subject, ": 2 ") || strings.Contains(text, "lottery") || strings.Contains(text, "bat") || strings.Contains(text, "bulk.example") ||
				!strings.Contains(text, "help@provider.example") || !strings.Contains(text, "mx.example.net") {
				t.Errorf("%s\n%s", subject, text)
			}
			if !strings.Contains(c.log.String(), "554 5.7.1 this is spam") {
				t.Errorf("the operator does not hear of it:\n%s", &c.log)
			}

			c.refused = c.refused[:1] // that was days ago
			c.comes(policy.CategorySpam, "", "Subject: the lottery is over\r\n\r\nx\r\n")
			c.until("07:10")
			c.wantLetters(3, "days later")
			if _, text := c.read(2); !strings.Contains(text, "the lottery is over") {
				t.Error(text)
			}
		})
	}
}
