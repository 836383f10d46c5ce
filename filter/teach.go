package filter

import (
	"context"
	"fmt"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// marksOfAll is how many marks every message has: those of its sender and subject, and one that
// counts messages.
const marksOfAll = 3

// Teach lets the classifier of all nodes know what somebody says of a message. It counts once, as
// what was said last. Whether there is such an account is its caller's to know. Invalid: there is
// nothing to learn from it; NotFound: it was not taught what l takes back.
func (f *Filter) Teach(ctx context.Context, l policy.Lesson, text policy.Text) error {
	view, err := mimeparse.Summarize(text.Open(), mimeparse.Primary)
	if err != nil {
		return fmt.Errorf("read the message: %w", err)
	}
	marks := classifier.Lesson(&view)
	if len(marks) <= marksOfAll && view.Header.Get("Subject") == "" {
		return mail.Fail(mail.Invalid, "cannot train on a message with no text and no subject")
	}
	return f.notes.Teach(ctx, learned.Taught{Login: l.Login, Marks: marks, Spam: l.Spam, Back: l.Back, By: l.By, Said: l.String()})
}
