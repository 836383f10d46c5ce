package notice

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// AccuserDeps are the parts that an Accuser stands on.
type AccuserDeps struct {
	Hostname string
	// People are the operator and the contact of an account.
	People func(operator mail.Address, login mail.Login) People
	// Accuse queues a letter and notes that people were told; mail.NotFound: they were before.
	Accuse func(ctx context.Context, c relay.Client, since mail.Time, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now    func() mail.Time
	Log    *slog.Logger
}

// Accuser writes to the operator and to a customer whose server seems to send spam.
type Accuser struct {
	d        AccuserDeps
	operator atomic.Value // mail.Address
}

// NewAccuser makes an Accuser.
func NewAccuser(d AccuserDeps) *Accuser {
	a := &Accuser{d: d}
	a.SetOperator("")
	return a
}

// SetOperator says where the operator reads mail; empty: nowhere.
func (a *Accuser) SetOperator(to string) { a.operator.Store(mail.Address(to)) }

// Tell writes one letter about a server's status as it is now.
func (a *Accuser) Tell(ctx context.Context, s *relay.Reputation) {
	who := a.d.People(a.operator.Load().(mail.Address), s.Client.Login)
	var letter spool.Enqueue
	var body []byte
	if len(who.To) > 0 {
		var err error
		if body, err = accusation(s, who, a.d.Hostname, a.d.Now()); err != nil {
			a.d.Log.Error("cannot compose spam notification; please report this bug", "server", s.Client.String(), "error", err)
			return
		}
		letter = spool.Enqueue{Envelope: mail.Envelope{From: mail.Null}, Targets: who.To, Size: int64(len(body))}
	}
	got, err := a.d.Accuse(ctx, s.Client, s.Since, letter, body)
	switch {
	case err != nil && mail.KindOf(err) == mail.NotFound: // another node was faster, or it is over
	case err != nil:
		a.d.Log.Warn("cannot queue spam notification; will retry", "server", s.Client.String(), "error", err)
	case len(who.To) == 0:
		a.d.Log.Warn("customer server suspected of sending spam, but the notification has no recipient; "+
			"check that smtpd.postmaster is deliverable and set a contact address for the account", "server", s.Client.String(), "status", s.Status.String())
	default:
		a.d.Log.Info("customer server suspected of sending spam; notification queued", "server", s.Client.String(), "status", s.Status.String(), "letter", got.ID, "recipients", recipients(who.To))
	}
}

// accusation is a whole message in plain text.
func accusation(s *relay.Reputation, who People, hostname string, now mail.Time) ([]byte, error) {
	locale := cmp.Or(who.Locale, mailgen.English)
	if !locale.Valid() {
		locale = mailgen.English
	}
	l := &mailgen.Text{Catalog: sentences[locale], Host: hostname, Arrived: mailgen.DisplayTime(s.Since), Account: mailgen.Printable(s.Client.String(), true)}
	subject, err := l.Sentence("subject-" + s.Status.String())
	if err != nil {
		return nil, err
	}
	if err := l.Add(0, "abuse-intro"); err != nil {
		return nil, err
	}
	for _, h := range slices.Backward(s.Evidence) {
		what, err := l.Sentence("offence-" + h.Kind.Label())
		if err != nil {
			return nil, err
		}
		l.BlankLine()
		l.Paragraph(4, fmt.Sprintf("%s (%d, %s)", what, h.Count, mailgen.DisplayTime(h.At)))
		if words := mailgen.Printable(h.Detail, true); words != "" {
			l.Paragraph(8, words)
		}
	}
	for _, paragraph := range []string{"abuse-" + s.Status.String(), "abuse-do", "abuse-once"} {
		l.BlankLine()
		if err := l.Add(0, paragraph); err != nil {
			return nil, err
		}
	}
	return buildMessage(l, locale, who, subject, fmt.Sprintf("<server.%d.%s@%s>", s.Since, mail.ID(now), hostname), now), nil
}
