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

// baseFeatureCount is how many marks every message has: those of its sender and subject, and one that
// counts messages.
const baseFeatureCount = 3

// Train lets the classifier of all nodes know what somebody says of a message. It counts once, as
// what was said last. Whether there is such an account is its caller's to know. Invalid: there is
// nothing to learn from it; NotFound: it was not taught what l takes back.
func (f *Filter) Train(ctx context.Context, sample policy.TrainRequest, msg policy.Message) error {
	view, err := mimeparse.Summarize(msg.Open(), mimeparse.Primary)
	if err != nil {
		return fmt.Errorf("read the message: %w", err)
	}
	features := classifier.Tokens(&view)
	if len(features) <= baseFeatureCount && view.Header.Get("Subject") == "" {
		return mail.Fail(mail.Invalid, "cannot train on a message with no text and no subject")
	}
	return f.recorder.Train(ctx, learned.Sample{Login: sample.Login, Tokens: features, Spam: sample.Spam, Undo: sample.Undo, By: sample.By, Description: sample.String()})
}
