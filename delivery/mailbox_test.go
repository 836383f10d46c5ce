package delivery

import (
	"context"
	"io"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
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
		f.dir.domains["world.example"] = directory.Domain{Name: "world.example", Login: "jansen", Kind: directory.KindMailbox}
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
