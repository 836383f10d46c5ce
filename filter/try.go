package filter

import (
	"context"
	"errors"
	"fmt"
	runtime "runtime/metrics"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// Try says what the filter would make of a message if it came now. It goes the way of real mail,
// and on where that would end. Engines and DNS are asked; customers' servers are not. Nothing is
// remembered.
func (f *Filter) Try(ctx context.Context, q policy.Inquiry, text policy.Text) (policy.Trial, error) {
	view, err := mimeparse.Summarize(text.Open(), mimeparse.Primary)
	if err != nil {
		return policy.Trial{}, fmt.Errorf("read the message: %w", err)
	}
	out, d, err := f.inquired(q, view.Header)
	if err != nil {
		return out, err
	}
	v := f.Visit(out.By)
	v.trial = &trial{}
	err = v.Sender(ctx)
	if err == nil {
		err = v.Recipient(ctx, out.To, d)
	}
	if out.Looked = v.Looks(); err == nil && out.Looked {
		var outcomes []policy.Outcome
		if outcomes, err = v.Message(ctx, []mail.Address{out.To}, text); err == nil {
			out.Outcome = outcomes[0]
		}
	}
	out.Steps = v.trial.steps
	return out, err
}

// inquired is how the message would come, and to whom.
func (f *Filter) inquired(q policy.Inquiry, h mimeparse.Header) (out policy.Trial, d directory.Destination, err error) {
	sent := f.origin(h)
	take := func(what string, is bool) bool {
		if is {
			out.Taken = append(out.Taken, what)
		}
		return is
	}
	out.To, out.By.Helo = q.To, q.Helo
	client := q.Client
	if take("client", !client.IsValid() && sent.client.IsValid()) {
		client = sent.client
	}
	// What another client calls itself says nothing of this one.
	if take("helo", q.Helo == "" && !q.Client.IsValid() && sent.helo != "") {
		out.By.Helo = sent.helo
	}
	if client.IsValid() {
		out.By.Client = addrPort(client)
	}
	if q.From != nil {
		out.By.From = *q.From
	} else if take("from", sent.from != nil) {
		out.By.From = *sent.from
	}
	if q.To != "" {
		d, err = f.customer(q.To)
		out.Login = loginOf(d)
		return out, d, err
	}
	for _, to := range sent.to {
		if q.Domain != "" && to.Domain() != q.Domain {
			continue
		}
		if d, err = f.customer(to); err == nil {
			take("to", true)
			out.To, out.Login = to, loginOf(d)
			return out, d, nil
		}
		if mail.KindOf(err) != mail.NotFound {
			return out, d, err
		}
	}
	if q.Domain != "" {
		out.To = mail.Address("postmaster@" + string(q.Domain)) // each domain has one
		if d, err = f.customer(out.To); mail.KindOf(err) == mail.NotFound {
			err = mail.Fail(mail.NotFound, fmt.Sprintf("%s is not a customer domain", q.Domain))
		}
		out.Login = loginOf(d)
		return out, d, err
	}
	return out, d, mail.Fail(mail.Invalid, "no customer recipient found in the message headers; specify the recipient")
}

// customer is whose an address is.
func (f *Filter) customer(to mail.Address) (directory.Destination, error) {
	d, err := f.deps.Directory.Lookup(to)
	if err == nil && d.Account == nil {
		err = mail.Fail(mail.NotFound, fmt.Sprintf("%s is not a customer address", to))
	}
	return d, err
}

func loginOf(d directory.Destination) mail.Login {
	if d.Account == nil {
		return ""
	}
	return d.Account.Login
}

// trial has what each stage says, and keeps them from leaving traces.
type trial struct {
	steps []policy.Step
	note  string // of the stage that is being asked

	memory int64 // that the stage has used elsewhere
}

// allocated is how many bytes this process has ever allocated.
func allocated() int64 {
	s := []runtime.Sample{{Name: "/gc/heap/allocs:bytes"}}
	runtime.Read(s)
	if s[0].Value.Kind() != runtime.KindUint64 {
		return 0
	}
	return int64(s[0].Value.Uint64())
}

// ask lets a stage before the message speak. Only a fault is an error.
func (t *trial) ask(name string, stage func() error) error {
	before, began := allocated(), time.Now()
	err := stage()
	s := policy.Step{Name: name, Took: time.Since(began), Memory: allocated() - before, Note: t.note}
	t.note = ""
	if errors.As(err, &s.Refusal) {
		err = nil
	}
	t.steps = append(t.steps, s)
	return err
}

// noting does the same with one that looks at the message. A trial has one recipient.
func (t *trial) noting(l *look, name string, stage func()) func() {
	return func() {
		t.memory = 0
		all, own, before, began := len(l.found), len(l.own[0]), allocated(), time.Now()
		defer func() {
			t.steps = append(t.steps, policy.Step{Name: name, Took: time.Since(began), Memory: allocated() - before + t.memory, Findings: slices.Concat(l.found[all:], l.own[0][own:])})
		}()
		stage()
	}
}
