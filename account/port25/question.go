package port25

import (
	"net/netip"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Limits of the questions about a request.
const (
	MaxAnswerBytes = 2000
	maxQuestions   = 5 // per request
)

// Question is the provider's request for more information about a requested exception, with the customer's answer.
type Question struct {
	Text    string    `cbor:"1,keyasint"`
	AskedAt mail.Time `cbor:"2,keyasint"`
	AskedBy string    `cbor:"3,keyasint"`

	Answer     string    `cbor:"4,keyasint,omitempty"`
	AnsweredAt mail.Time `cbor:"5,keyasint,omitempty"`
	AnsweredBy string    `cbor:"6,keyasint,omitempty"`
}

// LastQuestion returns the latest question about the request, or nil if there is none.
func (x *Exception) LastQuestion() *Question {
	if len(x.Questions) == 0 {
		return nil
	}
	return &x.Questions[len(x.Questions)-1]
}

// AwaitsCustomer reports whether the request is undecided and has an unanswered question.
func (x *Exception) AwaitsCustomer() bool {
	q := x.LastQuestion()
	return x.State == Requested && q != nil && q.AnsweredAt == 0
}

func (e *editor) requireUndecided(a netip.Addr) (*Exception, error) {
	switch x := e.Exception(a); {
	case x == nil:
		return nil, mail.Failf(mail.NotFound, "account %s has not requested an exception for %s", e.Login, a)
	case x.State != Requested:
		return nil, mail.Failf(mail.Conflict, "the request for %s has already been decided (state %s)", a, x.State)
	default:
		return x, nil
	}
}

// AskQuestion is the command that answers a request with "more information needed" (guarantee A5). The request has
// no deadline until the customer answers. A new question replaces an unanswered one.
type AskQuestion struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint"`
	Text    string     `cbor:"3,keyasint"`
	By      string     `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c AskQuestion) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("reason", c.Text, MaxReasonBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		x, err := e.requireUndecided(c.Address)
		switch {
		case err != nil:
			return err
		case x.AwaitsCustomer():
			x.Questions = x.Questions[:len(x.Questions)-1]
		case len(x.Questions) >= maxQuestions:
			return mail.Failf(mail.Limit, "the request for %s has reached the limit of %d questions; grant or refuse it", c.Address, maxQuestions)
		}
		x.Questions, x.RemindAt = append(x.Questions, Question{Text: c.Text, AskedAt: now, AskedBy: c.By}), 0
		e.queueNotice(Notice{Kind: NoticeQuestion, Address: c.Address})
		return e.audit(c.By, "ask", map[string]any{"address": c.Address}, c.Text)
	})
}

// AnswerQuestion is the command that records the customer's answer and returns the request to the provider.
// Repeating the answer has no effect.
type AnswerQuestion struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Address netip.Addr `cbor:"2,keyasint"`
	Text    string     `cbor:"3,keyasint"`
	By      string     `cbor:"4,keyasint"`
}

// Apply implements Command.
func (c AnswerQuestion) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	if err := checkText("text", c.Text, MaxAnswerBytes); err != nil {
		return Result{}, err
	}
	return update(tx, now, c.Login, func(e *editor) error {
		x, err := e.requireUndecided(c.Address)
		if err != nil {
			return err
		}
		if q := x.LastQuestion(); q != nil && q.Answer == c.Text {
			return nil
		}
		if !x.AwaitsCustomer() {
			return mail.Failf(mail.Conflict, "the request for %s has no unanswered question; it is waiting for the provider's decision", c.Address)
		}
		return e.answerQuestion(x, c.Text, c.By)
	})
}

func (e *editor) answerQuestion(x *Exception, text, by string) error {
	q := x.LastQuestion()
	q.Answer, q.AnsweredAt, q.AnsweredBy = text, e.now, by
	x.RemindAt = addBusinessDays(e.now, 1)
	e.queueNotice(Notice{Kind: NoticeQuestionAnswered, Address: x.Address})
	return e.audit(by, "answer", map[string]any{"address": x.Address}, "")
}
