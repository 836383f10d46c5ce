package notice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/ippool"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue stores a notice for delivery.
type Queue interface {
	Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error)
}

// ListedDeps are the parts that a Listed stands on.
type ListedDeps struct {
	Hostname string
	Queue    Queue
	Operator func() People
	Owners   func(mail.Login) People // see WarnerDeps
	// Note notes what lists say, and queues the letter if it is the first time.
	Note func(ctx context.Context, c relay.RecordListings, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	// Published is the same for a domain's record.
	Published func(ctx context.Context, c relay.RecordSPFStatus, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now       func() mail.Time
}

// Listed writes to people whose addresses are on block lists.
type Listed struct{ d ListedDeps }

// NewListed makes one.
func NewListed(d ListedDeps) *Listed { return &Listed{d} }

// Exit tells the operator that an address of ours is blocked.
func (w *Listed) Exit(ctx context.Context, s ippool.Status) error {
	who := w.d.Operator()
	if len(who.To) == 0 {
		return errors.New("smtpd.postmaster is not set or has no mailbox")
	}
	use := "exit-out"
	if s.Own+s.Forwards > 0 {
		use = "exit-in"
	}
	body, err := w.letter(who, "exit", s.Address.String(), strings.Join(s.Why, "; "), "exit-intro", "exit-why", use, "exit-do")
	if err != nil {
		return err
	}
	_, err = w.d.Queue.Enqueue(ctx, letterTo(who, body), bytes.NewReader(body))
	return err
}

// Customer notes what lists say of a customer's server, and tells him. mail.NotFound: it is known.
func (w *Listed) Customer(ctx context.Context, c relay.Client, lists []string) error {
	note := relay.RecordListings{Login: c.Login, Name: c.Server, Lists: lists}
	who := w.d.Owners(c.Login)
	if len(lists) == 0 || len(who.To) == 0 {
		_, err := w.d.Note(ctx, note, spool.Enqueue{}, nil)
		return err
	}
	body, err := w.letter(who, "listed", c.Server, strings.Join(lists, ", "), "listed-intro", "listed-why", "listed-do")
	if err != nil {
		return err
	}
	_, err = w.d.Note(ctx, note, letterTo(who, body), body)
	return err
}

// Unpublished notes whether a domain's record lets this server send, and tells the customer what is
// wrong; says is empty: nothing. mail.NotFound: it is known.
func (w *Listed) Unpublished(ctx context.Context, login mail.Login, domain mail.Domain, says string) error {
	note := relay.RecordSPFStatus{Login: login, Domain: domain, Failing: says != ""}
	who := w.d.Owners(login)
	if says == "" || len(who.To) == 0 {
		_, err := w.d.Published(ctx, note, spool.Enqueue{}, nil)
		return err
	}
	body, err := w.letter(who, "unpublished", string(domain), says, "unpublished-intro", "unpublished-why", "unpublished-do")
	if err != nil {
		return err
	}
	_, err = w.d.Published(ctx, note, letterTo(who, body), body)
	return err
}

// letter is a whole message in plain text, about an address. The second paragraph is indented.
func (w *Listed) letter(who People, about, address, why string, paragraphs ...string) ([]byte, error) {
	locale := who.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	now := w.d.Now()
	l := &mailgen.Text{Catalog: sentences[locale], Host: w.d.Hostname, Placeholders: []string{"{address}", address, "{why}", mailgen.Printable(why, true)}}
	subject, err := l.Sentence("subject-" + about)
	if err != nil {
		return nil, err
	}
	for i, p := range paragraphs {
		indent := 0
		if i > 0 {
			l.BlankLine()
		}
		if i == 1 {
			indent = 4
		}
		if err := l.Add(indent, p); err != nil {
			return nil, err
		}
	}
	return buildMessage(l, locale, who, subject, fmt.Sprintf("<%s.%s@%s>", about, mail.ID(now), w.d.Hostname), now), nil
}
