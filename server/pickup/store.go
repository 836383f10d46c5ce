package pickup

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// OutboundChecker is asked about mail to the world that belongs to an account; outbound.Checker is one. Its errors
// are *policy.Rejection, or else faults.
type OutboundChecker interface {
	CheckSender(ctx context.Context, env relay.Envelope, size int64) error
	CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error
	CheckMessage(ctx context.Context, env relay.Envelope, data policy.Message) (relay.OutboundResult, error)
}

// rejection is why a message, or one recipient, is not taken.
type rejection struct {
	reason    string
	permanent bool // it will not be otherwise in ten minutes
}

func (r *rejection) Error() string { return r.reason }

func rejectf(format string, args ...any) error { return &rejection{fmt.Sprintf(format, args...), true} }

// toRejection makes a refusal of the desk's; other errors stay.
func toRejection(err error) error {
	var r *policy.Rejection
	if errors.As(err, &r) {
		return &rejection{r.Reply.String(), r.Permanent()}
	}
	return err
}

// submission is a message on its way from a file into the spool.
type submission struct {
	*Collector
	cfg   *Config
	owner *host.OwnedFile
	name  string

	env       mail.Envelope
	targets   []spool.Target
	outbound  []mail.Address // recipients in the world
	data      []byte
	rejected  []string // recipients who do not get it,
	rejectErr error    // and why the last of them does not;
	deferred  []string // those who may get it later,
	deferErr  error    // and why
}

// store gives a message to the spool. For recipients who cannot have it, or not now, it stays behind in
// files; these are there before the spool has it, for the node may end at any time.
func (c *Collector) store(ctx context.Context, name string, owner *host.OwnedFile, env maildrop.Envelope, data []byte) error {
	s := &submission{Collector: c, cfg: c.config.Load(), owner: owner, name: name}
	if c.deps.Barrier != nil { // whoever is behind the others does not know all customers
		if err := c.deps.Barrier(ctx); err != nil {
			return err
		}
	}
	if stored, err := c.deps.Relay.IsPickedUp(c.deps.Node, name); stored || err != nil { // then its files are as they were to be
		return cmp.Or(err, error(mail.Fail(mail.Exists, "the message is already queued")))
	}
	if err := s.routeRecipients(ctx, &env); err != nil {
		return err
	}
	body, eightBit := normalizeMessage(data, func(field []byte) bool {
		name, _, _ := bytes.Cut(field, []byte(":"))
		return relay.IsBccHeader(bytes.TrimRight(name, " \t")) || relay.IsEmptyRequiredHeader(field) || c.deps.IsForgedHeader(field)
	})
	s.data = append([]byte(receivedHeader(c.deps.Hostname, strings.TrimSuffix(name, maildrop.Suffix), owner, time.Now())+s.missingHeaders(env.FullName, body)), body...)
	s.env.EightBit = eightBit
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: s.env, Targets: s.targets, Size: int64(len(s.data))}}
	charge, err := s.checkOutbound(ctx, &m)
	if err != nil {
		return toRejection(err)
	}
	if err := s.writeSplitFiles(env, data); err != nil {
		return err
	}
	result, err := c.enqueue(ctx, name, m, charge, s.data)
	switch {
	case err != nil:
		return toRejection(err)
	case result.Deferral != nil:
		return &rejection{result.Deferral.String(), false}
	case result.ID == 0 && slices.ContainsFunc(result.Targets, func(t spool.TargetResult) bool { return t.Refusal == spool.OverQuota }):
		return &rejection{"the recipient's account is over quota", false}
	case result.ID == 0:
		return rejectf("the recipients' accounts no longer exist")
	}
	c.removed = nil
	c.deps.Log.Info("local submission queued", "id", result.ID, "user", owner.User, "uid", owner.UID, "from", string(s.env.From), "to", env.To, "size", len(s.data), "file", name)
	s.reportSplit(ctx, env, data)
	return nil
}

// routeRecipients finds where each recipient's mail goes.
func (s *submission) routeRecipients(ctx context.Context, env *maildrop.Envelope) (err error) {
	if s.env.From, err = s.sender(env); err != nil {
		return err
	}
	for _, addr := range env.To {
		to, queue, err := s.queueOf(ctx, addr)
		if err == nil {
			err = s.checkRules(ctx, to, queue)
		}
		var rej *rejection
		switch {
		case errors.As(err, &rej) && rej.permanent:
			s.rejected, s.rejectErr = append(s.rejected, addr), err
			continue
		case rej != nil:
			s.deferred, s.deferErr = append(s.deferred, addr), err
			continue
		case err != nil:
			return err
		}
		r := mail.Recipient{Address: to}
		if env.NotifyNever {
			r.Notify = mail.NotifyNever
		}
		i := slices.IndexFunc(s.targets, func(t spool.Target) bool { return t.Queue == queue })
		if i < 0 {
			i = len(s.targets)
			s.targets = append(s.targets, spool.Target{Queue: queue})
		}
		if slices.ContainsFunc(s.targets[i].To, func(o mail.Recipient) bool { return o.Address == to }) {
			continue
		}
		s.targets[i].To = append(s.targets[i].To, r)
		s.env.UTF8 = s.env.UTF8 || to.NeedsUTF8()
		if queue.IsOutbound() {
			s.outbound = append(s.outbound, to)
		}
	}
	s.env.UTF8 = s.env.UTF8 || s.env.From.NeedsUTF8()
	if len(s.targets) == 0 {
		return cmp.Or(s.deferErr, s.rejectErr)
	}
	return nil
}

// checkRules asks the operators' rules. What leaves for the world is the account's.
func (s *submission) checkRules(ctx context.Context, to mail.Address, queue spool.QueueName) error {
	if s.deps.CheckRules == nil {
		return nil
	}
	m := rulebook.Mail{From: s.env.From, To: to, Queue: queue, Helo: "localhost"}
	if queue.IsOutbound() {
		m.FromAccount = mail.Login(s.cfg.Account)
	}
	return toRejection(s.deps.CheckRules(ctx, m))
}

// parseAddress reads an address; one without a domain is of this machine.
func (s *submission) parseAddress(addr string) (mail.Address, error) {
	if !strings.Contains(addr, "@") {
		addr += "@" + s.deps.Hostname
	}
	return mail.ParseAddress(addr)
}

// queueOf says where a recipient's mail waits. Mail for users of this machine, such as cron's for
// root, is the postmaster's.
func (s *submission) queueOf(ctx context.Context, addr string) (mail.Address, spool.QueueName, error) {
	to, err := s.parseAddress(addr)
	if err != nil {
		return "", "", rejectf("%v", err)
	}
	d, err := s.deps.Directory.Lookup(to)
	isLocal := false
	if err == nil && d.Kind != directory.Customer && d.Kind != directory.Mailbox && strings.EqualFold(string(to.Domain()), s.deps.Hostname) {
		postmaster := s.deps.Postmaster()
		if postmaster == "" {
			account, err := s.deps.PostmasterAccount(ctx)
			if err != nil {
				return "", "", err
			}
			return to, spool.MailboxQueue(account.Login), nil
		}
		isLocal, to = true, postmaster
		d, err = s.deps.Directory.Lookup(to)
	}
	switch {
	case err != nil:
		return "", "", err
	case d.Kind == directory.Customer || d.Kind == directory.Mailbox:
		if d.Account.Inactive != "" {
			return "", "", rejectf("%s: account %s is disabled: %s", to, d.Account.Login, d.Account.Inactive)
		}
		return to, spool.InboundQueue(d.Account.Login, d.InMailbox()), nil
	case d.Kind == directory.NoSuchMailbox:
		return "", "", rejectf("%s: no such mailbox", to)
	case strings.HasPrefix(string(to.Domain()), "["):
		return "", "", rejectf("%s: address literals are not allowed in outbound mail; use a domain name", to)
	case !isLocal && s.cfg.Account == "" && !s.cfg.canSendOutbound(s.owner.UID, s.owner.User):
		return "", "", rejectf("%s: user %s (%d) is not allowed to send outbound mail; see relay.pickup.world", to, s.owner.User, s.owner.UID)
	}
	return to, spool.OutboundQueue(to.Domain()), nil
}

// checkOutbound lets the desk look at what leaves for the world in the name of an account; nil: none does.
func (s *submission) checkOutbound(ctx context.Context, m *spool.EnqueueFiltered) (*relay.Submission, error) {
	if s.cfg.Account == "" || len(s.outbound) == 0 {
		return nil, nil
	}
	env := relay.Envelope{Client: relay.Client{Login: mail.Login(s.cfg.Account)}, From: s.env.From, Addr: netip.MustParseAddr("127.0.0.1"), Helo: s.deps.Hostname, Local: true}
	if err := s.deps.Outbound.CheckSender(ctx, env, int64(len(s.data))); err != nil {
		return nil, err
	}
	for _, to := range s.outbound {
		err := toRejection(s.deps.Outbound.CheckRecipient(ctx, env, to))
		var rej *rejection
		switch {
		case errors.As(err, &rej):
			s.dropRecipient(to, rej)
		case err != nil:
			return nil, err
		default:
			env.To = append(env.To, to)
		}
	}
	if m.Enqueue.Targets = s.targets; len(s.targets) == 0 {
		return nil, cmp.Or(s.deferErr, s.rejectErr) // while somebody may have it, it is not refused
	}
	if len(env.To) == 0 {
		return nil, nil
	}
	result, err := s.deps.Outbound.CheckMessage(ctx, env, policy.Message{Open: func() io.Reader { return bytes.NewReader(s.data) }, Size: int64(len(s.data)), OwnHeaders: 1})
	if err != nil {
		return nil, err
	}
	m.Copies = make([]spool.Copy, len(m.Enqueue.Targets))
	for i, t := range m.Enqueue.Targets {
		if t.Queue.IsOutbound() {
			m.Copies[i] = spool.Copy{PrependHeaders: result.PrependHeaders, Sender: &spool.Sender{Login: env.Client.Login}}
		}
	}
	return &result.Submission, nil
}

// enqueue stores the mail of a maildrop file at most once. sent is nil unless it counts against sending limits.
func (c *Collector) enqueue(ctx context.Context, file string, a spool.EnqueueFiltered, charge *relay.Submission, body []byte) (spool.EnqueueResult, error) {
	m := intake.Message{
		Mail:       a,
		History:    history.Arrival{Helo: "localhost"},
		Submission: charge,
		Pickup:     &relay.Pickup{Name: file, Removed: c.removed},
	}
	if charge != nil {
		m.History.Submitter = charge.Client.Login
	}
	return c.deps.Queue.StoreMessage(ctx, m, bytes.NewReader(body))
}
