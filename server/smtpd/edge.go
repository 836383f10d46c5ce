package smtpd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// Directory says whose mail an address is; directory.Reader does.
type Directory interface {
	Lookup(mail.Address) (directory.Destination, error)
}

var _ Directory = directory.Reader{}

// Usage says what an account holds; quota.Reader does.
type Usage interface {
	Usage(mail.Login) (quota.Usage, error)
}

var _ Usage = quota.Reader{}

// edge takes mail from anybody for the domains in the directory and for nothing
// else: it is their MX.
type edge struct {
	dir    Directory
	usage  Usage
	limits func() directory.Limits
	fresh  func(context.Context) error // see Deps
	filter Filter

	forwarding Forwarding

	postmaster func(context.Context) (*directory.Account, error) // see Deps
}

var _ rules = edge{}

func (e edge) connect(client netip.Addr) error { return passing(e.filter.CheckConnection(client)) }

func (e edge) mail(s *session, env *mail.Envelope) error {
	s.tx.visit = e.filter.Begin(s.visitor(env.From))
	return passing(s.tx.visit.CheckSender(s.srv.looks))
}

func (e edge) data(s *session) (sifted, error) {
	if !s.tx.visit.NeedsScan() && len(s.tx.onward) == 0 {
		return s.tx.sift(nil)
	}
	outcomes := make([]policy.Outcome, len(s.tx.to))
	err := s.look(func(ctx context.Context, m *message) error {
		return e.judge(ctx, s, policy.Message{Open: m.open, Size: m.size, OwnHeaders: 1}, outcomes)
	})
	if err != nil {
		return sifted{}, err
	}
	return s.tx.sift(outcomes)
}

// judge lets the filter decide for those recipients who are customers, and makes the message ready
// for where they have it sent on.
func (e edge) judge(ctx context.Context, s *session, text policy.Message, outcomes []policy.Outcome) error {
	var to []mail.Address
	for i := range s.tx.to {
		if s.tx.judged(i) {
			to = append(to, s.tx.to[i].Address)
		}
	}
	if len(to) > 0 && s.tx.visit.NeedsScan() {
		some, err := s.tx.visit.CheckMessage(ctx, to, text)
		if err != nil {
			return err
		}
		if len(some) != len(to) {
			return fmt.Errorf("the filter returned %d outcomes for %d recipients", len(some), len(to))
		}
		for i := range outcomes {
			if s.tx.judged(i) {
				outcomes[i], some = some[0], some[1:]
			}
		}
	}
	return e.sendOn(ctx, s, text, outcomes)
}

// rcpt decides from what this node knows. What it would refuse for good it decides once
// more when it is sure not to be behind the other nodes: there the domain may have been
// added, or the account have room, and a sender would return the mail.
func (e edge) rcpt(s *session, to mail.Address) (spool.QueueName, error) {
	queue, d, err := e.belongs(s, to)
	if err != nil || d.Account == nil {
		return queue, err
	}
	return queue, passing(s.tx.visit.CheckRecipient(s.srv.looks, to, d))
}

// belongs says whose mail it is, and whether he takes it.
func (e edge) belongs(s *session, to mail.Address) (spool.QueueName, directory.Destination, error) {
	var queue spool.QueueName
	var d directory.Destination
	err := e.surely(s, "<"+string(to)+">", func() (err error) {
		queue, d, err = e.decide(s, to)
		return err
	})
	return queue, d, err
}

// surely lets decide speak once more where it would refuse for good, when this node is sure not to
// be behind the others. address is that of the recipient, or the client's own.
func (e edge) surely(s *session, address string, decide func() error) error {
	err := decide()
	var r *refusal
	if e.fresh == nil || !errors.As(err, &r) || r.Code < 500 && r.reason != reasonRelay {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), s.set.EnqueueTimeout)
	defer cancel()
	if err := e.fresh(ctx); err != nil {
		return refuse(reasonUnavailable, 451, mail.Status{4, 3, 0}, address+": temporary lookup failure; try again later")
	}
	return decide()
}

// isForPostmaster also knows those of the provider's domains: RFC 5321 section 4.5.1 wants one wherever
// mail is taken. He reads the complaints, too, until somebody else has that address.
func (s *session) isForPostmaster(to mail.Address, d directory.Destination) bool {
	return s.isPostmaster(to) || d.Account == nil && to.IsOffice() &&
		(d.Kind == directory.NoSuchMailbox || strings.EqualFold(string(to.Domain()), s.set.Hostname))
}

// homeless reports whether no address is configured for the postmaster, or one that nobody has yet: that of a first
// configuration, before the account is made.
func (e edge) homeless(s *session) bool {
	if s.set.postmaster == "" {
		return true
	}
	d, err := e.dir.Lookup(s.set.postmaster)
	return err == nil && d.Account == nil && d.Kind == directory.NoSuchMailbox
}

// atHome is where the postmaster's mail is kept while there is no such address.
func (e edge) atHome(s *session) (directory.Destination, error) {
	ctx, cancel := context.WithTimeout(context.Background(), s.set.EnqueueTimeout)
	defer cancel()
	a, err := e.postmaster(ctx)
	if err != nil {
		s.srv.log.Error("cannot create the postmaster mailbox", "error", err)
		return directory.Destination{}, passing(err)
	}
	return directory.Destination{Kind: directory.Mailbox, Account: a}, nil
}

func (e edge) decide(s *session, to mail.Address) (spool.QueueName, directory.Destination, error) {
	d, err := e.dir.Lookup(to)
	if err != nil {
		s.srv.log.Error("recipient lookup failed", "to", string(to), "error", err)
		return "", d, err
	}
	if d.Account == nil || e.isReturnAddress(s, to) {
		if queue, err := e.leadsBack(s, to); queue != "" || err != nil {
			return queue, directory.Destination{}, passing(err)
		}
	}
	if d.Account == nil && e.postmaster != nil && (s.isForPostmaster(to, d) || strings.EqualFold(string(to), string(s.set.postmaster))) && e.homeless(s) {
		if d, err = e.atHome(s); err != nil {
			return "", d, err
		}
	}
	if d.DirectoryEmpty {
		return "", d, refuse(reasonRelay, 451, mail.Status{4, 3, 0}, fmt.Sprintf("<%s>: no customers are configured yet; try again later", to))
	}
	switch d.Kind {
	case directory.Customer, directory.Mailbox:
	case directory.NoSuchMailbox:
		return "", d, noMailbox(to)
	default:
		return "", d, refuse(reasonRelay, 554, mail.Status{5, 7, 1}, fmt.Sprintf("<%s>: relay access denied", to))
	}
	a := d.Account
	if a.Inactive != "" {
		return "", d, unavailable(to).because("account %s is disabled: %s", a.Login, a.Inactive)
	}
	on, err := e.forwards(s, to, d)
	if err != nil {
		return "", d, err
	}
	d.Configured = on != nil || strings.EqualFold(string(to), string(s.set.postmaster))
	if !d.Configured && !d.Accepts(to) {
		return "", d, noMailbox(to).because("the address is not on the list for mailbox domain %s", to.Domain())
	}
	queue := spool.InboundQueue(a.Login, d.InMailbox())
	if on != nil && !on.keeps() {
		d.Forwarded = true
		return queue, d, nil
	}
	u, err := e.usage.Usage(a.Login)
	if err != nil {
		s.srv.log.Error("cannot read account usage", "account", string(a.Login), "error", err)
		return "", d, err
	}
	// A client that says how large its message is hears of a full account now, where it may
	// still tell its user which recipient it is.
	if most := e.limits().QuotaOf(a); u.Bytes >= most || !quota.Fits(u, s.tx.size, most) {
		return "", d, s.srv.full(to, a.Login, s.tx.size, u.Bytes, most)
	}
	return queue, d, nil
}
