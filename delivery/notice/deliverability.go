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

// DeliverabilityDeps are the parts that a Listed stands on.
type DeliverabilityDeps struct {
	Hostname string
	Queue    Queue
	Operator func() Recipients
	Owners   func(mail.Login) Recipients // see QuotaDeps
	// CommitListings notes what lists say, and queues the letter if it is the first time.
	CommitListings func(ctx context.Context, c relay.RecordListings, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	// CommitSPFStatus is the same for a domain's record.
	CommitSPFStatus func(ctx context.Context, c relay.RecordSPFStatus, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now             func() mail.Time
}

// DeliverabilityNotifier writes to people whose addresses are on block lists.
type DeliverabilityNotifier struct{ deps DeliverabilityDeps }

// NewDeliverabilityNotifier makes one.
func NewDeliverabilityNotifier(d DeliverabilityDeps) *DeliverabilityNotifier {
	return &DeliverabilityNotifier{d}
}

// NotifySourceBlock tells the operator that an address of ours is blocked.
func (n *DeliverabilityNotifier) NotifySourceBlock(ctx context.Context, s ippool.Status) error {
	rcpts := n.deps.Operator()
	if len(rcpts.To) == 0 {
		return errors.New("smtpd.postmaster is not set or has no mailbox")
	}
	statusKey := "exit-out"
	if s.OwnShare+s.ForwardShare > 0 {
		statusKey = "exit-in"
	}
	body, err := n.compose(rcpts, "exit", s.Address.String(), strings.Join(s.Reasons, "; "), "exit-intro", "exit-why", statusKey, "exit-do")
	if err != nil {
		return err
	}
	_, err = n.deps.Queue.Enqueue(ctx, enqueueCommand(rcpts, body), bytes.NewReader(body))
	return err
}

// NotifyListings notes what lists say of a customer's server, and tells him. mail.NotFound: it is known.
func (n *DeliverabilityNotifier) NotifyListings(ctx context.Context, c relay.Client, lists []string) error {
	cmd := relay.RecordListings{Login: c.Login, Name: c.Server, Lists: lists}
	rcpts := n.deps.Owners(c.Login)
	if len(lists) == 0 || len(rcpts.To) == 0 {
		_, err := n.deps.CommitListings(ctx, cmd, spool.Enqueue{}, nil)
		return err
	}
	body, err := n.compose(rcpts, "listed", c.Server, strings.Join(lists, ", "), "listed-intro", "listed-why", "listed-do")
	if err != nil {
		return err
	}
	_, err = n.deps.CommitListings(ctx, cmd, enqueueCommand(rcpts, body), body)
	return err
}

// NotifySPFStatus notes whether a domain's record lets this server send, and tells the customer what is
// wrong; says is empty: nothing. mail.NotFound: it is known.
func (n *DeliverabilityNotifier) NotifySPFStatus(ctx context.Context, login mail.Login, domain mail.Domain, problem string) error {
	cmd := relay.RecordSPFStatus{Login: login, Domain: domain, Failing: problem != ""}
	rcpts := n.deps.Owners(login)
	if problem == "" || len(rcpts.To) == 0 {
		_, err := n.deps.CommitSPFStatus(ctx, cmd, spool.Enqueue{}, nil)
		return err
	}
	body, err := n.compose(rcpts, "unpublished", string(domain), problem, "unpublished-intro", "unpublished-why", "unpublished-do")
	if err != nil {
		return err
	}
	_, err = n.deps.CommitSPFStatus(ctx, cmd, enqueueCommand(rcpts, body), body)
	return err
}

// compose is a whole message in plain text, about an address. The second paragraph is indented.
func (n *DeliverabilityNotifier) compose(rcpts Recipients, kind, address, reason string, paragraphs ...string) ([]byte, error) {
	locale := rcpts.Locale
	if !locale.Valid() {
		locale = mailgen.English
	}
	now := n.deps.Now()
	text := &mailgen.Text{Catalog: catalogs[locale], Host: n.deps.Hostname, Placeholders: []string{"{address}", address, "{why}", mailgen.Printable(reason, true)}}
	subject, err := text.Sentence("subject-" + kind)
	if err != nil {
		return nil, err
	}
	for i, p := range paragraphs {
		indent := 0
		if i > 0 {
			text.BlankLine()
		}
		if i == 1 {
			indent = 4
		}
		if err := text.Add(indent, p); err != nil {
			return nil, err
		}
	}
	return buildMessage(text, locale, rcpts, subject, fmt.Sprintf("<%s.%s@%s>", kind, mail.ID(now), n.deps.Hostname), now), nil
}
