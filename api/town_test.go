package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/spool/history"
)

// town is an API server on real rows, with a node that applies commands at once.
type town struct {
	t      testing.TB
	server *Server
	admin  *client.Client // as on the admin socket
	tcp    *httptest.Server

	mu       sync.Mutex // guards what follows
	store    *kv.Store
	ids      uint64
	clock    time.Duration // added to the time of day
	ahead    time.Duration // of the spool's time, by which the API reads
	fail     error         // every command fails with it
	busy     map[mail.ID]bool
	limits   directory.Limits
	notReady []string
	refuses  error // why no new mail is taken in
	sources  []netip.Addr

	links     []string // that letters would have had
	older     error    // why nobody can log in
	noLetters error    // and why no letter has a link

	filter judge

	out *outside

	passed []history.Forward // released mail that went on
	behind bool              // a node knows no such mail
}

var _ Node = (*town)(nil)

func newTown(t testing.TB) *town {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	w := &town{t: t, store: store, limits: directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30}, busy: map[mail.ID]bool{}}
	w.out = &outside{mx: map[string][]*net.MX{}, addrs: map[string][]netip.Addr{}, banners: map[string]string{}}
	sys := host.System()
	w.server = New(testConfig(), Deps{
		Node: w, Mirror: glass{w}, Shop: stall{w}, SignIn: quickDesk{}, People: w, Gate: gate{w}, Guard: warder{w}, Events: crier{w}, Filter: &w.filter, Log: slog.New(slog.DiscardHandler), MailLog: metric.NewMailLog(slog.New(slog.DiscardHandler)), Metrics: metric.New(),
		Host:    host.Host{Net: w.out, DNS: w.out, FS: sys.FS, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }},
		DataDir: t.TempDir(), Name: "n1", Version: "test", Hostname: "mx1.provider.example",
		Sources: func() []netip.Addr { return w.sources }, NotReady: func() []string { return w.notReady }, Admit: func() error { return w.refuses },
	})
	socket := httptest.NewServer(w.server.admin)
	w.tcp = httptest.NewServer(w.server.tcp)
	if w.admin, err = client.URL(sys.Net, socket.URL, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		w.admin.Close()
		socket.Close()
		w.tcp.Close()
		w.server.resources.overview.Close()
		store.Close()
	})
	return w
}

// quickDesk keeps passwords in a form that costs nothing.
type quickDesk struct{}

func (quickDesk) GenerateSecret() string { return drawnSecret() }

func (quickDesk) HashPassword(_ context.Context, password string, _, _ bool) (pwhash.Hash, error) {
	return pwhash.NewScram(password, []byte("salt"), true)
}

func testConfig() Config {
	return Config{MaxConnections: 64, MaxImport: 8 << 20, ReadTimeout: time.Minute, WriteTimeout: time.Minute, ProbeTimeout: time.Minute}
}

// ProposeCommand implements command.Proposer.
func (w *town) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case relay.PutServer:
		return nil, w.PutServer(ctx, cmd)
	case relay.RemoveServer:
		return nil, w.RemoveServer(ctx, cmd)
	case relay.PutForward:
		return nil, w.PutForward(ctx, cmd)
	case relay.RemoveForward:
		return nil, w.RemoveForward(ctx, cmd)
	case credentials.Put:
		return w.PutSecrets(ctx, cmd)
	case credentials.Remove:
		return nil, w.RemoveSecret(ctx, cmd)
	case relay.PutDKIM:
		return w.PutDKIM(ctx, cmd)
	case relay.ChangeDKIM:
		return nil, w.ChangeDKIM(ctx, cmd)
	case relay.SetStatus:
		return nil, w.SetStatus(ctx, cmd)
	case directory.PutAccounts:
		return w.PutAccounts(ctx, cmd)
	case directory.PutDomains:
		return w.PutDomains(ctx, cmd)
	case directory.RemoveDomain:
		return nil, w.RemoveDomain(ctx, cmd)
	case directory.PurgeDomain:
		return nil, w.PurgeDomain(ctx, cmd)
	case spool.SetLifetimes:
		return nil, w.SetAges(ctx, cmd)
	case learned.ChangeRecipients:
		return w.ChangeRecipients(ctx, cmd)
	case spool.Trigger:
		return w.Trigger(ctx, cmd)
	case directory.Announce:
		return nil, w.Announce(ctx, cmd)
	case directory.WithdrawAnnouncement:
		return nil, w.Withdraw(ctx, cmd)
	case lists.Put:
		return w.PutLists(ctx, cmd)
	case policy.Put:
		return w.PutPolicy(ctx, cmd)
	case users.Put:
		return nil, w.PutPerson(ctx, cmd)
	case users.Remove:
		return nil, w.RemovePerson(ctx, cmd)
	case users.EndSessions:
		return w.Leave(ctx, cmd)
	case users.ViewAccount:
		return nil, w.Look(ctx, cmd)
	case users.ViewMessage:
		return nil, w.Open(ctx, cmd)
	case users.CountTOTPAttempt:
		return nil, w.TryFactor(ctx, cmd)
	case users.PutTOTP:
		return nil, w.PutFactor(ctx, cmd)
	case users.PutPasskey:
		return nil, w.PutPasskey(ctx, cmd)
	case users.RemovePasskey:
		return nil, w.RemovePasskey(ctx, cmd)
	case users.AssignPartner:
		return nil, w.Bring(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (w *town) PutServer(_ context.Context, c relay.PutServer) error {
	return w.apply(func(m *spool.Txn) error { _, _, err := c.Apply(m.Tx, m.Now); return err })
}

func (w *town) RemoveServer(_ context.Context, c relay.RemoveServer) error {
	return w.apply(func(m *spool.Txn) error { _, err := c.Apply(m.Tx); return err })
}

func (w *town) PutForward(_ context.Context, c relay.PutForward) error {
	return w.apply(func(m *spool.Txn) error { _, _, err := c.Apply(m.Tx, m.Now); return err })
}

func (w *town) RemoveForward(_ context.Context, c relay.RemoveForward) error {
	return w.apply(func(m *spool.Txn) error { _, err := c.Apply(m.Tx); return err })
}

func (w *town) PutSecrets(_ context.Context, c credentials.Put) (done []credentials.PutResult, err error) {
	err = w.apply(func(m *spool.Txn) error {
		done, err = c.Apply(m.Tx, m.Now, func(c relay.Client) (mail.Time, error) {
			a, err := directory.Reader{R: m.Tx}.Account(c.Login)
			if a == nil {
				return 0, errors.Join(mail.Fail(mail.NotFound, "no account"), err)
			}
			return a.Created, err
		})
		return err
	})
	return done, err
}

func (w *town) RemoveSecret(_ context.Context, c credentials.Remove) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx) })
}

func (w *town) Secrets() credentials.Reader { return credentials.Reader{R: w.store} }

func (w *town) PutDKIM(_ context.Context, c relay.PutDKIM) (selector string, err error) {
	return selector, w.apply(func(m *spool.Txn) error { selector, err = c.Apply(m.Tx, m.Now); return err })
}

func (w *town) ChangeDKIM(_ context.Context, c relay.ChangeDKIM) error {
	return w.apply(func(m *spool.Txn) error { _, err := c.Apply(m.Tx, m.Now, 5*24*time.Hour); return err })
}

func (w *town) SetStatus(_ context.Context, c relay.SetStatus) error {
	return w.apply(func(m *spool.Txn) error { _, err := c.Apply(m.Tx, m.Now); return err })
}

func (w *town) Relay() relay.Reader { return relay.Reader{R: w.store} }

func (w *town) ctx() context.Context { return w.t.Context() }

// apply runs a command in one batch.
func (w *town) apply(f func(m *spool.Txn) error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.fail != nil {
		return w.fail
	}
	batch := w.store.Begin()
	tx := kv.NewOverlay(batch)
	m := &spool.Txn{Tx: tx, Now: mail.At(time.Now().Add(w.clock + w.ahead)), Settings: spool.DefaultSettings(),
		NewID: func() mail.ID { w.ids++; return mail.NewID(w.ids, 0) }}
	m.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		login := q.Login()
		a, err := directory.Reader{R: tx}.Account(login)
		if err != nil || a == nil {
			return spool.TargetResult{Refusal: spool.NoAccount}, err
		}
		if q.IsQuarantine() {
			return spool.TargetResult{}, nil
		}
		ok, err := quota.Charge(tx, login, size, w.limits.QuotaOf(a))
		if ok || err != nil {
			return spool.TargetResult{}, err
		}
		return spool.TargetResult{Refusal: spool.OverQuota}, nil
	}
	m.Refund = func(q spool.QueueName, bytes, n int64) error {
		if q.IsQuarantine() {
			return nil
		}
		return quota.Refund(tx, q.Login(), bytes, n)
	}
	if err := f(m); err != nil {
		batch.Discard()
		return err
	}
	if err := tx.Apply(); err != nil {
		return err
	}
	return batch.Commit()
}

func (w *town) PutAccounts(_ context.Context, c directory.PutAccounts) (out []directory.PutResult, err error) {
	return out, w.apply(func(m *spool.Txn) error { out, err = c.Apply(m.Tx, m.Now); return err })
}

func (w *town) PutDomains(_ context.Context, c directory.PutDomains) (out []directory.PutResult, err error) {
	return out, w.apply(func(m *spool.Txn) error { out, err = c.Apply(m.Tx, m.Now); return err })
}

func (w *town) RemoveAccount(_ context.Context, c directory.RemoveAccount) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) RemoveDomain(_ context.Context, c directory.RemoveDomain) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

// The tests in cluster/machine and the stories in cmd/bsmtpd cover these three.
func (w *town) CheckDomainRetention() error                              { return nil }
func (w *town) PurgeDomain(context.Context, directory.PurgeDomain) error { return nil }
func (w *town) Reassign(context.Context, spool.Reassign) (spool.ReassignResult, error) {
	return spool.ReassignResult{}, nil
}

func (w *town) SetAges(_ context.Context, c spool.SetLifetimes) error {
	return w.apply(func(m *spool.Txn) error {
		d, err := directory.Reader{R: m.Tx}.Domain(c.Domain)
		if err == nil {
			_, _, err = c.Apply(m, spool.AccountQueue(d.Login), d.Created)
		}
		return err
	})
}

func (w *town) Learned() learned.Reader { return learned.Reader{R: w.store} }

func (w *town) ChangeRecipients(_ context.Context, c learned.ChangeRecipients) (done learned.ChangeResult, err error) {
	return done, w.apply(func(m *spool.Txn) error {
		d, err := directory.Reader{R: m.Tx}.Domain(c.Domain)
		if err == nil {
			done, err = c.Apply(m.Tx, m.Now, d.Login)
		}
		return err
	})
}

func (w *town) Login(_ context.Context, e directory.Event) (out directory.EventResult, err error) {
	return out, w.apply(func(m *spool.Txn) error {
		if out, err = e.Apply(m.Tx, m.Now, 0); err != nil || !out.TriggersPush {
			return err
		}
		out.Debounced, out.Queued, err = m.LoginTrigger(spool.AccountQueue(out.Login))
		return err
	})
}

func (w *town) Act(_ context.Context, c spool.Act) (out spool.ActResult, err error) {
	err = w.apply(func(m *spool.Txn) error {
		var busy []spool.Item
		var free []spool.Item
		for _, it := range c.Items {
			if w.busy[it.ID] {
				busy = append(busy, it)
			} else {
				free = append(free, it)
			}
		}
		c.Items = free
		out, err = c.Apply(m)
		out.Busy = append(out.Busy, busy...)
		if err == nil {
			err = directory.AuditRecord{By: c.By, Action: "queue " + c.Action.String(), Object: strings.TrimSpace(fmt.Sprint(out.Done, " ", c.Filter)), Reason: c.Reason}.Apply(m.Tx, m.Now)
		}
		return err
	})
	if err == nil && len(out.Busy) > 0 {
		err = mail.Fail(mail.Conflict, "busy")
	}
	return out, err
}

func (w *town) HoldQueue(_ context.Context, c spool.HoldQueue) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m) })
}

func (w *town) Trigger(_ context.Context, c spool.Trigger) (out spool.TriggerResult, err error) {
	return out, w.apply(func(m *spool.Txn) error { out, err = c.Apply(m); return err })
}

func (w *town) Suspend(_ context.Context, c spool.Suspend) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m) })
}

func (w *town) CheckAnnounceSupport() error { return nil }

func (w *town) Announce(_ context.Context, c directory.Announce) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) Withdraw(_ context.Context, c directory.WithdrawAnnouncement) error {
	return w.apply(func(m *spool.Txn) error { return c.Apply(m.Tx, m.Now) })
}

func (w *town) PutLists(_ context.Context, c lists.Put) (out []lists.PutResult, err error) {
	return out, w.apply(func(m *spool.Txn) error {
		out, err = c.Apply(m.Tx, m.Now, func(login mail.Login, _ mail.Domain) error {
			a, err := directory.Reader{R: m.Tx}.Account(login)
			_, err = endpoint.RequireFound(a, err, "account", login)
			return err
		})
		return err
	})
}

func (w *town) PutPolicy(_ context.Context, c policy.Put) (out policy.PutResult, err error) {
	return out, w.apply(func(m *spool.Txn) error {
		if out, err = c.Apply(m.Tx); err == nil && !w.behind {
			_, err = c.MarkEnforced(m.Tx, out)
		}
		return err
	})
}

func (w *town) Policy() policy.Reader { return policy.Reader{R: w.store} }

func (w *town) ReleaseQuarantine(_ context.Context, c spool.ReleaseQuarantine) (out spool.ActResult, err error) {
	return out, w.apply(func(m *spool.Txn) error { out, err = c.Apply(m); return err })
}

func (w *town) SupportsQuarantineForward() bool { return !w.behind }

func (w *town) ForwardQuarantined(_ context.Context, c spool.ForwardQuarantined, h history.Arrival) (out spool.EnqueueResult, err error) {
	w.passed = append(w.passed, h.Forwards...)
	return out, w.apply(func(m *spool.Txn) error {
		a, err := c.Prepare(m)
		if err == nil {
			out, err = m.EnqueueFiltered(a, nil)
		}
		if err == nil {
			err = c.Complete(m, out.ID)
		}
		return err
	})
}

func (w *town) Lists() lists.Reader { return lists.Reader{R: w.store} }

func (w *town) Folders() folders.Reader { return folders.Reader{R: w.store} }

func (w *town) Spool() spool.Reader { return spool.Reader{R: w.store} }

func (w *town) Directory() directory.Reader {
	return directory.Reader{R: w.store, ProviderDomains: []mail.Domain{"provider.example"}}
}

func (w *town) Quota() quota.Reader { return quota.Reader{R: w.store} }

func (w *town) History() history.Reader { return history.Reader{R: w.store} }

// Now is not moved by clock: that makes mail older, not the day later.
func (w *town) Now() mail.Time { return mail.At(time.Now()).Add(w.ahead) }

func (w *town) Settings() (spool.Settings, directory.Limits) {
	return spool.DefaultSettings(), w.limits
}

// The verbs of tests.

// account adds an account with a domain "<login>.example" and a fixed address.
func (w *town) account(login string, address ...string) {
	w.t.Helper()
	if _, err := w.admin.AddAccount(w.ctx(), wire.Account{Login: mail.Login(login), Addresses: address}); err != nil {
		w.t.Fatal(err)
	}
	if _, err := w.admin.AddDomain(w.ctx(), wire.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}); err != nil {
		w.t.Fatal(err)
	}
}

// mail queues a message, which arrived some time ago; the ID.
func (w *town) mail(queue, from, to string, size int, age time.Duration) string {
	w.t.Helper()
	w.clock = -age
	defer func() { w.clock = 0 }()
	return w.post(queue, from, to, "Subject: test\r\n\r\n"+strings.Repeat("x", max(0, size-17)))
}

// postText queues a text from Anna; the ID.
func (w *town) postText(queue, text string) string {
	w.t.Helper()
	return w.post(queue, "anna@example.net", "x@y.example", text)
}

func (w *town) post(queue, from, to, text string) string {
	w.t.Helper()
	var out spool.EnqueueResult
	if err := w.apply(func(m *spool.Txn) (err error) {
		out, err = m.EnqueueFiltered(arriving(spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(from)}, Size: int64(len(text)),
			Targets: []spool.Target{{Queue: spool.QueueName(queue), To: []mail.Recipient{{Address: mail.Address(to)}}}}}), []byte(text))
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
	if out.ID == 0 {
		w.t.Fatalf("mail was refused: %+v", out)
	}
	return out.ID.String()
}

// arriving is a message that the filter has let in: where it is kept from somebody, for a year.
func arriving(m spool.Enqueue) spool.EnqueueFiltered {
	a := spool.EnqueueFiltered{Enqueue: m}
	for range m.Targets {
		a.Copies = append(a.Copies, spool.Copy{Expires: mail.At(time.Now().AddDate(1, 0, 0)), QuarantineLimit: 1 << 30})
	}
	return a
}

// attempt is a session that failed with words.
func (w *town) attempt(queue, words string, ago time.Duration) {
	w.t.Helper()
	w.clock = -ago
	defer func() { w.clock = 0 }()
	q := spool.QueueName(queue)
	if err := w.apply(func(m *spool.Txn) error {
		if _, err := (spool.Claim{Queue: q, Node: "n1", Session: 7, Until: m.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(m); err != nil {
			return err
		}
		_, err := spool.Finish{Queue: q, Session: 7, Outcome: spool.OutcomeFailed, Began: m.Now, Reason: words, Remote: "192.0.2.10:25", Cause: spool.CauseTimer}.Apply(m)
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

// rows collects a list.
func collect[T any](t testing.TB, seq func(func(T, error) bool)) []T {
	t.Helper()
	var out []T
	for v, err := range seq {
		if err != nil {
			t.Fatal(err)
		}
		out = append(out, v)
	}
	return out
}

func wantKind(t testing.TB, err error, kind mail.Kind, word string) {
	t.Helper()
	if err == nil || mail.KindOf(err) != kind || !strings.Contains(err.Error(), word) {
		t.Fatalf("got %v (%v), want %v with %q", err, mail.KindOf(err), kind, word)
	}
}

// raw makes a call without the client.
func (w *town) raw(url, method, path, body string, header ...string) (int, string) {
	w.t.Helper()
	req, err := http.NewRequestWithContext(w.ctx(), method, url+path, strings.NewReader(body))
	if err != nil {
		w.t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		w.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		w.t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// do is one request to a handler without a network.
func do(h http.Handler, method, path, body string) (int, string) {
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, httptest.NewRequest(method, path, strings.NewReader(body)))
	return rec.Code, rec.Body.String()
}

// outside is the world that explanations ask: customers' servers and DNS.
type outside struct {
	mx      map[string][]*net.MX
	none    string // a domain that does not exist; of others DNS says only that they have no records
	addrs   map[string][]netip.Addr
	banners map[string]string // address:port → banner; "" hangs
	dialled []string
	mu      sync.Mutex
}

func (o *outside) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}

func (o *outside) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (o *outside) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if network == "unix" {
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	o.mu.Lock()
	o.dialled = append(o.dialled, fmt.Sprint(local, " ", address))
	o.mu.Unlock()
	banner, ok := o.banners[address]
	if !ok {
		return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("connection refused")}
	}
	here, there := net.Pipe()
	go func() {
		defer there.Close()
		if banner != "" {
			io.WriteString(there, banner+"\r\n")
		}
		io.Copy(io.Discard, there)
	}()
	return here, nil
}

func (o *outside) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if mx, ok := o.mx[domain]; ok {
		return mx, false, nil
	}
	if domain == o.none {
		return nil, false, host.NotFoundError(domain, host.ErrNoName)
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: domain, IsNotFound: true}
}

func (o *outside) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if a, ok := o.addrs[name]; ok {
		return a, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (o *outside) TXT(context.Context, string) ([]string, error) { return nil, errors.ErrUnsupported }

func (o *outside) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, errors.ErrUnsupported
}

// setDeps changes the server's dependencies and resets the handlers' in-memory state. No request may be running.
func (w *town) setDeps(change func(*Deps)) {
	change(&w.server.deps)
	w.resetHandlers()
}

// resetHandlers rebuilds the handlers in place, without their caches and rate limits.
func (w *town) resetHandlers() {
	w.server.resources.overview.Close()
	w.server.connectResources()
}
