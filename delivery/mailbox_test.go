package delivery

import (
	"context"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

func (f *fixture) Enqueue(_ context.Context, c spool.EnqueueFiltered, _ []history.Forward,
	body io.Reader) (r spool.EnqueueResult, err error) {
	data, err := io.ReadAll(body)
	if err == nil {
		err = f.apply(c.Enqueue, func(tx *spool.Txn) (err error) { r, err = tx.EnqueueFiltered(c, data); return })
	}
	return r, err
}

// flakyMailboxes fails the first Enqueue and reports a full mailbox for the second.
type flakyMailboxes struct {
	*fixture
	calls atomic.Int64
}

func (s *flakyMailboxes) Enqueue(ctx context.Context, c spool.EnqueueFiltered, _ []history.Forward,
	body io.Reader) (spool.EnqueueResult, error) {
	switch s.calls.Add(1) {
	case 1:
		return spool.EnqueueResult{}, mail.Fail(mail.Unavailable, "no leader")
	case 2:
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota}}}, nil
	}
	return s.fixture.Enqueue(ctx, c, nil, body)
}

// The domain's MX record now points to this server, so following it would bounce the mail.
func TestQueuedMailForNewMailboxDomainIsStoredLocally(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.scheduler.Mailboxes = &flakyMailboxes{fixture: f}
		f.dns.mx = map[string][]*net.MX{"world.example": {{Host: "bsmtp.example.net.", Pref: 5}}}
		f.addCustomer(&fakeMX{extensions: allExtensions})
		f.dir.mu.Lock()
		f.dir.domains["world.example"] = directory.Domain{Name: "world.example", Login: "jansen", Kind: directory.KindMailbox, Created: f.now()}
		f.dir.mu.Unlock()
		f.sendOutbound("world.example", "")
		f.wantQueued("out/world.example", 1)

		f.advance(time.Hour)
		f.wantQueued("out/world.example", 0)
		stored := f.wantQueued(spool.MailboxQueue("jansen"), 1)[0]
		data, err := spool.Reader{R: f.db}.ReadSmall(&stored)
		if err != nil || string(data) != "x\r\n" || stored.From != "sender@example.net" || stored.To[0].Address != mail.Address("info@world.example") {
			t.Errorf("the mailbox has %+v with %q: %v", stored, data, err)
		}
		if len(f.pendingDSNs()) > 0 || len(f.net.dialled()) > 0 {
			t.Errorf("pending DSNs %+v, dialed %v", f.pendingDSNs(), f.net.dialled())
		}
	})
}

// rerouting forwards team@world.example to its members, and records AllOrNone of each stored message.
type rerouting struct {
	*fixture
	members   []mail.Address
	noSender  bool
	allOrNone []bool
}

func (r *rerouting) Resolve(to mail.Address) (recipient.Result, error) {
	d, err := r.dir.Lookup(to)
	res := recipient.Result{Address: to, Destination: d}
	if to == "team@world.example" {
		res.Expansion = &relay.Expansion{}
		for _, member := range r.members {
			d, _ := r.dir.Lookup(member)
			res.Expansion.Targets = append(res.Expansion.Targets, relay.Target{To: member, Destination: d, Via: []mail.Address{to}})
		}
	}
	return res, err
}

func (r *rerouting) RerouteTargets(res *recipient.Result, _ *spool.Message, _ *spool.Recipient,
	_ policy.Message) ([]spool.Target, []spool.Copy, error) {
	if r.noSender {
		*res = res.WithinAccount()
	}
	return res.Targets(), nil, nil
}

func (r *rerouting) Enqueue(_ context.Context, c spool.EnqueueFiltered, _ []history.Forward, _ io.Reader) (spool.EnqueueResult, error) {
	r.allOrNone = append(r.allOrNone, c.AllOrNone)
	return spool.EnqueueResult{ID: 1}, nil
}

func TestReroutedMailBouncesOnlyForAGroupMember(t *testing.T) {
	const team, anna, sender = "team@world.example", "anna@world.example", "sender@example.net"
	for name, c := range map[string]struct {
		from, member mail.Address
		to           []string
		noSender     bool
		allOrNone    bool
	}{
		"group":                 {from: sender, member: anna, to: []string{team}},
		"null sender":           {member: anna, to: []string{team}, allOrNone: true},
		"kept copy":             {from: sender, member: team, to: []string{team}, allOrNone: true},
		"no copy for the owner": {from: sender, member: anna, to: []string{anna, team}, noSender: true},
	} {
		withFixture(t, func(t *testing.T, f *fixture) {
			r := &rerouting{fixture: f, members: []mail.Address{c.member, "x@home.example"}, noSender: c.noSender}
			f.scheduler.Mailboxes = r
			f.scheduler.Forwards = r
			f.addCustomer(&fakeMX{extensions: allExtensions})
			f.dir.mu.Lock()
			f.dir.domains["world.example"] = directory.Domain{Name: "world.example", Login: "jansen", Kind: directory.KindMailbox, Created: f.now()}
			f.dir.mu.Unlock()
			f.enqueue(outboundQueue, mail.Envelope{From: c.from}, "x\r\n", c.to...)
			f.advance(time.Second)
			f.wantQueued(outboundQueue, 0)
			if len(r.allOrNone) != 1 || r.allOrNone[0] != c.allOrNone {
				t.Errorf("%s: the stored messages have AllOrNone %v", name, r.allOrNone)
			}
		})
	}
}

// smallMailboxes refuses messages above 100 bytes. It reports no free space, like a mailbox that has to evict spam.
type smallMailboxes struct{ *fixture }

func (s smallMailboxes) Enqueue(ctx context.Context, c spool.EnqueueFiltered, _ []history.Forward,
	body io.Reader) (spool.EnqueueResult, error) {
	if c.Enqueue.Size > 100 {
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota, Usage: 1000, Quota: 1000}}}, nil
	}
	return s.fixture.Enqueue(ctx, c, nil, body)
}

func TestARefusedMessageDoesNotHoldUpSmallerOnes(t *testing.T) {
	withFixture(t, func(t *testing.T, f *fixture) {
		f.scheduler.Mailboxes = smallMailboxes{f}
		f.scheduler.Protocol = func() (int, error) { return spool.FollowMXVersion - 1, nil }
		office := f.moveMX()
		f.scheduler.Pause(true)
		f.sendToMoved(strings.Repeat("large\r\n", 100), "anna@jansen.example")
		f.sendToMoved("small\r\n", "anna@jansen.example")
		f.scheduler.Pause(false)
		f.advance(time.Second)
		f.wantPushed(office, 1)
	})
}
