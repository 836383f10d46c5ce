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

// Desk is asked about mail to the world that belongs to an account; outbound.Checker is one. Its errors
// are *policy.Rejection, or else faults.
type Desk interface {
	CheckSender(ctx context.Context, l relay.Envelope, size int64) error
	CheckRecipient(ctx context.Context, l relay.Envelope, to mail.Address) error
	CheckMessage(ctx context.Context, l relay.Envelope, text policy.Message) (relay.OutboundResult, error)
}

// refusal is why a message, or one recipient, is not taken.
type refusal struct {
	why   string
	final bool // it will not be otherwise in ten minutes
}

func (r *refusal) Error() string { return r.why }

func never(format string, args ...any) error { return &refusal{fmt.Sprintf(format, args...), true} }

// refused makes a refusal of the desk's; other errors stay.
func refused(err error) error {
	var r *policy.Rejection
	if errors.As(err, &r) {
		return &refusal{r.Reply.String(), r.Permanent()}
	}
	return err
}

// parcel is a message on its way from a file into the spool.
type parcel struct {
	*Collector
	set  *Config
	by   *host.OwnedFile
	name string

	env     mail.Envelope
	targets []spool.Target
	out     []mail.Address // recipients in the world
	text    []byte
	rest    []string // recipients who do not get it,
	never   error    // and why the last of them does not;
	late    []string // those who may get it later,
	notNow  error    // and why
}

// store gives a message to the spool. For recipients who cannot have it, or not now, it stays behind in
// files; these are there before the spool has it, for the node may end at any time.
func (k *Collector) store(ctx context.Context, name string, by *host.OwnedFile, l maildrop.Letter, text []byte) error {
	p := &parcel{Collector: k, set: k.set.Load(), by: by, name: name}
	if k.deps.Fresh != nil { // whoever is behind the others does not know all customers
		if err := k.deps.Fresh(ctx); err != nil {
			return err
		}
	}
	if stored, err := k.deps.Relay.IsPickedUp(k.deps.Node, name); stored || err != nil { // then its files are as they were to be
		return cmp.Or(err, error(mail.Fail(mail.Exists, "the message is already queued")))
	}
	if err := p.address(ctx, &l); err != nil {
		return err
	}
	body, eight := clean(text, func(field []byte) bool {
		name, _, _ := bytes.Cut(field, []byte(":"))
		return relay.IsBccHeader(bytes.TrimRight(name, " \t")) || relay.IsEmptyRequiredHeader(field) || k.deps.Forged(field)
	})
	p.text = append([]byte(received(k.deps.Hostname, strings.TrimSuffix(name, maildrop.Suffix), by, time.Now())+p.missing(l.Name, body)), body...)
	p.env.EightBit = eight
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: p.env, Targets: p.targets, Size: int64(len(p.text))}}
	sent, err := p.onBehalf(ctx, &m)
	if err != nil {
		return refused(err)
	}
	if err := p.leaveRest(l, text); err != nil {
		return err
	}
	got, err := k.enqueue(ctx, name, m, sent, p.text)
	switch {
	case err != nil:
		return refused(err)
	case got.Deferral != nil:
		return &refusal{got.Deferral.String(), false}
	case got.ID == 0 && slices.ContainsFunc(got.Targets, func(t spool.TargetResult) bool { return t.Refusal == spool.OverQuota }):
		return &refusal{"the recipient's account is over quota", false}
	case got.ID == 0:
		return never("the recipients' accounts no longer exist")
	}
	k.gone = nil
	k.deps.Log.Info("local submission queued", "id", got.ID, "user", by.User, "uid", by.UID, "from", string(p.env.From), "to", l.To, "size", len(p.text), "file", name)
	p.tellRest(ctx, l, text)
	return nil
}

// address finds where each recipient's mail goes.
func (p *parcel) address(ctx context.Context, l *maildrop.Letter) (err error) {
	if p.env.From, err = p.sender(l); err != nil {
		return err
	}
	for _, text := range l.To {
		to, queue, err := p.queueOf(ctx, text)
		if err == nil {
			err = p.byRulebook(ctx, to, queue)
		}
		var no *refusal
		switch {
		case errors.As(err, &no) && no.final:
			p.rest, p.never = append(p.rest, text), err
			continue
		case no != nil:
			p.late, p.notNow = append(p.late, text), err
			continue
		case err != nil:
			return err
		}
		r := mail.Recipient{Address: to}
		if l.Quiet {
			r.Notify = mail.NotifyNever
		}
		at := slices.IndexFunc(p.targets, func(t spool.Target) bool { return t.Queue == queue })
		if at < 0 {
			at = len(p.targets)
			p.targets = append(p.targets, spool.Target{Queue: queue})
		}
		if slices.ContainsFunc(p.targets[at].To, func(o mail.Recipient) bool { return o.Address == to }) {
			continue
		}
		p.targets[at].To = append(p.targets[at].To, r)
		p.env.UTF8 = p.env.UTF8 || to.NeedsUTF8()
		if queue.IsOutbound() {
			p.out = append(p.out, to)
		}
	}
	p.env.UTF8 = p.env.UTF8 || p.env.From.NeedsUTF8()
	if len(p.targets) == 0 {
		return cmp.Or(p.notNow, p.never)
	}
	return nil
}

// byRulebook asks the operators' rules. What leaves for the world is the account's.
func (p *parcel) byRulebook(ctx context.Context, to mail.Address, queue spool.QueueName) error {
	if p.deps.Rulebook == nil {
		return nil
	}
	l := rulebook.Mail{From: p.env.From, To: to, Queue: queue, Helo: "localhost"}
	if queue.IsOutbound() {
		l.FromAccount = mail.Login(p.set.Account)
	}
	return refused(p.deps.Rulebook(ctx, l))
}

// parse reads an address; one without a domain is of this machine.
func (p *parcel) parse(text string) (mail.Address, error) {
	if !strings.Contains(text, "@") {
		text += "@" + p.deps.Hostname
	}
	return mail.ParseAddress(text)
}

// queueOf says where a recipient's mail waits. Mail for users of this machine, such as cron's for
// root, is the postmaster's.
func (p *parcel) queueOf(ctx context.Context, text string) (mail.Address, spool.QueueName, error) {
	to, err := p.parse(text)
	if err != nil {
		return "", "", never("%v", err)
	}
	d, err := p.deps.Directory.Lookup(to)
	own := false
	if err == nil && d.Kind != directory.Customer && d.Kind != directory.Mailbox && strings.EqualFold(string(to.Domain()), p.deps.Hostname) {
		master := p.deps.Postmaster()
		if master == "" {
			home, err := p.deps.Home(ctx)
			if err != nil {
				return "", "", err
			}
			return to, spool.MailboxQueue(home.Login), nil
		}
		own, to = true, master
		d, err = p.deps.Directory.Lookup(to)
	}
	switch {
	case err != nil:
		return "", "", err
	case d.Kind == directory.Customer || d.Kind == directory.Mailbox:
		if d.Account.Inactive != "" {
			return "", "", never("%s: account %s is disabled: %s", to, d.Account.Login, d.Account.Inactive)
		}
		return to, spool.InboundQueue(d.Account.Login, d.InMailbox()), nil
	case d.Kind == directory.NoSuchMailbox:
		return "", "", never("%s: no such mailbox", to)
	case strings.HasPrefix(string(to.Domain()), "["):
		return "", "", never("%s: address literals are not allowed in outbound mail; use a domain name", to)
	case !own && p.set.Account == "" && !p.set.sends(p.by.UID, p.by.User):
		return "", "", never("%s: user %s (%d) is not allowed to send outbound mail; see relay.pickup.world", to, p.by.User, p.by.UID)
	}
	return to, spool.OutboundQueue(to.Domain()), nil
}

// onBehalf lets the desk look at what leaves for the world in the name of an account; nil: none does.
func (p *parcel) onBehalf(ctx context.Context, m *spool.EnqueueFiltered) (*relay.Submission, error) {
	if p.set.Account == "" || len(p.out) == 0 {
		return nil, nil
	}
	l := relay.Envelope{Client: relay.Client{Login: mail.Login(p.set.Account)}, From: p.env.From, Addr: netip.MustParseAddr("127.0.0.1"), Helo: p.deps.Hostname, Local: true}
	if err := p.deps.Desk.CheckSender(ctx, l, int64(len(p.text))); err != nil {
		return nil, err
	}
	for _, to := range p.out {
		err := refused(p.deps.Desk.CheckRecipient(ctx, l, to))
		var no *refusal
		switch {
		case errors.As(err, &no):
			p.without(to, no)
		case err != nil:
			return nil, err
		default:
			l.To = append(l.To, to)
		}
	}
	if m.Enqueue.Targets = p.targets; len(p.targets) == 0 {
		return nil, cmp.Or(p.notNow, p.never) // while somebody may have it, it is not refused
	}
	if len(l.To) == 0 {
		return nil, nil
	}
	leaving, err := p.deps.Desk.CheckMessage(ctx, l, policy.Message{Open: func() io.Reader { return bytes.NewReader(p.text) }, Size: int64(len(p.text)), OwnHeaders: 1})
	if err != nil {
		return nil, err
	}
	m.Copies = make([]spool.Copy, len(m.Enqueue.Targets))
	for i, t := range m.Enqueue.Targets {
		if t.Queue.IsOutbound() {
			m.Copies[i] = spool.Copy{PrependHeaders: leaving.PrependHeaders, Sender: &spool.Sender{Login: l.Client.Login}}
		}
	}
	return &leaving.Submission, nil
}

// enqueue stores the mail of a maildrop file at most once. sent is nil unless it counts against sending limits.
func (k *Collector) enqueue(ctx context.Context, file string, a spool.EnqueueFiltered, sent *relay.Submission, body []byte) (spool.EnqueueResult, error) {
	m := intake.Message{
		Mail:       a,
		History:    history.Arrival{Helo: "localhost"},
		Submission: sent,
		Pickup:     &relay.Pickup{Name: file, Removed: k.gone},
	}
	if sent != nil {
		m.History.Submitter = sent.Client.Login
	}
	return k.deps.Queue.StoreMessage(ctx, m, bytes.NewReader(body))
}
