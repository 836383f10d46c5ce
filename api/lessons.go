package api

import (
	"context"
	"fmt"
	"io"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// LessonQuery says what is taught, and for whom.
type LessonQuery struct {
	As      string `query:"as" enum:"spam,ham" required:"true"`
	Account string `query:"account" doc:"train for this account; if empty, train for all accounts, or for the caller's own account if it has one"`
	Back    bool   `query:"back" doc:"undo earlier training on these messages"`
}

// lesson is what a caller may teach.
func (s *Server) lesson(ctx context.Context, q *LessonQuery) (policy.Lesson, error) {
	c := callerOf(ctx)
	l := policy.Lesson{Login: c.Account, Spam: q.As == wire.Spam, Back: q.Back, By: c.Name}
	if q.Account == "" {
		return l, nil
	}
	var err error
	if l.Login, err = loginOf(q.Account); err != nil {
		return l, err
	}
	if !c.sees(l.Login) {
		return l, c.notHis()
	}
	a, err := s.deps.Node.Directory().Account(l.Login)
	_, err = found(a, err, "account", l.Login)
	return l, err
}

func (s *Server) teachFilter(ctx context.Context, in *struct {
	LessonQuery
	Name string `query:"name" maxLength:"255" doc:"file name to use in error messages and the audit log"`
}) (*huma.StreamResponse, error) {
	l, err := s.lesson(ctx, &in.LessonQuery)
	if err != nil {
		return nil, err
	}
	return s.importFile(&ImportQuery{Name: in.Name}, func(p *reporter, file io.Reader, name string) error {
		l.Of = name
		return s.shown(ctx, file, func(text policy.Text) error {
			p.Seen++
			switch err := s.deps.Filter.Teach(ctx, l, text); {
			case err == nil:
				p.Done++
			case mail.KindOf(err) == mail.Invalid:
				p.fail(err.Error())
			case mail.KindOf(err) == mail.NotFound: // it takes back what was not taught
				p.Missing++
			default:
				return err
			}
			return p.tell()
		})
	})
}

func (s *Server) teachMessage(ctx context.Context, in *struct {
	IDPath
	LessonQuery
}) (*struct{}, error) {
	l, err := s.lesson(ctx, &in.LessonQuery)
	if err != nil {
		return nil, err
	}
	rows, err := s.hits(ctx, in.ID)
	if err != nil {
		return nil, err
	}
	return nil, s.teachStored(ctx, l, &rows[0].Message)
}

// teachStored reads the text as it came: without the fields that the filter has put in front.
func (s *Server) teachStored(ctx context.Context, l policy.Lesson, m *spool.Message) error {
	b, err := s.deps.Node.Spool().Body(m.Body)
	if err != nil {
		return err
	}
	defer b.Close()
	l.Of = "message " + m.ID.String()
	return s.deps.Filter.Teach(ctx, l, policy.Text{Open: func() io.Reader { return b }, Size: m.Size})
}

// teach lets the filter learn what somebody decides about mail in quarantine, for the account
// that it is kept from. That comes first: who dies in between does it again, and it counts once.
// Where nothing can be learned from a message the decision stands all the same.
func (w *worker) teach(items []spool.Item) error {
	for _, it := range items {
		m, ok, err := w.s.deps.Node.Spool().Message(it.Queue, it.ID)
		if err == nil && ok {
			err = w.s.teachStored(w.ctx, policy.Lesson{Login: it.Queue.Login(), Spam: w.cmd.Action == spool.ActRemove, By: w.cmd.By}, &m)
		}
		switch mail.KindOf(err) {
		case mail.Invalid, mail.Limit, mail.Broken:
			w.warn(fmt.Sprintf("%s: %v", it.ID, err))
		default:
			if err != nil {
				return err
			}
		}
		if err := w.tell(); err != nil {
			return err
		}
	}
	return nil
}
