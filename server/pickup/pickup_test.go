package pickup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// machine is a node with the folder, and a spool that may fail.
type machine struct {
	t        *testing.T
	db       *kv.Store
	files    *stubborn
	fail     error // of the spool
	full     bool
	homeless error        // of the postmaster
	boss     mail.Address // smtpd.postmaster
	kept     []spool.EnqueueFiltered
	texts    []string
	*Collector
}

// stubborn is a folder from which nothing can be removed while it is told so.
type stubborn struct {
	host.FS
	keeps bool
	fixed bool // nor gets another name, once the spool has something
	spool func() int
}

func (s *stubborn) Rename(from, to string) error {
	if s.fixed && s.spool() > 0 {
		return errors.New("the power is gone")
	}
	return s.FS.Rename(from, to)
}

func (s *stubborn) Remove(name string) error {
	if s.keeps {
		return errors.New("read-only file system")
	}
	return s.FS.Remove(name)
}

func (m *machine) StoreMessage(_ context.Context, msg intake.Message, body io.Reader) (spool.EnqueueResult, error) {
	a, from := msg.Mail, *msg.Pickup
	if m.fail != nil {
		return spool.EnqueueResult{}, m.fail
	}
	if m.full {
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota}}}, nil
	}
	b := m.db.Begin()
	from.Node = "n1"
	if err := from.Apply(b); err != nil {
		b.Discard()
		return spool.EnqueueResult{}, err
	}
	text, err := io.ReadAll(body)
	if err != nil || int64(len(text)) != a.Enqueue.Size {
		m.t.Errorf("the message has %d bytes, and is said to have %d: %v", len(text), a.Enqueue.Size, err)
	}
	m.kept, m.texts = append(m.kept, a), append(m.texts, string(text))
	return spool.EnqueueResult{ID: 1, Targets: make([]spool.TargetResult, len(a.Enqueue.Targets))}, b.Commit()
}

// start starts the node anew: what it had in memory is lost.
func (m *machine) start(c Config) {
	c.Dir = "/drop"
	m.Collector = New(c, Deps{Host: host.Host{FS: m.files}, Hostname: "mx.provider.example", Node: "n1", Queue: m, Relay: relay.Reader{R: m.db},
		Directory: directory.Reader{R: m.db}, Postmaster: func() mail.Address { return m.boss }, Home: func(context.Context) (*directory.Account, error) {
			return &directory.Account{Login: "postmaster"}, m.homeless
		}, Forged: func(f []byte) bool { return bytes.HasPrefix(f, []byte("X-Ours:")) },
		Admit: func() error { return nil }, Log: slog.New(slog.NewTextHandler(m.t.Output(), nil)), Metrics: metric.New(),
		Return: func(o spool.PendingDSN, _ io.Reader) ([]byte, error) {
			return fmt.Appendf(nil, "<%s>, your mail to %s is not taken: %s\r\n", o.From, o.To[0].Address, o.To[0].Reply.Text), nil
		}})
	if err := m.MakeFolder(); err != nil {
		m.t.Fatal(err)
	}
	m.recall()
}

func newMachine(t *testing.T, c Config) *machine {
	t.Helper()
	db, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	m := &machine{t: t, db: db, boss: "boss@else.example", files: &stubborn{FS: host.MemFS(vfs.NewMem())}}
	m.files.spool = func() int { return len(m.kept) }
	m.start(c)
	return m
}

// drop leaves a message as sendmail does.
func (m *machine) drop(name, text string, to ...string) {
	m.t.Helper()
	file, err := maildrop.Write(maildrop.Letter{To: to}, []byte(text))
	if err == nil {
		err = host.WriteFile(m.files, "/drop/"+name+maildrop.Suffix, file)
	}
	if err != nil {
		m.t.Fatal(err)
	}
}

func (m *machine) left() string {
	names, err := m.files.List("/drop")
	if err != nil {
		m.t.Fatal(err)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// recipients are those of all messages but notifications, in order.
func (m *machine) recipients() (out []mail.Address) {
	for _, a := range m.kept {
		for _, t := range a.Enqueue.Targets {
			for _, r := range t.To {
				if !a.Enqueue.Envelope.From.IsNull() {
					out = append(out, r.Address)
				}
			}
		}
	}
	return out
}

func TestAMessageIsTakenOnceWhateverFails(t *testing.T) {
	m := newMachine(t, Config{World: []string{"*"}})
	m.drop("a", "Subject: s\n\nhi", "info@else.example")
	m.fail = mail.Fail(mail.Unavailable, "no leader")
	m.look(t.Context())
	if len(m.kept) != 0 || m.left() != "a.mail" {
		t.Fatalf("without a leader %d are kept, and %q are left", len(m.kept), m.left())
	}
	m.fail, m.files.keeps = nil, true
	m.look(t.Context())
	m.start(Config{World: []string{"*"}}) // it died before it could remove the file
	m.look(t.Context())
	if len(m.kept) != 1 || m.left() != "a.mail" {
		t.Fatalf("%d are kept, and %q are left", len(m.kept), m.left())
	}
	m.files.keeps = false
	m.start(Config{World: []string{"*"}})
	m.look(t.Context())
	m.drop("b", "hi", "info@else.example")
	m.look(t.Context())
	if len(m.kept) != 2 || m.left() != "" {
		t.Fatalf("%d are kept, and %q are left", len(m.kept), m.left())
	}
	var err error
	for name := range (relay.Reader{R: m.db}).PickedUpFiles("n1", &err) {
		if name != "b.mail" {
			t.Errorf("the row of %s still stands", name)
		}
	}
}

func TestTheMessageIsMadeWhole(t *testing.T) {
	m := newMachine(t, Config{World: []string{"root"}})
	m.drop("a", "From:\nDate: \nX-Ours: yes,\n really\nSubject: s\rBcc: secret@else.example,\n more\nX-Ours: no\r\n\r\nfirst\x00\nlast", "info@else.example", "root", "INFO@else.example")
	m.look(t.Context())
	if len(m.texts) != 1 {
		t.Fatal(m.left())
	}
	text := m.texts[0]
	if !strings.HasPrefix(text, "Received: by mx.provider.example (bsmtpd, from userid 0 (root))\r\n\tid a; ") || !strings.HasSuffix(text, "\r\nSubject: s\r\n\r\nfirst\r\nlast\r\n") {
		t.Errorf("%q", text)
	}
	for _, field := range []string{"\r\nFrom: <root@mx.provider.example>\r\n", "\r\nDate: ", "\r\nMessage-ID: <a@mx.provider.example>\r\n"} {
		if !strings.Contains(text, field) {
			t.Errorf("there is no %q in %q", field, text)
		}
		if name, _, _ := strings.Cut(field, ":"); strings.Count(text, name+":") != 1 {
			t.Errorf("%q does not stand once in %q", name, text)
		}
	}
	e := m.kept[0].Enqueue
	if len(e.Targets) != 1 || len(e.Targets[0].To) != 3 || e.Targets[0].To[1].Address != "boss@else.example" || e.Envelope.From != "root@mx.provider.example" {
		t.Errorf("%+v", e)
	}
}

// On a new machine nobody has said who the postmaster is, and cron writes to root already.
func TestMailForRootIsKeptThoughNobodyReadsIt(t *testing.T) {
	m := newMachine(t, Config{})
	m.boss = ""
	m.drop("a", "cron: no such file", "root")
	m.look(t.Context())
	if got := m.left(); len(m.kept) != 1 || got != "" {
		t.Fatalf("%q are left, and %+v kept", got, m.kept)
	}
	if to := m.kept[0].Enqueue.Targets[0]; to.Queue != "mailbox/postmaster" || to.To[0].Address != "root@mx.provider.example" {
		t.Errorf("it went to %+v", to)
	}
}

// Nor is it forgotten what became of mail that was refused while the cluster had no leader, who alone could make
// the postmaster's mailbox.
func TestARefusalIsToldThoughThePostmasterHasNoHomeYet(t *testing.T) {
	m := newMachine(t, Config{})
	m.boss = ""
	m.drop("a", "hi", "info@else.example")
	m.homeless = mail.Fail(mail.Unavailable, "no leader")
	m.look(t.Context())
	if got := m.left(); got != "a.mail" || len(m.kept) != 0 {
		t.Errorf("without a leader %q are left, and %+v kept", got, m.kept)
	}
	m.homeless = nil
	m.look(t.Context())
	if got := m.left(); got != "a.mail.refused" || len(m.kept) != 1 || m.kept[0].Enqueue.Targets[0].Queue != "mailbox/postmaster" {
		t.Errorf("%q are left, and %+v kept", got, m.kept)
	}
}

func TestNobodySendsToTheWorldUnasked(t *testing.T) {
	m := newMachine(t, Config{World: []string{"www-data"}})
	m.drop("a", "hi", "info@else.example")
	m.drop("b", "hi", "info@else.example", "postmaster") // who is elsewhere, too
	m.look(t.Context())
	if got := m.left(); len(m.kept) != 3 || got != "a.mail.refused rest-b.mail.refused" {
		t.Fatalf("%q are left, and %+v sent", got, m.kept)
	}
	told := 0
	for i, a := range m.kept { // root's mail is the postmaster's
		if to := a.Enqueue.Targets[0].To[0].Address; to != "boss@else.example" {
			t.Errorf("%s gets %q", to, m.texts[i])
		}
		if a.Enqueue.Envelope.From == "" {
			told++
			if want := "<root@mx.provider.example>, your mail to info@else.example is not taken: info@else.example: user root (0) is not allowed to send outbound mail; see relay.pickup.world\r\n"; m.texts[i] != want {
				t.Errorf("he is told %q", m.texts[i])
			}
		}
	}
	if told != 2 {
		t.Errorf("he is told %d times", told)
	}
}

// A node that dies between the notification and the file's new name tells nobody twice.
func TestASenderIsToldOnceThatHisMailIsRefused(t *testing.T) {
	m := newMachine(t, Config{})
	m.drop("a", "hi", "info@else.example")
	m.fail = mail.Fail(mail.Unavailable, "no leader")
	m.look(t.Context())
	if got := m.left(); got != "a.mail" {
		t.Errorf("without a leader %q are left", got)
	}
	m.fail = nil
	for range 2 {
		m.look(t.Context())
		if got := m.left(); len(m.kept) != 1 || got != "a.mail.refused" {
			t.Fatalf("%q are left, and %+v sent", got, m.kept)
		}
		if err := m.files.Rename("/drop/a.mail.refused", "/drop/a.mail"); err != nil {
			t.Fatal(err)
		}
		m.start(Config{})
	}
}

// picky is a desk that refuses some recipients.
type picky map[mail.Address]int

func (picky) CheckSender(context.Context, relay.Envelope, int64) error { return nil }

func (p picky) CheckRecipient(_ context.Context, _ relay.Envelope, to mail.Address) error {
	if code := p[to]; code != 0 {
		return &policy.Rejection{Reply: mail.Reply{Code: code, Text: "no"}}
	}
	return nil
}

func (picky) CheckMessage(context.Context, relay.Envelope, policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{}, nil
}

// Of three recipients one has a domain that DNS does not know now, and one takes no mail. The third
// gets his at once, and nobody is forgotten when the node dies as soon as the spool has the message.
func TestOneBadRecipientKeepsNothingFromTheOthers(t *testing.T) {
	const good, slow, never = "a@good.example", "b@slow.example", "c@never.example"
	for _, dies := range []bool{false, true} {
		c := Config{Account: "jansen"}
		m := newMachine(t, c)
		desk := picky{slow: 450, never: 556}
		m.deps.Desk = desk
		m.drop("a", "hi", good, slow, never)
		if m.files.keeps = dies; dies { // before it can do anything else
			m.files.fixed = true
		}
		m.look(t.Context())
		m.files.keeps, m.files.fixed = false, false
		m.start(c)
		m.deps.Desk = desk
		m.look(t.Context())
		if to, got := m.recipients(), m.left(); !slices.Equal(to, []mail.Address{good}) || got != "a-1.mail rest-a.mail.refused" {
			t.Fatalf("it went to %v, and %q are left", to, got)
		}
		delete(desk, slow)
		m.start(c)
		m.deps.Desk = desk
		m.look(t.Context())
		if to, got := m.recipients(), m.left(); !slices.Equal(to, []mail.Address{good, slow}) || got != "rest-a.mail.refused" {
			t.Fatalf("it went to %v, and %q are left", to, got)
		}
	}
}

func TestWhomARulePutsOffGetsHisMailLater(t *testing.T) {
	const good, ruled = "a@good.example", "b@ruled.example"
	c := Config{Account: "jansen"}
	m := newMachine(t, c)
	desk := picky{ruled: 451}
	m.deps.Desk = picky{}
	m.deps.Rulebook = func(ctx context.Context, l rulebook.Mail) error {
		if l.FromAccount != "jansen" {
			t.Errorf("%+v", l)
		}
		return desk.CheckRecipient(ctx, relay.Envelope{}, l.To)
	}
	m.drop("a", "hi", good, ruled)
	m.look(t.Context())
	if to := m.recipients(); !slices.Equal(to, []mail.Address{good}) {
		t.Fatalf("it went to %v, and %q are left", to, m.left())
	}
	m.start(c)
	m.deps.Desk, m.deps.Rulebook = picky{}, nil
	m.look(t.Context())
	if to, got := m.recipients(), m.left(); !slices.Equal(to, []mail.Address{good, ruled}) || got != "" {
		t.Fatalf("it went to %v, and %q are left", to, got)
	}
}

func TestOneBadFileStopsNoOther(t *testing.T) {
	m := newMachine(t, Config{World: []string{"*"}})
	for name, text := range map[string]string{"0": "", "1": "{}\n", "2": `{"bsmtpd":1,"to":["a@b.example"],"size":9}` + "\nhi", "3": `{"bsmtpd":2,"to":["a@b.example"],"size":2}` + "\nhi", strings.Repeat("4", 200): "x"} {
		if err := host.WriteFile(m.files, "/drop/"+name+maildrop.Suffix, []byte(text)); err != nil {
			t.Fatal(err)
		}
	}
	if err := m.files.MkdirAll("/drop/5.mail", 0o700); err != nil {
		t.Fatal(err)
	}
	m.drop("9", "hi", "info@else.example")
	m.look(t.Context())
	if len(m.kept) != 1 || strings.Count(m.left(), refusedSuffix) != 6 {
		t.Errorf("%d are kept, and %q are left", len(m.kept), m.left())
	}
	m.full = true
	m.drop("a", "hi", "info@else.example")
	m.look(t.Context())
	if !strings.HasSuffix(m.left(), " a.mail") {
		t.Errorf("a full account makes its mail wait; %q are left", m.left())
	}
}

// sendmail has told their senders that these are taken: only a person may remove them.
func TestRefusedMailStaysHoweverMuchThereIs(t *testing.T) {
	const many = 1500
	m := newMachine(t, Config{})
	for i := range many {
		m.drop(strconv.Itoa(i), "hi", "info@else.example")
	}
	for range 3 {
		m.look(t.Context())
	}
	if got := strings.Count(m.left(), refusedSuffix); got != many || len(m.kept) != noticesHour {
		t.Errorf("%d of %d refused messages are left, and their sender was told %d times", got, many, len(m.kept))
	}
}

func FuzzClean(f *testing.F) {
	f.Add([]byte("A: b\r\n c\r\rD\n\r\n.\r\n"))
	f.Fuzz(func(t *testing.T, text []byte) {
		out, _ := clean(text, func(field []byte) bool { return bytes.HasPrefix(field, []byte("X")) })
		if bare := strings.ReplaceAll(string(out), "\r\n", ""); strings.ContainsAny(bare, "\r\n\x00") {
			t.Fatalf("%q became %q", text, out)
		}
		if again, _ := clean(out, func([]byte) bool { return false }); !bytes.Equal(again, out) {
			t.Fatalf("%q became %q, and then %q", text, out, again)
		}
	})
}
