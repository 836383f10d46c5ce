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

// DeliverabilityDeps are the dependencies of a DeliverabilityNotifier.
type DeliverabilityDeps struct {
	Hostname string
	Queue    Queue
	Operator func() Recipients
	Owners   func(mail.Login) Recipients // see Router.Owners
	// CommitListings records a server's DNSBL listings, and queues the notice if the server is newly listed.
	CommitListings func(ctx context.Context, c relay.RecordListings, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	// CommitSPFStatus does the same for the status of a domain's SPF record.
	CommitSPFStatus func(ctx context.Context, c relay.RecordSPFStatus, notice spool.Enqueue, body []byte) (spool.EnqueueResult, error)
	Now             func() mail.Time
}

// DeliverabilityNotifier sends notices about blocked source IPs, blocklisted customer servers and failing SPF
// records.
type DeliverabilityNotifier struct{ deps DeliverabilityDeps }

// NewDeliverabilityNotifier returns a DeliverabilityNotifier.
func NewDeliverabilityNotifier(d DeliverabilityDeps) *DeliverabilityNotifier {
	return &DeliverabilityNotifier{d}
}

// NotifySourceBlock notifies the operator that a source IP is listed or blocked.
func (n *DeliverabilityNotifier) NotifySourceBlock(ctx context.Context, s ippool.Status) error {
	rcpts := n.deps.Operator()
	if len(rcpts.To) == 0 {
		return errors.New("smtpd.postmaster is not set or has no mailbox")
	}
	statusKey := "source-ip-suspended"
	if s.OwnShare+s.ForwardShare > 0 {
		statusKey = "source-ip-in-use"
	}
	body, err := n.compose(rcpts, "exit", s.Address.String(), strings.Join(s.Reasons, "; "), "source-ip-intro", "source-ip-why", statusKey, "source-ip-do")
	if err != nil {
		return err
	}
	_, err = n.deps.Queue.Enqueue(ctx, enqueueCommand(rcpts, body), bytes.NewReader(body))
	return err
}

// NotifyListings records the DNSBL listings of a customer's server, and notifies the customer if it is newly
// listed. It returns mail.NotFound if they are already recorded.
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

// NotifySPFStatus records whether a domain's SPF record authorizes this server, and notifies the customer if it
// does not. problem is "" if the record is correct. It returns mail.NotFound if the status is already recorded.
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

// compose returns a complete plain-text message about an address or domain. paragraphs holds catalog keys; the
// second paragraph is indented.
func (n *DeliverabilityNotifier) compose(rcpts Recipients, kind, address, reason string, paragraphs ...string) ([]byte, error) {
	locale := rcpts.locale()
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
