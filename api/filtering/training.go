package filtering

import (
	"context"
	"io"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// TrainingQuery holds the query parameters for training the classifier.
type TrainingQuery struct {
	Label   string `query:"as" enum:"spam,ham" required:"true"`
	Account string `query:"account" doc:"train for this account; if empty, train for all accounts, or for the caller's own account if it has one"`
	Undo    bool   `query:"back" doc:"undo earlier training on these messages"`
}

// parseTraining converts a query to a training request. It checks that a named account exists and is visible to the
// caller.
func (h *SampleHandler) parseTraining(ctx context.Context, q *TrainingQuery) (policy.TrainRequest, error) {
	c := endpoint.CallerOf(ctx)
	training := policy.TrainRequest{Login: c.Account, Spam: q.Label == wire.Spam, Undo: q.Undo, By: c.Name}
	if q.Account == "" {
		return training, nil
	}
	var err error
	if training.Login, err = endpoint.ParseLogin(q.Account); err != nil {
		return training, err
	}
	if !c.CanSee(training.Login) {
		return training, c.NotFoundError()
	}
	a, err := h.Node.Directory().Account(training.Login)
	_, err = endpoint.RequireFound(a, err, "account", training.Login)
	return training, err
}

func (h *SampleHandler) trainFromUpload(ctx context.Context, in *struct {
	TrainingQuery
	Name string `query:"name" maxLength:"255" doc:"file name to use in error messages and the audit log"`
}) (*huma.StreamResponse, error) {
	training, err := h.parseTraining(ctx, &in.TrainingQuery)
	if err != nil {
		return nil, err
	}
	return h.Streams.ImportFile(&endpoint.ImportQuery{Name: in.Name}, h.Streams.MaxImport(), func(p *endpoint.Reporter, file io.Reader, name string) error {
		training.Message = name
		return h.forEachMessage(ctx, file, func(msg policy.Message) error {
			p.Seen++
			switch err := h.Filter.Train(ctx, training, msg); {
			case err == nil:
				p.Done++
			case mail.KindOf(err) == mail.Invalid:
				p.Fail(err.Error())
			case mail.KindOf(err) == mail.NotFound: // an undo for a message that was never used for training
				p.Missing++
			default:
				return err
			}
			return p.SendIfDue()
		})
	})
}

func (h *SampleHandler) trainFromStored(ctx context.Context, in *struct {
	endpoint.IDPath
	TrainingQuery
}) (*struct{}, error) {
	training, err := h.parseTraining(ctx, &in.TrainingQuery)
	if err != nil {
		return nil, err
	}
	hits, err := h.Search.Lookup(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	return nil, queues.TrainStored(ctx, h.Node.Spool(), h.Filter, training, &hits[0].Message)
}
