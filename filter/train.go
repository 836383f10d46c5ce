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

// baseFeatureCount is the number of tokens that every message has: the sender token, the subject token and the
// message counter.
const baseFeatureCount = 3

// Train trains the classifier on all nodes with a message. Each message counts once, with its most recent label.
// The label also counts toward the reputation of an authenticated author.
// The login of a user mailbox selects its owner; only TrainMoved trains a mailbox. The caller must check that the account exists.
//
// Train fails with mail.Invalid if the message has no content to learn from, and with mail.NotFound if sample
// undoes training that never took place.
func (f *Filter) Train(ctx context.Context, sample policy.TrainRequest, msg policy.Message) error {
	view, err := mimeparse.Summarize(msg.Open(), mimeparse.Primary)
	if err != nil {
		return fmt.Errorf("read the message: %w", err)
	}
	features, err := trainingTokens(&view)
	if err != nil {
		return err
	}
	recipient := sample.Login
	if sample.Login != "" {
		if sample.Login, err = f.deps.Directory.Customer(sample.Login); err != nil {
			return err
		}
	}
	err = f.recorder.Train(ctx, learned.Sample{Login: sample.Login, Tokens: features, Spam: sample.Spam, Undo: sample.Undo, By: sample.By, Description: sample.String()})
	if err != nil {
		return err
	}
	f.trainSender(sample, view.Header)
	if sample.Released != 0 {
		return f.voteForReleased(ctx, recipient, sample.Released, &view)
	}
	return nil
}

// trainingTokens returns the tokens of a message, or mail.Invalid if it has no content to learn from.
func trainingTokens(view *mimeparse.Summary) ([]uint64, error) {
	tokens := classifier.Tokens(view)
	if len(tokens) <= baseFeatureCount && view.Header.Get("Subject") == "" {
		return nil, mail.Fail(mail.Invalid, "cannot train on a message with no text and no subject")
	}
	return tokens, nil
}
