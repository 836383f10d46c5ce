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
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/delivery/forward"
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

// fixture is a Collector with an in-memory pickup directory and a fake queue that can fail.
type fixture struct {
	t             *testing.T
	db            *kv.Store
	fs            *faultyFS
	storeErr      error // returned by StoreMessage
	overQuota     bool
	deferring     spool.QueueName // a queue that defers every message for all its recipients
	postmasterErr error           // returned by PostmasterAccount
	postmaster    mail.Address    // smtpd.postmaster
	stored        []spool.EnqueueFiltered
	bodies        []string
	*Collector
}

// faultyFS is a file system whose Remove and Rename can be made to fail.
type faultyFS struct {
	host.FS
	failRemove  bool
	failRename  bool // takes effect once a message has been stored
	storedCount func() int
}

// OpenOwned reports that the user www owns www.mail, and that the server runs as root.
func (s *faultyFS) OpenOwned(name string) (*host.OwnedFile, error) {
	f, err := s.FS.OpenOwned(name)
	if err == nil && name == "/drop/www.mail" {
		f.UID, f.User, f.IsOwn = 33, "www", false
	}
	return f, err
}

func (s *faultyFS) Rename(from, to string) error {
	if s.failRename && s.storedCount() > 0 {
		return errors.New("the power is gone")
	}
	return s.FS.Rename(from, to)
}

func (s *faultyFS) Remove(name string) error {
	if s.failRemove {
		return errors.New("read-only file system")
	}
	return s.FS.Remove(name)
}

func (f *fixture) StoreMessage(_ context.Context, msg intake.Message, body io.Reader) (spool.EnqueueResult, error) {
	a, from := msg.Mail, *msg.Pickup
	if f.storeErr != nil {
		return spool.EnqueueResult{}, f.storeErr
	}
	if f.overQuota {
		return spool.EnqueueResult{Targets: []spool.TargetResult{{Refusal: spool.OverQuota}}}, nil
	}
	if out, isDeferred := f.deferAll(a.Enqueue.Targets); isDeferred {
		return out, nil
	}
	b := f.db.Begin()
	from.Node = "n1"
	if err := from.Apply(b); err != nil {
		b.Discard()
		return spool.EnqueueResult{}, err
	}
	data, err := io.ReadAll(body)
	if err != nil || int64(len(data)) != a.Enqueue.Size {
		f.t.Errorf("the message has %d bytes, and is said to have %d: %v", len(data), a.Enqueue.Size, err)
	}
	f.stored, f.bodies = append(f.stored, a), append(f.bodies, string(data))
	return spool.EnqueueResult{ID: 1, Targets: make([]spool.TargetResult, len(a.Enqueue.Targets))}, b.Commit()
}

// start creates a new Collector, which simulates a restart.
func (f *fixture) start(c Config) {
	c.Dir = "/drop"
	resolver := forward.New(forward.Config{}, forward.Deps{Hostname: "mx.provider.example", Relay: relay.Reader{R: f.db}, Directory: directory.Reader{R: f.db},
		Now: func() mail.Time { return 1 }, Postmaster: func() mail.Address { return f.postmaster },
		PostmasterAccount: func() (*directory.Account, error) { return &directory.Account{Login: "postmaster"}, f.postmasterErr }})
	f.Collector = New(c, Deps{Host: host.Host{FS: f.fs}, Hostname: "mx.provider.example", Node: "n1", Queue: f, Relay: relay.Reader{R: f.db},
		Outbound: fakeChecker{}, Resolver: resolver, IsForgedHeader: func(field []byte) bool { return bytes.HasPrefix(field, []byte("X-Ours:")) },
		Admit: func() error { return nil }, Log: slog.New(slog.NewTextHandler(f.t.Output(), nil)), Metrics: metric.New(),
		ComposeBounce: func(o spool.PendingDSN, _ io.Reader) ([]byte, error) {
			return fmt.Appendf(nil, "<%s>, your mail to %s is not taken: %s\r\n", o.From, o.To[0].Address, o.To[0].Reply.Text), nil
		}})
	if err := f.MakeDir(); err != nil {
		f.t.Fatal(err)
	}
	f.loadRemoved()
}

func newFixture(t *testing.T, c Config) *fixture {
	t.Helper()
	db, err := kv.Open("rows", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	f := &fixture{t: t, db: db, postmaster: "boss@else.example", fs: &faultyFS{FS: host.MemFS(vfs.NewMem())}}
	f.fs.storedCount = func() int { return len(f.stored) }
	f.start(c)
	return f
}

// drop writes a pickup file as sendmail does.
func (f *fixture) drop(name, data string, to ...string) {
	f.t.Helper()
	file, err := maildrop.Encode(maildrop.Envelope{To: to}, []byte(data))
	if err == nil {
		err = host.WriteFile(f.fs, "/drop/"+name+maildrop.Suffix, file)
	}
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) remainingFiles() string {
	names, err := f.fs.List("/drop")
	if err != nil {
		f.t.Fatal(err)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

// recipients returns the recipients of all stored messages except bounces, in order.
func (f *fixture) recipients() (out []mail.Address) {
	for _, a := range f.stored {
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
	f := newFixture(t, Config{OutboundUsers: []string{"*"}})
	f.drop("a", "Subject: s\n\nhi", "info@else.example")
	f.storeErr = mail.Fail(mail.Unavailable, "no leader")
	f.scan(t.Context())
	if len(f.stored) != 0 || f.remainingFiles() != "a.mail" {
		t.Fatalf("without a leader %d are kept, and %q are left", len(f.stored), f.remainingFiles())
	}
	f.storeErr, f.fs.failRemove = nil, true
	f.scan(t.Context())
	f.start(Config{OutboundUsers: []string{"*"}}) // restart before the file could be removed
	f.scan(t.Context())
	if len(f.stored) != 1 || f.remainingFiles() != "a.mail" {
		t.Fatalf("%d are kept, and %q are left", len(f.stored), f.remainingFiles())
	}
	f.fs.failRemove = false
	f.start(Config{OutboundUsers: []string{"*"}})
	f.scan(t.Context())
	f.drop("b", "hi", "info@else.example")
	f.scan(t.Context())
	if len(f.stored) != 2 || f.remainingFiles() != "" {
		t.Fatalf("%d are kept, and %q are left", len(f.stored), f.remainingFiles())
	}
	var err error
	for name := range (relay.Reader{R: f.db}).PickedUpFiles("n1", &err) {
		if name != "b.mail" {
			t.Errorf("the record of %s still exists", name)
		}
	}
}

func TestMessageIsNormalized(t *testing.T) {
	f := newFixture(t, Config{OutboundUsers: []string{"root"}})
	f.drop("a", "From:\nDate: \nX-Ours: yes,\n really\nSubject: s\rBcc: secret@else.example,\n more\nX-Ours: no\r\n\r\nfirst\x00\nlast", "info@else.example", "root", "INFO@else.example")
	f.scan(t.Context())
	if len(f.bodies) != 1 {
		t.Fatal(f.remainingFiles())
	}
	data := f.bodies[0]
	if !strings.HasPrefix(data, "Received: by mx.provider.example (bsmtpd, from userid 0 (root));\r\n\t") || !strings.HasSuffix(data, "\r\nSubject: s\r\n\r\nfirst\r\nlast\r\n") {
		t.Errorf("%q", data)
	}
	for _, field := range []string{"\r\nFrom: <root@mx.provider.example>\r\n", "\r\nDate: ", "\r\nMessage-ID: <a@mx.provider.example>\r\n"} {
		if !strings.Contains(data, field) {
			t.Errorf("there is no %q in %q", field, data)
		}
		if name, _, _ := strings.Cut(field, ":"); strings.Count(data, name+":") != 1 {
			t.Errorf("header %q must occur exactly once in %q", name, data)
		}
	}
	e := f.stored[0].Enqueue
	if len(e.Targets) != 1 || len(e.Targets[0].To) != 3 || e.Targets[0].To[1].Address != "boss@else.example" || e.Envelope.From != "root@mx.provider.example" {
		t.Errorf("%+v", e)
	}
}

// On a new installation, cron sends mail to root before a postmaster address is configured.
func TestMailForRootIsKeptWithoutAPostmaster(t *testing.T) {
	f := newFixture(t, Config{})
	f.postmaster = ""
	f.drop("a", "cron: no such file", "root")
	f.scan(t.Context())
	if got := f.remainingFiles(); len(f.stored) != 1 || got != "" {
		t.Fatalf("%q are left, and %+v kept", got, f.stored)
	}
	if to := f.stored[0].Enqueue.Targets[0]; to.Queue != "mailbox/postmaster" || to.To[0].Address != "root@mx.provider.example" {
		t.Errorf("it went to %+v", to)
	}
}

// Creating the postmaster mailbox needs a leader. The bounce for mail rejected while there is none must not be
// lost.
func TestBounceWaitsForPostmasterMailbox(t *testing.T) {
	f := newFixture(t, Config{})
	f.postmaster = ""
	f.drop("a", "hi", "info@else.example")
	f.postmasterErr = mail.Fail(mail.Unavailable, "no leader")
	f.scan(t.Context())
	if got := f.remainingFiles(); got != "a.mail" || len(f.stored) != 0 {
		t.Errorf("without a leader %q are left, and %+v kept", got, f.stored)
	}
	f.postmasterErr = nil
	f.scan(t.Context())
	if got := f.remainingFiles(); got != "a.mail.refused" || len(f.stored) != 1 || f.stored[0].Enqueue.Targets[0].Queue != "mailbox/postmaster" {
		t.Errorf("%q are left, and %+v kept", got, f.stored)
	}
}

func TestOutboundMailRequiresPermission(t *testing.T) {
	f := newFixture(t, Config{OutboundUsers: []string{"www-data"}})
	f.drop("a", "hi", "info@else.example")
	f.drop("b", "hi", "info@else.example", "postmaster") // the postmaster address is also remote
	f.scan(t.Context())
	if got := f.remainingFiles(); len(f.stored) != 3 || got != "a.mail.refused rest-b.mail.refused" {
		t.Fatalf("%q are left, and %+v sent", got, f.stored)
	}
	bounces := 0
	for i, a := range f.stored { // mail for root goes to the postmaster
		if to := a.Enqueue.Targets[0].To[0].Address; to != "boss@else.example" {
			t.Errorf("%s gets %q", to, f.bodies[i])
		}
		if a.Enqueue.Envelope.From == "" {
			bounces++
			if want := "<root@mx.provider.example>, your mail to info@else.example is not taken: info@else.example: user root (0) is not allowed to send outbound mail; see relay.pickup.outbound_users\r\n"; f.bodies[i] != want {
				t.Errorf("the sender received %q", f.bodies[i])
			}
		}
	}
	if bounces != 2 {
		t.Errorf("got %d bounces, want 2", bounces)
	}
}

// A crash between queuing the bounce and renaming the file must not cause a second bounce.
func TestRejectedMailBouncesOnce(t *testing.T) {
	f := newFixture(t, Config{})
	f.drop("a", "hi", "info@else.example")
	f.storeErr = mail.Fail(mail.Unavailable, "no leader")
	f.scan(t.Context())
	if got := f.remainingFiles(); got != "a.mail" {
		t.Errorf("without a leader %q are left", got)
	}
	f.storeErr = nil
	for range 2 {
		f.scan(t.Context())
		if got := f.remainingFiles(); len(f.stored) != 1 || got != "a.mail.refused" {
			t.Fatalf("%q are left, and %+v sent", got, f.stored)
		}
		if err := f.fs.Rename("/drop/a.mail.refused", "/drop/a.mail"); err != nil {
			t.Fatal(err)
		}
		f.start(Config{})
	}
}

// fakeChecker is an OutboundChecker that refuses the listed recipients with the given reply codes.
type fakeChecker map[mail.Address]int

func (fakeChecker) CheckSender(context.Context, relay.Envelope, int64) error { return nil }

func (c fakeChecker) CheckRecipient(_ context.Context, _ relay.Envelope, to mail.Address) error {
	if code := c[to]; code != 0 {
		return &policy.Rejection{Code: code, Text: "no"}
	}
	return nil
}

// FollowsMX reports that the MX hosts of a listed recipient are elsewhere.
func (c fakeChecker) FollowsMX(_ context.Context, _ mail.Login, res *recipient.Result) bool {
	_, isListed := c[res.Address]
	return isListed && res.Account != nil
}

func (fakeChecker) CheckMessage(context.Context, relay.Envelope, policy.Message) (relay.OutboundResult, error) {
	return relay.OutboundResult{}, nil
}

// One recipient is deferred and another is rejected. The message is queued for the third immediately, and no
// recipient is lost if the node crashes right afterward.
func TestOneBadRecipientKeepsNothingFromTheOthers(t *testing.T) {
	const good, deferred, rejected = "a@good.example", "b@slow.example", "c@never.example"
	for _, crashes := range []bool{false, true} {
		c := Config{Account: "jansen"}
		f := newFixture(t, c)
		checker := fakeChecker{deferred: 450, rejected: 556}
		f.deps.Outbound = checker
		f.drop("a", "hi", good, deferred, rejected)
		if f.fs.failRemove = crashes; crashes { // crash immediately after queuing
			f.fs.failRename = true
		}
		f.scan(t.Context())
		f.fs.failRemove, f.fs.failRename = false, false
		f.start(c)
		f.deps.Outbound = checker
		f.scan(t.Context())
		if to, got := f.recipients(), f.remainingFiles(); !slices.Equal(to, []mail.Address{good}) || got != "a-1.mail rest-a.mail.refused" {
			t.Fatalf("it went to %v, and %q are left", to, got)
		}
		delete(checker, deferred)
		f.start(c)
		f.deps.Outbound = checker
		f.scan(t.Context())
		if to, got := f.recipients(), f.remainingFiles(); !slices.Equal(to, []mail.Address{good, deferred}) || got != "rest-a.mail.refused" {
			t.Fatalf("it went to %v, and %q are left", to, got)
		}
	}
}

func TestRecipientDeferredByRuleIsRetried(t *testing.T) {
	const good, ruled = "a@good.example", "b@ruled.example"
	c := Config{Account: "jansen"}
	f := newFixture(t, c)
	checker := fakeChecker{ruled: 451}
	f.deps.Outbound = fakeChecker{}
	f.deps.CheckRules = func(ctx context.Context, env rulebook.Mail) error {
		if env.FromAccount != "jansen" {
			t.Errorf("%+v", env)
		}
		return checker.CheckRecipient(ctx, relay.Envelope{}, env.To)
	}
	f.drop("a", "hi", good, ruled)
	f.scan(t.Context())
	if to := f.recipients(); !slices.Equal(to, []mail.Address{good}) {
		t.Fatalf("it went to %v, and %q are left", to, f.remainingFiles())
	}
	f.start(c)
	f.deps.Outbound, f.deps.CheckRules = fakeChecker{}, nil
	f.scan(t.Context())
	if to, got := f.recipients(), f.remainingFiles(); !slices.Equal(to, []mail.Address{good, ruled}) || got != "" {
		t.Fatalf("it went to %v, and %q are left", to, got)
	}
}

func TestOneBadFileStopsNoOther(t *testing.T) {
	f := newFixture(t, Config{OutboundUsers: []string{"*"}})
	for name, data := range map[string]string{"0": "", "1": "{}\n", "2": `{"bsmtpd":1,"to":["a@b.example"],"size":9}` + "\nhi", "3": `{"bsmtpd":2,"to":["a@b.example"],"size":2}` + "\nhi", strings.Repeat("4", 200): "x"} {
		if err := host.WriteFile(f.fs, "/drop/"+name+maildrop.Suffix, []byte(data)); err != nil {
			t.Fatal(err)
		}
	}
	if err := f.fs.MkdirAll("/drop/5.mail", 0o700); err != nil {
		t.Fatal(err)
	}
	f.drop("9", "hi", "info@else.example")
	f.scan(t.Context())
	if len(f.stored) != 1 || strings.Count(f.remainingFiles(), refusedSuffix) != 6 {
		t.Errorf("%d are kept, and %q are left", len(f.stored), f.remainingFiles())
	}
	f.overQuota = true
	f.drop("a", "hi", "info@else.example")
	f.scan(t.Context())
	if !strings.HasSuffix(f.remainingFiles(), " a.mail") {
		t.Errorf("a full account makes its mail wait; %q are left", f.remainingFiles())
	}
}

// sendmail reported success for these messages, so only the operator may remove them.
func TestRefusedMailStaysHoweverMuchThereIs(t *testing.T) {
	const many = 1500
	f := newFixture(t, Config{})
	for i := range many {
		f.drop(strconv.Itoa(i), "hi", "info@else.example")
	}
	for range 3 {
		f.scan(t.Context())
	}
	if got := strings.Count(f.remainingFiles(), refusedSuffix); got != many || len(f.stored) != maxBouncesPerHour {
		t.Errorf("%d of %d refused messages are left, and their sender was notified %d times", got, many, len(f.stored))
	}
}

func FuzzNormalizeMessage(f *testing.F) {
	f.Add([]byte("A: b\r\n c\r\rD\n\r\n.\r\n"))
	f.Fuzz(func(t *testing.T, data []byte) {
		out, _ := normalizeMessage(data, func(field []byte) bool { return bytes.HasPrefix(field, []byte("X")) })
		if bare := strings.ReplaceAll(string(out), "\r\n", ""); strings.ContainsAny(bare, "\r\n\x00") {
			t.Fatalf("%q became %q", data, out)
		}
		if again, _ := normalizeMessage(out, func([]byte) bool { return false }); !bytes.Equal(again, out) {
			t.Fatalf("%q became %q, and then %q", data, out, again)
		}
	})
}

func TestOnlyAnOutboundUsersMailFollowsAMovedMXRecord(t *testing.T) {
	for user, want := range map[string]spool.QueueName{"root": "out/office.example", "www": "account/office"} {
		f := newFixture(t, Config{OutboundUsers: []string{user}})
		f.deps.Outbound = fakeChecker{"info@office.example": 0}
		tx := f.db.Begin()
		directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "office"}}}}.Apply(tx, 1)
		directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "office.example", Login: "office"}}}}.Apply(tx, 1)
		if err := tx.Commit(); err != nil {
			t.Fatal(err)
		}
		f.drop("a", "hi", "info@office.example")
		f.scan(t.Context())
		if len(f.stored) != 1 || f.stored[0].Enqueue.Targets[0].Queue != want {
			t.Errorf("if %s may send outbound mail, root's is stored as %+v", user, f.stored)
		}
	}
}

func TestSubdomainsDoNotCaptureMailForLocalUsers(t *testing.T) {
	f := newFixture(t, Config{})
	tx := f.db.Begin()
	directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "office"}}}}.Apply(tx, 1)
	results, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: "provider.example", Login: "office", Subdomains: true}}}}.Apply(tx, 1)
	if err != nil || results[0].Err() != nil || tx.Commit() != nil {
		t.Fatal(results, err)
	}
	f.drop("a", "hi", "root")
	f.scan(t.Context())
	if len(f.stored) != 1 || f.stored[0].Enqueue.Targets[0].To[0].Address != f.postmaster {
		t.Errorf("stored %+v", f.stored)
	}
}

func TestTwoCustomersForwardsDoNotShareACopy(t *testing.T) {
	c := Config{OutboundUsers: []string{"root"}}
	f := newFixture(t, c)
	tx := f.db.Begin()
	_, err := relay.PutSRSKey{Secret: bytes.Repeat([]byte("k"), 32)}.Apply(tx, 1)
	for _, login := range []mail.Login{"jansen", "bakker"} {
		domain := mail.Domain(login + ".example")
		_, accountErr := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}}.Apply(tx, 1)
		_, domainErr := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: domain, Login: login}}}}.Apply(tx, 1)
		_, _, forwardErr := relay.PutForward{Login: login, From: mail.Address("info@" + domain), To: []mail.Address{mail.Address(login + "@else.example")}, MaxForwards: 1}.Apply(tx, 1)
		err = errors.Join(err, accountErr, domainErr, forwardErr)
	}
	if err := errors.Join(err, tx.Commit()); err != nil {
		t.Fatal(err)
	}
	f.drop("www", "From: eva@world.example\n\nhi", "info@jansen.example", "info@bakker.example")
	f.scan(t.Context())
	if len(f.stored) != 1 || len(f.stored[0].Copies) != 2 || f.remainingFiles() != "" {
		t.Fatalf("stored %+v, and %q are left", f.stored, f.remainingFiles())
	}
	for i, login := range []string{"jansen", "bakker"} {
		to, stored := f.stored[0].Enqueue.Targets[i].To, f.stored[0].Copies[i]
		if len(to) != 1 || string(to[0].Address) != login+"@else.example" {
			t.Errorf("the copy of %s goes to %+v", login, to)
		}
		if string(stored.Sender.Login) != login || stored.PrependHeaders != "Delivered-To: info@"+login+".example\r\n" {
			t.Errorf("the copy of %s is %+v", login, stored)
		}
	}
}

func TestAUserCannotNameAnotherSubmitter(t *testing.T) {
	f := newFixture(t, Config{OutboundUsers: []string{"root"}})
	file, err := maildrop.Encode(maildrop.Envelope{To: []string{"info@else.example"}, Submitter: &maildrop.User{Name: "root"}}, []byte("hi"))
	if err := errors.Join(err, host.WriteFile(f.fs, "/drop/www.mail", file)); err != nil {
		t.Fatal(err)
	}
	f.scan(t.Context())
	if to := f.recipients(); len(to) > 0 || !strings.Contains(f.remainingFiles(), refusedSuffix) {
		t.Errorf("it went to %v, and %q are left", to, f.remainingFiles())
	}
}

func TestUnreadableDirectoryIsAWarningUntilItReturns(t *testing.T) {
	f := newFixture(t, Config{})
	if err := f.fs.RemoveAll("/drop"); err != nil {
		t.Fatal(err)
	}
	f.scan(t.Context())
	if got := f.Warnings(); len(got) != 1 {
		t.Errorf("without the directory: %q", got)
	}
	if err := f.MakeDir(); err != nil {
		t.Fatal(err)
	}
	f.scan(t.Context())
	if got := f.Warnings(); got != nil {
		t.Errorf("with the directory: %q", got)
	}
}
