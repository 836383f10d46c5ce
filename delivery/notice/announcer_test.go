package notice

import (
	"context"
	"errors"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// announceFixture holds a directory of customers and records the notices sent to them.
type announceFixture struct {
	t       *testing.T
	db      *kv.Store
	now     mail.Time
	notices []string
	fault   func(n int) (before, after error) // injects a crash before or after notice n is committed
}

func newAnnounceFixture(t *testing.T) *announceFixture {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &announceFixture{t: t, db: db, now: mail.At(time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)), fault: func(int) (error, error) { return nil, nil }}
}

func (f *announceFixture) reader() directory.Reader { return directory.Reader{R: f.db} }

func (f *announceFixture) update(fn func(kv.Tx) error) error {
	tx := f.db.Begin()
	if err := fn(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}

func (f *announceFixture) addCustomer(login, contact string, locale directory.Locale) {
	f.t.Helper()
	item := directory.PutAccount{Account: directory.Account{Login: mail.Login(login), Contact: mail.Address(contact), Locale: locale}, IfVersion: directory.AnyVersion}
	if err := f.update(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{item}}.Apply(tx, f.now)
		return err
	}); err != nil {
		f.t.Fatal(err)
	}
}

func (f *announceFixture) commit(_ context.Context, c directory.AdvanceAnnouncement, notice spool.Enqueue, body []byte) (out spool.EnqueueResult, err error) {
	before, after := f.fault(len(f.notices))
	if before != nil {
		return out, before
	}
	if notice.Size != int64(len(body)) {
		f.t.Errorf("the notice has %d bytes, but Size is %d", len(body), notice.Size)
	}
	notified := len(notice.Targets) > 0
	if err := f.update(func(tx kv.Tx) error { return c.Apply(tx, f.now, notified) }); err != nil {
		return out, err
	}
	if notified {
		f.notices = append(f.notices, string(body))
		out.ID = mail.ID(len(f.notices))
	}
	return out, after
}

// newLeader returns a new Announcer, which has only the stored state.
func (f *announceFixture) newLeader() *Announcer {
	return &Announcer{Hostname: "mx.provider.example", Directory: f.reader, Commit: f.commit, Now: func() mail.Time { return f.now }, Log: slog.New(slog.DiscardHandler),
		Expire: func(context.Context) (n int, err error) {
			return n, f.update(func(tx kv.Tx) error { n, err = directory.ExpireAnnouncements{}.Apply(tx, f.now); return err })
		},
		Contact: func(login mail.Login) Recipients {
			a, err := f.reader().Account(login)
			if err != nil || a.Contact == "nobody@provider.example" { // this mailbox does not exist
				return Recipients{}
			}
			return Recipients{Locale: mailgen.Locale(a.Locale), To: []spool.Target{{Queue: "out/" + spool.QueueName(a.Contact.Domain()), To: []mail.Recipient{{Address: a.Contact}}}}}
		},
		PortalURL: func() string { return "https://mail.provider.example" }}
}

// Leaders crash before and after notifying a customer. The next leader resumes from the stored cursor.
func TestAnnouncementIsSentOnceDespiteLeaderCrashes(t *testing.T) {
	f := newAnnounceFixture(t)
	f.addCustomer("anna", "boss@anna.example", "nl")
	f.addCustomer("bert", "", "")
	f.addCustomer("carla", "nobody@provider.example", "")
	f.addCustomer("dirk", "boss@dirk.example", "")
	f.addCustomer("emma", "boss@emma.example", "")
	c := directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::9")}, From: mail.At(time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC)), Customers: 3}
	if err := f.update(func(tx kv.Tx) error { return c.Apply(tx, f.now) }); err != nil {
		t.Fatal(err)
	}
	crashErr, failed := errors.New("the power has failed"), map[int]bool{}
	f.fault = func(n int) (before, after error) {
		if !failed[n] {
			failed[n] = true
			return map[int]error{1: crashErr}[n], map[int]error{0: crashErr, 2: crashErr}[n]
		}
		return nil, nil
	}
	leaders := 1
	for ; f.newLeader().RunOnce(t.Context()) != nil; leaders++ {
	}
	all, err := f.reader().Announcements()
	if err != nil || leaders != 4 || all[0].Notified != 3 || all[0].NoContact != 2 || all[0].CompletedAt == 0 {
		t.Errorf("after %d leaders: %+v, %v", leaders, all, err)
	}
	for i, want := range []string{
		"To: <boss@anna.example>\r\nSubject: Nieuwe IP-adressen voor e-mailaflevering vanaf 1 februari 2027\r\n",
		"To: <boss@dirk.example>\r\nSubject: New IP addresses for mail delivery starting 1 February 2027\r\n",
		"To: <boss@emma.example>\r\n",
	} {
		if i >= len(f.notices) || !strings.Contains(f.notices[i], want) || !strings.Contains(f.notices[i], "\r\n\r\n    192.0.2.9\r\n    2001:db8::9\r\n\r\n") ||
			!strings.Contains(f.notices[i], "\r\nhttps://mail.provider.example/my/setup\r\n") {
			t.Errorf("notice %d of %d lacks %q:\n%s", i, len(f.notices), want, strings.Join(f.notices, "\n=====\n"))
		}
	}
	if len(f.notices) != 3 {
		t.Errorf("%d notices for 3 customers", len(f.notices))
	}
	f.now = f.now.Add(60 * 24 * time.Hour)
	if err := f.newLeader().RunOnce(t.Context()); err != nil {
		t.Fatal(err)
	}
	if all, _ := f.reader().Announcements(); len(all) != 0 {
		t.Errorf("the announcement still exists a month after its date: %+v", all)
	}
}

// Batching avoids bursts at receivers and gives the operator time to withdraw a mistaken announcement.
func TestAnnouncementsAreSentInBatches(t *testing.T) {
	f := newAnnounceFixture(t)
	for i := range announceBatchSize + 1 {
		f.addCustomer("c"+string(rune('a'+i/26))+string(rune('a'+i%26)), "boss@c.example", "")
	}
	c := directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, From: mail.At(time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC))}
	if err := f.update(func(tx kv.Tx) error { return c.Apply(tx, f.now) }); err != nil {
		t.Fatal(err)
	}
	leader := f.newLeader()
	for _, want := range []int{announceBatchSize, announceBatchSize + 1, announceBatchSize + 1} {
		if err := leader.RunOnce(t.Context()); err != nil || len(f.notices) != want {
			t.Errorf("%d notices, want %d; %v", len(f.notices), want, err)
		}
	}
}
