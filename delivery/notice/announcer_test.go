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

// bureau has customers, and takes letters to them.
type bureau struct {
	t       *testing.T
	db      *kv.Store
	now     mail.Time
	letters []string
	fails   func(n int) (before, after error) // the power, before or after the command of the letter n is applied
}

func newBureau(t *testing.T) *bureau {
	db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	return &bureau{t: t, db: db, now: mail.At(time.Date(2027, 1, 1, 12, 0, 0, 0, time.UTC)), fails: func(int) (error, error) { return nil, nil }}
}

func (b *bureau) rows() directory.Reader { return directory.Reader{R: b.db} }

func (b *bureau) change(do func(kv.Tx) error) error {
	tx := b.db.Begin()
	if err := do(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}

func (b *bureau) customer(login, contact string, locale directory.Locale) {
	b.t.Helper()
	item := directory.PutAccount{Account: directory.Account{Login: mail.Login(login), Contact: mail.Address(contact), Locale: locale}, IfVersion: directory.AnyVersion}
	if err := b.change(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{item}}.Apply(tx, b.now)
		return err
	}); err != nil {
		b.t.Fatal(err)
	}
}

func (b *bureau) inform(_ context.Context, c directory.AdvanceAnnouncement, letter spool.Enqueue, body []byte) (out spool.EnqueueResult, err error) {
	before, after := b.fails(len(b.letters))
	if before != nil {
		return out, before
	}
	if letter.Size != int64(len(body)) {
		b.t.Errorf("the letter has %d bytes and is said to have %d", len(body), letter.Size)
	}
	told := len(letter.Targets) > 0
	if err := b.change(func(tx kv.Tx) error { return c.Apply(tx, b.now, told) }); err != nil {
		return out, err
	}
	if told {
		b.letters = append(b.letters, string(body))
		out.ID = mail.ID(len(b.letters))
	}
	return out, after
}

// leader is a new one: it knows nothing but the rows.
func (b *bureau) leader() *Announcer {
	return &Announcer{Hostname: "mx.provider.example", Rows: b.rows, Inform: b.inform, Now: func() mail.Time { return b.now }, Log: slog.New(slog.DiscardHandler),
		Expire: func(context.Context) (n int, err error) {
			return n, b.change(func(tx kv.Tx) error { n, err = directory.ExpireAnnouncements{}.Apply(tx, b.now); return err })
		},
		Contact: func(login mail.Login) People {
			a, err := b.rows().Account(login)
			if err != nil || a.Contact == "nobody@provider.example" { // there is no such mailbox
				return People{}
			}
			return People{Locale: mailgen.Locale(a.Locale), To: []spool.Target{{Queue: "out/" + spool.QueueName(a.Contact.Domain()), To: []mail.Recipient{{Address: a.Contact}}}}}
		},
		Pages: func() string { return "https://mail.provider.example/my/setup" }}
}

// Leaders lose power before and after a customer is told. The next one goes on where the rows say.
func TestCustomersHearOnceOfNewAddressesWhateverBecomesOfTheLeader(t *testing.T) {
	b := newBureau(t)
	b.customer("anna", "boss@anna.example", "nl")
	b.customer("bert", "", "")
	b.customer("carla", "nobody@provider.example", "")
	b.customer("dirk", "boss@dirk.example", "")
	b.customer("emma", "boss@emma.example", "")
	c := directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9"), netip.MustParseAddr("2001:db8::9")}, From: mail.At(time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC)), Customers: 3}
	if err := b.change(func(tx kv.Tx) error { return c.Apply(tx, b.now) }); err != nil {
		t.Fatal(err)
	}
	down, failed := errors.New("the power has failed"), map[int]bool{}
	b.fails = func(n int) (before, after error) {
		if !failed[n] {
			failed[n] = true
			return map[int]error{1: down}[n], map[int]error{0: down, 2: down}[n]
		}
		return nil, nil
	}
	leaders := 1
	for ; b.leader().Tell(t.Context()) != nil; leaders++ {
	}
	all, err := b.rows().Announcements()
	if err != nil || leaders != 4 || all[0].Notified != 3 || all[0].NoContact != 2 || all[0].CompletedAt == 0 {
		t.Errorf("after %d leaders: %+v, %v", leaders, all, err)
	}
	for i, want := range []string{
		"To: <boss@anna.example>\r\nSubject: Nieuwe IP-adressen voor e-mailaflevering vanaf 1 februari 2027\r\n",
		"To: <boss@dirk.example>\r\nSubject: New IP addresses for mail delivery starting 1 February 2027\r\n",
		"To: <boss@emma.example>\r\n",
	} {
		if i >= len(b.letters) || !strings.Contains(b.letters[i], want) || !strings.Contains(b.letters[i], "\r\n\r\n    192.0.2.9\r\n    2001:db8::9\r\n\r\n") ||
			!strings.Contains(b.letters[i], "\r\nhttps://mail.provider.example/my/setup\r\n") {
			t.Errorf("letter %d of %d lacks %q:\n%s", i, len(b.letters), want, strings.Join(b.letters, "\n=====\n"))
		}
	}
	if len(b.letters) != 3 {
		t.Errorf("%d letters for 3 customers", len(b.letters))
	}
	b.now = b.now.Add(60 * 24 * time.Hour)
	if err := b.leader().Tell(t.Context()); err != nil {
		t.Fatal(err)
	}
	if all, _ := b.rows().Announcements(); len(all) != 0 {
		t.Errorf("a month after the day it still stands: %+v", all)
	}
}

// Receivers see no burst, and an operator who was wrong has time to withdraw it.
func TestLettersAboutAddressesLeaveAFewAtATime(t *testing.T) {
	b := newBureau(t)
	for i := range announcedATurn + 1 {
		b.customer("c"+string(rune('a'+i/26))+string(rune('a'+i%26)), "boss@c.example", "")
	}
	c := directory.Announce{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.9")}, From: mail.At(time.Date(2027, 2, 1, 0, 0, 0, 0, time.UTC))}
	if err := b.change(func(tx kv.Tx) error { return c.Apply(tx, b.now) }); err != nil {
		t.Fatal(err)
	}
	leader := b.leader()
	for _, want := range []int{announcedATurn, announcedATurn + 1, announcedATurn + 1} {
		if err := leader.Tell(t.Context()); err != nil || len(b.letters) != want {
			t.Errorf("%d letters, want %d; %v", len(b.letters), want, err)
		}
	}
}
