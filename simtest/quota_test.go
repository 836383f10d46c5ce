package simtest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

func withQuota(bytes int64) func(*wire.Account) {
	return func(a *wire.Account) { a.Quota = bytes }
}

// withContact is like withQuota. Quota warnings then go to another provider and the account's mailbox, not to its queue.
func (w *World) withContact(bytes int64) func(*wire.Account) {
	w.AddRemoteMX("contact.example")
	return func(a *wire.Account) {
		a.Quota = bytes
		a.Contact = "admin@contact.example"
	}
}

// The quota is exact under concurrent senders (guarantee B11). The accepted messages fit, and no rejected message
// would have fit in addition.
func TestTheQuotaIsExactWhenManySendAtOnce(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		const quota = 100_000
		w.AddAccountWith("jansen", w.withContact(quota))
		w.SetOffline("jansen")
		var wg sync.WaitGroup
		var messages []*Message
		for i := range 40 {
			msg := w.NewMessage(3000+500*(i%7), "jansen")
			messages = append(messages, msg)
			wg.Go(func() { w.Send(msg) })
		}
		wg.Wait()
		accepted, smallestRejected := 0, 1<<30
		for _, msg := range messages {
			switch {
			case msg.IsAccepted():
				accepted++
			case strings.HasPrefix(msg.LastReply(), "552 5.2.2"):
				smallestRejected = min(smallestRejected, len(msg.Data))
			default:
				t.Errorf("message %d: %s", msg.Number, msg.LastReply())
			}
		}
		w.Sleep(time.Second)
		warnings, _, err := w.cluster.spoolState().Queue("mailbox/jansen") // they are stored even if they do not fit
		w.must("read the mailbox", err)
		u, err := w.cluster.Instance().Cluster().Quota().Usage("jansen")
		w.must("read the usage", err)
		if int(u.Messages-warnings.Messages) != accepted || u.Bytes-warnings.Bytes > quota || quota-u.Bytes > int64(smallestRejected)+1000 {
			t.Errorf("%d messages accepted, usage %+v of %d, and a message of %d bytes was rejected", accepted, u, quota, smallestRejected)
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(time.Minute)
		if u, _ := w.cluster.Instance().Cluster().Quota().Usage("jansen"); u.Bytes != warnings.Bytes || u.Messages != warnings.Messages {
			t.Errorf("an account with an empty queue is charged %+v", u)
		}
		if n := len(w.Server("jansen").Deliveries()); n != accepted {
			t.Errorf("%d of %d messages were delivered", n, accepted)
		}
	})
}

// Mail is rejected at RCPT if no quota is left, and at the end of data if too little is left (guarantee B11).
func TestAFullAccountIsRejectedDuringSMTP(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccountWith("jansen", withQuota(5000))
		w.SetOffline("jansen")
		first := w.NewMessage(4000, "jansen")
		second := w.NewMessage(2000, "jansen")
		w.must("post", w.Send(first, second))
		if !first.IsAccepted() || !strings.HasPrefix(second.LastReply(), "552 5.2.2") || !strings.Contains(second.LastReply(), "mailbox full") {
			t.Errorf("replies = %q and %q", first.LastReply(), second.LastReply())
		}
		size := int64(0)
		for m := range w.cluster.messages() {
			size += m.Size
		}
		w.mustCallAPI("account set jansen --quota", setQuota("jansen", size))
		third := w.TrySendMail(1)[0]
		if !strings.HasPrefix(third.LastReply(), "552 5.2.2") || !strings.Contains(third.LastReply(), "mailbox full") {
			t.Errorf("the third was answered %q", third.LastReply())
		}
	})
}

// A full account that defers replies 452, unless a retry is futile or another recipient accepts the message (guarantee B11).
func TestAFullAccountCanDefer(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		setQuotaAndContact := w.withContact(60_000)
		for login, choice := range map[string]string{"jansen": "defer", "bakker": "defer", "visser": "reject"} {
			w.AddAccountWith(login, func(a *wire.Account) {
				setQuotaAndContact(a)
				a.WhenFull = choice
			})
			w.SetOffline(login)
		}
		w.AddAccount("pietersen")
		senderMX := w.AddRemoteMX(senderDomain)
		send := func(want string, size int, to ...string) {
			t.Helper()
			msg := w.NewMessage(size, to...)
			w.must("post", w.Send(msg))
			if !strings.HasPrefix(msg.LastReply(), want) {
				t.Errorf("%d bytes to %v: got %q, want %s", size, to, msg.LastReply(), want)
			}
		}
		send("250", 40_000, "jansen", "bakker", "visser")
		send("452 4.2.2", 30_000, "jansen", "bakker")
		send("452 4.2.2", 30_000, "visser", "jansen")
		send("552 5.2.3", 70_000, "jansen")
		send("250", 30_000, "jansen", "pietersen")
		w.Sleep(time.Minute)
		if queued, bounces := w.QueueLen("account/jansen"), len(senderMX.Deliveries()); queued != 2 || bounces != 0 {
			t.Errorf("%d messages are queued and %d have bounced, want 2 and 0", queued, bounces)
		}
		usage, err := w.cluster.Instance().Cluster().Quota().Usage("jansen")
		w.must("read the usage", err)
		w.mustCallAPI("account set jansen --quota", setQuota("jansen", usage.Bytes+100)) // too little for the added headers
		send("452 4.2.2 <", 1000, "jansen")
	})
}

// A message that fits the quota of one recipient but not of another is accepted. A bounce for the latter goes to
// the outbound queue of the sender's domain (guarantee B11).
func TestAnOverQuotaRecipientBounces(t *testing.T) {
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccountWith("jansen", withQuota(1000))
		w.AddAccount("pietersen")
		senderMX := w.AddRemoteMX(senderDomain)
		w.Net.SetBlackhole(senderMX.addr, true)
		msg := w.NewMessage(3000, "jansen", "pietersen")
		w.must("post", w.Send(msg))
		if !msg.IsAccepted() {
			t.Fatalf("the message was not accepted: %s", msg.LastReply())
		}
		w.Sleep(time.Second)
		if n := w.QueueLen("out/" + senderDomain); n != 1 {
			t.Errorf("%d notifications wait for the sender", n)
		}
		w.WantDelivered("pietersen", msg)
		w.Net.SetBlackhole(senderMX.addr, false)
		w.Sleep(10 * time.Minute)
		got := senderMX.Deliveries()
		if len(got) != 1 || got[0].From != "" || got[0].To != msg.From || !strings.Contains(string(got[0].Data), "5.2.2") {
			t.Errorf("the sender got %+v", got)
		}
	})
}

// The mailbox and the queue share one quota (guarantees B9 and B11).
func TestMailboxAndQueueShareTheQuota(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	Run(t, func(w *World) {
		w.AddAccountWith("jansen", withQuota(6000))
		w.SetOffline("jansen")
		toMailbox := w.NewMessage(3000, "jansen@"+providerDomain)
		toQueue := w.NewMessage(3000, "jansen")
		w.must("post", w.Send(toMailbox, toQueue))
		if !toMailbox.IsAccepted() || !strings.HasPrefix(toQueue.LastReply(), "552 5.2.2") {
			t.Errorf("replies = %q and %q", toMailbox.LastReply(), toQueue.LastReply())
		}
		w.SetOnline("jansen")
		w.nas.Login("jansen")
		w.Sleep(5 * time.Hour)
		w.WantDelivered("jansen") // the mailbox is never pushed
		if n := w.QueueLen("mailbox/jansen"); n != 1 {
			t.Errorf("%d messages are in the mailbox", n)
		}
	})
}

func setQuota(login mail.Login, bytes int64) apiCall {
	return func(ctx context.Context, c *client.Client) error {
		_, err := c.SetAccount(ctx, login, wire.AccountPatch{Quota: &bytes})
		return err
	}
}
