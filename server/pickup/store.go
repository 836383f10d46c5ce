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
	"bsmtpd/mail/mimeparse"
	"bsmtpd/server/intake"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// OutboundChecker checks outbound mail that is sent on behalf of an account. outbound.Checker implements it. A
// refusal is a *policy.Rejection; any other error is an internal failure.
type OutboundChecker interface {
	CheckSender(ctx context.Context, env relay.Envelope, size int64) error
	CheckRecipient(ctx context.Context, env relay.Envelope, to mail.Address) error
	CheckMessage(ctx context.Context, env relay.Envelope, data policy.Message) (relay.OutboundResult, error)
}

// rejection is the reason why a message or a recipient was not accepted.
type rejection struct {
	reason    string
	permanent bool // a retry would not help
}

func (r *rejection) Error() string { return r.reason }

func rejectf(format string, args ...any) error { return &rejection{fmt.Sprintf(format, args...), true} }

// toRejection converts a *policy.Rejection to a *rejection, and returns other errors unchanged.
func toRejection(err error) error {
	var r *policy.Rejection
	if errors.As(err, &r) {
		return &rejection{r.Reply.String(), r.Permanent()}
	}
	return err
}

// submission holds the state of one pickup file while it is being queued.
type submission struct {
	*Collector
	cfg   *Config
	owner *host.OwnedFile
	name  string

	env       mail.Envelope
	targets   []spool.Target
	outbound  []mail.Address // recipients at remote domains
	data      []byte
	rejected  []string // permanently rejected recipients
	rejectErr error    // reason for the last entry in rejected
	deferred  []string // recipients to retry later
	deferErr  error    // reason for the last entry in deferred
}

// store queues a message. Rejected and deferred recipients are saved in split files. These are written before the
// message is queued, so that a crash cannot lose them.
func (c *Collector) store(ctx context.Context, name string, owner *host.OwnedFile, env maildrop.Envelope, data []byte) error {
	s := &submission{Collector: c, cfg: c.config.Load(), owner: owner, name: name}
	if c.deps.Barrier != nil { // a lagging node may be missing recently added customers
		if err := c.deps.Barrier(ctx); err != nil {
			return err
		}
	}
	if stored, err := c.deps.Relay.IsPickedUp(c.deps.Node, name); stored || err != nil { // if stored, its split files are already final
		return cmp.Or(err, error(mail.Fail(mail.Exists, "the message is already queued")))
	}
	if err := s.routeRecipients(ctx, &env); err != nil {
		return err
	}
	body, eightBit := normalizeMessage(data, func(field []byte) bool {
		name, _, _ := bytes.Cut(field, []byte(":"))
		return relay.IsBccHeader(bytes.TrimRight(name, " \t")) || relay.IsEmptyRequiredHeader(field) || c.deps.IsForgedHeader(field)
	})
	received := receivedHeader(c.deps.Hostname, owner, time.Now())
	s.data = append([]byte(received.Header+s.missingHeaders(env.FullName, body)), body...)
	s.env.EightBit = eightBit
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: s.env, Targets: s.targets, Size: int64(len(s.data))}, Received: received}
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
	c.deps.Log.Info("local submission queued", "id", result.ID, "user", owner.User, "uid", owner.UID, "from", string(s.env.From), "to", env.To, "size", len(s.data), "file", name,
		"message_id", c.readHeaders(s.data).MessageID)
	s.reportSplit(ctx, env, data)
	return nil
}

// routeRecipients sets the envelope sender and assigns each recipient to a queue, or to the rejected or deferred
// list.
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

// checkRules applies operator rules to a recipient. Outbound mail is attributed to the configured account.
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

// parseAddress parses an address, appending the server's hostname if it has no domain.
func (s *submission) parseAddress(addr string) (mail.Address, error) {
	if !strings.Contains(addr, "@") {
		addr += "@" + s.deps.Hostname
	}
	return mail.ParseAddress(addr)
}

// queueOf returns a recipient's final address and queue. Mail for local users, such as cron mail for root, goes to
// the postmaster.
func (s *submission) queueOf(ctx context.Context, addr string) (mail.Address, spool.QueueName, error) {
	to, err := s.parseAddress(addr)
	if err != nil {
		return "", "", rejectf("%v", err)
	}
	d, err := s.deps.Directory.Lookup(to)
	isLocal := false
	isHosted := d.Account != nil && d.DomainName(to) == to.Domain() // a parent's subdomains do not capture mail for local users
	if err == nil && !isHosted && strings.EqualFold(string(to.Domain()), s.deps.Hostname) {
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
	case d.Move == directory.MoveClosed && d.Kind != directory.Unknown:
		return "", "", d.Move.Err("")
	case d.Kind == directory.Customer || d.Kind == directory.Mailbox:
		if d.Account.Inactive != "" {
			return "", "", rejectf("%s: account %s is disabled: %s", to, d.Account.Login, d.Account.Inactive)
		}
		return to, spool.InboundQueue(d.Holder().Login, d.InMailbox()), nil
	case d.Kind == directory.NoSuchMailbox:
		return "", "", rejectf("%s: no such mailbox", to)
	case strings.HasPrefix(string(to.Domain()), "["):
		return "", "", rejectf("%s: address literals are not allowed in outbound mail; use a domain name", to)
	case !isLocal && s.cfg.Account == "" && !s.cfg.canSendOutbound(s.owner.UID, s.owner.User):
		return "", "", rejectf("%s: user %s (%d) is not allowed to send outbound mail; see relay.pickup.world", to, s.owner.User, s.owner.UID)
	}
	return to, spool.OutboundQueue(to.Domain()), nil
}

// checkOutbound runs the outbound checks of the configured account, and returns the charge against its sending
// limits. The charge is nil if there is no such account or no outbound recipient.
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
		return nil, cmp.Or(s.deferErr, s.rejectErr) // defer the file if any recipient may succeed later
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

// enqueue stores the message of a pickup file at most once. charge is nil unless the message counts against sending
// limits.
func (c *Collector) enqueue(ctx context.Context, file string, a spool.EnqueueFiltered, charge *relay.Submission, body []byte) (spool.EnqueueResult, error) {
	m := intake.Message{
		Mail:       a,
		History:    history.Arrival{Helo: "localhost", Headers: c.readHeaders(body)},
		Submission: charge,
		Pickup:     &relay.Pickup{Name: file, Removed: c.removed},
	}
	if charge != nil {
		m.History.Submitter = charge.Client.Login
	}
	return c.deps.Queue.StoreMessage(ctx, m, bytes.NewReader(body))
}

// readHeaders returns the header fields of a message that the history keeps.
func (c *Collector) readHeaders(message []byte) history.Headers {
	keepSubject := c.deps.KeepSubjects != nil && c.deps.KeepSubjects()
	return history.NewHeaders(mimeparse.ReadIdentity(bytes.NewReader(message), keepSubject))
}
