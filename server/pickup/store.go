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
	"time"

	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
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
	FollowsMX(ctx context.Context, sender mail.Login, res *recipient.Result) bool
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
	if r, ok := errors.AsType[*policy.Rejection](err); ok {
		return &rejection{mail.HideContent(r.Reply.String()), r.Permanent()}
	}
	return err
}

var errOverQuota = &rejection{"the recipient's account is over quota", false}

// submission holds the state of one pickup file while it is being queued.
type submission struct {
	*Collector
	cfg   *Config
	owner *host.OwnedFile
	name  string

	env       mail.Envelope
	targets   []spool.Target
	copies    []spool.Copy // parallel to targets until checkOutbound; only forwarded copies are nonzero
	forwards  []history.Forward
	outbound  []mail.Address // recipients at remote domains
	data      []byte
	rejected  []string // permanently rejected recipients
	rejectErr error    // reason for the last entry in rejected
	deferred  []string // recipients to retry later
	deferErr  error    // reason for the last entry in deferred

	full []spool.QueueName // queues without room, whose recipients are deferred
}

// store queues a message, unless it is already queued.
func (c *Collector) store(ctx context.Context, name string, owner *host.OwnedFile, env maildrop.Envelope, data []byte) error {
	if c.deps.Barrier != nil { // a lagging node may be missing recently added customers
		if err := c.deps.Barrier(ctx); err != nil {
			return err
		}
	}
	if stored, err := c.deps.Relay.IsPickedUp(c.deps.Node, name); stored || err != nil { // if stored, its split files are already final
		return cmp.Or(err, error(mail.Fail(mail.Exists, "the message is already queued")))
	}
	s := &submission{Collector: c, cfg: c.config.Load(), owner: owner, name: name}
	err := s.queue(ctx, env, data)
	if len(s.full) == 0 {
		return err
	}
	// A full account has deferred the whole message, but the other recipients need not wait for it.
	rest := &submission{Collector: c, cfg: s.cfg, owner: owner, name: name, full: s.full}
	return rest.queue(ctx, env, data)
}

// queue queues a message. Rejected and deferred recipients are saved in split files. These are written before the
// message is queued, so that a crash cannot lose them.
func (s *submission) queue(ctx context.Context, env maildrop.Envelope, data []byte) error {
	if err := s.routeRecipients(ctx, &env, data); err != nil {
		return err
	}
	body, eightBit := normalizeMessage(data, func(field []byte) bool {
		name, _, _ := bytes.Cut(field, []byte(":"))
		return relay.IsBccHeader(bytes.TrimRight(name, " \t")) || relay.IsEmptyRequiredHeader(field) || s.deps.IsForgedHeader(field)
	})
	received := receivedHeader(s.deps.Hostname, s.owner, time.Now())
	s.data = append([]byte(received.Header+s.missingHeaders(env.FullName, body)), body...)
	s.env.EightBit = eightBit
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: s.env, Targets: s.targets, Size: int64(len(s.data))}, Received: received}
	m.Authenticated = s.isFromAccount()
	charge, err := s.checkOutbound(ctx, &m)
	if err != nil {
		return toRejection(err)
	}
	if !s.maySendOutbound() && len(s.forwards) > 0 {
		m.Copies = s.copies
	}
	if err := s.writeSplitFiles(env, data); err != nil {
		return err
	}
	result, err := s.enqueue(ctx, s.name, m, charge, s.forwards, s.data)
	switch {
	case err != nil:
		return toRejection(err)
	case result.Deferral != nil:
		return &rejection{result.Deferral.String(), false}
	case result.ID == 0 && slices.ContainsFunc(result.Targets, func(t spool.TargetResult) bool { return t.Refusal == spool.OverQuota }):
		for i, t := range result.Targets {
			if t.Refusal == spool.OverQuota && result.AllDefer() {
				s.full = append(s.full, m.Enqueue.Targets[i].Queue)
			}
		}
		return errOverQuota
	case result.ID == 0:
		return rejectf("the recipients' accounts no longer exist")
	}
	s.removed = nil
	s.deps.Log.Info("local submission queued", "id", result.ID, "user", s.owner.User, "uid", s.owner.UID, "from", string(s.env.From), "to", env.To, "size", len(s.data),
		"file", s.name, "message_id", s.readHeaders(s.data).MessageID)
	s.reportSplit(ctx, env, data)
	return nil
}

// isFromAccount reports whether the envelope sender is an address of the configured account.
func (s *submission) isFromAccount() bool {
	if s.cfg.Account == "" || s.env.From.IsNull() {
		return false
	}
	res, err := s.deps.Resolver.Resolve(s.env.From)
	return err == nil && res.Exists() && string(res.Account.Login) == s.cfg.Account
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
func (c *Collector) enqueue(ctx context.Context, file string, a spool.EnqueueFiltered, charge *relay.Submission, forwards []history.Forward, body []byte) (spool.EnqueueResult, error) {
	m := intake.Message{
		Mail:       a,
		History:    history.Arrival{Helo: "localhost", Headers: c.readHeaders(body), Forwards: forwards},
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
	return history.NewHeaders(mimeparse.ReadIdentityAndFrom(bytes.NewReader(message), keepSubject))
}
