package notice

import (
	"bytes"
	"context"
	"errors"
	"io"
	"strings"

	"bsmtpd/account/relay"
	"bsmtpd/delivery/ippool"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue stores a notice for delivery.
type Queue interface {
	Enqueue(ctx context.Context, m spool.Enqueue, body io.Reader) (spool.EnqueueResult, error)
}

// DeliverabilityNotifier sends notices about blocked source IPs, blocklisted customer servers and failing SPF
// records.
type DeliverabilityNotifier struct {
	Base
	Queue    Queue
	Provider func() Recipients           // returns the operator
	Owners   func(mail.Login) Recipients // see Router.Owners
	// CommitListings records a server's DNSBL listings, and queues the notice if the server is newly listed.
	CommitListings CommitFunc[relay.RecordListings]
	// CommitSPFStatus does the same for the status of a domain's SPF record.
	CommitSPFStatus CommitFunc[relay.RecordSPFStatus]
}

// NotifySourceBlock notifies the operator that a source IP is listed or blocked.
func (n *DeliverabilityNotifier) NotifySourceBlock(ctx context.Context, s ippool.Status) error {
	rcpts := n.Provider()
	if len(rcpts.To) == 0 {
		return errors.New("smtpd.postmaster is not set or has no mailbox")
	}
	statusKey := "source-ip-suspended"
	if s.OwnShare+s.ForwardShare > 0 {
		statusKey = "source-ip-in-use"
	}
	notice, body, err := n.compose(rcpts, "exit", s.Address.String(), strings.Join(s.Reasons, "; "), "source-ip", statusKey).encode()
	if err == nil {
		_, err = n.Queue.Enqueue(ctx, notice, bytes.NewReader(body))
	}
	return err
}

// NotifyListings records the DNSBL listings of a customer's server, and notifies the customer if it is newly
// listed. It returns mail.NotFound if they are already recorded.
func (n *DeliverabilityNotifier) NotifyListings(ctx context.Context, c relay.Client, lists []string) error {
	var rcpts Recipients
	if len(lists) > 0 {
		rcpts = n.Owners(c.Login)
	}
	d := n.compose(rcpts, "listed", c.Server, strings.Join(lists, ", "), "listed")
	return n.CommitListings.do(ctx, n.Log, relay.RecordListings{Login: c.Login, Name: c.Server, Lists: lists}, d)
}

// NotifySPFStatus records whether a domain's SPF record authorizes this server, and notifies the customer if it
// does not. problem is "" if the record is correct. It returns mail.NotFound if the status is already recorded.
func (n *DeliverabilityNotifier) NotifySPFStatus(ctx context.Context, login mail.Login, domain mail.Domain, problem string) error {
	var rcpts Recipients
	if problem != "" {
		rcpts = n.Owners(login)
	}
	d := n.compose(rcpts, "unpublished", string(domain), problem, "unpublished")
	return n.CommitSPFStatus.do(ctx, n.Log, relay.RecordSPFStatus{Login: login, Domain: domain, Failing: problem != ""}, d)
}

// compose returns a notice about an address or domain. The catalog keys of its paragraphs start with topic, except for
// those in status.
func (n *DeliverabilityNotifier) compose(rcpts Recipients, kind, address, reason, topic string, status ...string) *draft {
	d := n.newDraft(rcpts)
	d.Set("address", address)
	d.Set("why", reason)
	d.Section(topic + "-intro")
	d.Quote(d.Sentence(topic + "-why"))
	d.Sections(status...)
	d.Section(topic + "-do")
	return d.finish(kind, "%s", kind)
}
