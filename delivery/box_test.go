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
)

func (w *world) Enqueue(_ context.Context, c spool.Enqueue, body io.Reader) (r spool.EnqueueResult, err error) {
	text, err := io.ReadAll(body)
	if err == nil {
		err = w.move(c, func(m *spool.Txn) (err error) { r, err = m.Enqueue(c, text); return })
	}
	return r, err
}

// shyMailboxes fail once, and are full once.
type shyMailboxes struct {
	*world
	asked atomic.Int64
}

func (s *shyMailboxes) Enqueue(ctx context.Context, c spool.Enqueue, body io.Reader) (spool.EnqueueResult, error) {
	switch s.asked.Add(1) {
	case 1:
		return spool.EnqueueResult{}, mail.Fail(mail.Unavailable, "no leader")
	case 2:
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota}}}, nil
	}
	return s.world.Enqueue(ctx, c, body)
}

// Its MX record leads to this server by now, which would send the mail back.
func TestMailForADomainThatHasBecomeABoxIsKeptThere(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		w.pusher.Mailboxes = &shyMailboxes{world: w}
		w.dns.mx = map[string][]*net.MX{"world.example": {{Host: "bsmtp.example.net.", Pref: 5}}}
		w.jansen(&mx{offers: allOffers})
		w.dir.mu.Lock()
		w.dir.domains["world.example"] = directory.Domain{Name: "world.example", Login: "jansen", Kind: directory.KindMailbox}
		w.dir.mu.Unlock()
		w.out("world.example", "")
		w.left("out/world.example", 1)

		w.pass(time.Hour)
		w.left("out/world.example", 0)
		kept := w.left(spool.MailboxQueue("jansen"), 1)[0]
		text, err := spool.Reader{R: w.db}.ReadSmall(&kept)
		if err != nil || string(text) != "x\r\n" || kept.From != "sender@example.net" || kept.To[0].Address != mail.Address("info@world.example") {
			t.Errorf("the mailbox has %+v with %q: %v", kept, text, err)
		}
		if len(w.owed()) > 0 || len(w.net.dialled()) > 0 {
			t.Errorf("owed are %+v, and dialled %v", w.owed(), w.net.dialled())
		}
	})
}
