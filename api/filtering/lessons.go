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

// LessonQuery says what is taught, and for whom.
type LessonQuery struct {
	As      string `query:"as" enum:"spam,ham" required:"true"`
	Account string `query:"account" doc:"train for this account; if empty, train for all accounts, or for the caller's own account if it has one"`
	Back    bool   `query:"back" doc:"undo earlier training on these messages"`
}

// lesson is what a caller may teach.
func (h *SampleHandler) lesson(ctx context.Context, q *LessonQuery) (policy.TrainRequest, error) {
	c := endpoint.CallerOf(ctx)
	l := policy.TrainRequest{Login: c.Account, Spam: q.As == wire.Spam, Undo: q.Back, By: c.Name}
	if q.Account == "" {
		return l, nil
	}
	var err error
	if l.Login, err = endpoint.LoginOf(q.Account); err != nil {
		return l, err
	}
	if !c.Sees(l.Login) {
		return l, c.NotHis()
	}
	a, err := h.Node.Directory().Account(l.Login)
	_, err = endpoint.Found(a, err, "account", l.Login)
	return l, err
}

func (h *SampleHandler) teachFilter(ctx context.Context, in *struct {
	LessonQuery
	Name string `query:"name" maxLength:"255" doc:"file name to use in error messages and the audit log"`
}) (*huma.StreamResponse, error) {
	l, err := h.lesson(ctx, &in.LessonQuery)
	if err != nil {
		return nil, err
	}
	return h.Streams.ImportFile(&endpoint.ImportQuery{Name: in.Name}, func(p *endpoint.Reporter, file io.Reader, name string) error {
		l.Message = name
		return h.shown(ctx, file, func(text policy.Message) error {
			p.Seen++
			switch err := h.Filter.Train(ctx, l, text); {
			case err == nil:
				p.Done++
			case mail.KindOf(err) == mail.Invalid:
				p.Fail(err.Error())
			case mail.KindOf(err) == mail.NotFound: // it takes back what was not taught
				p.Missing++
			default:
				return err
			}
			return p.Tell()
		})
	})
}

func (h *SampleHandler) teachMessage(ctx context.Context, in *struct {
	endpoint.IDPath
	LessonQuery
}) (*struct{}, error) {
	l, err := h.lesson(ctx, &in.LessonQuery)
	if err != nil {
		return nil, err
	}
	rows, err := h.Search.Hits(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	return nil, queues.TeachStored(ctx, h.Node.Spool(), h.Filter, l, &rows[0].Message)
}
