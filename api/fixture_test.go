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

// fixture is an API server with a real state store and a fake node that applies commands immediately.
type fixture struct {
	t      testing.TB
	server *Server
	admin  *client.Client // a client of the admin socket's handler
	tcp    *httptest.Server

	mu            sync.Mutex // guards the fields below
	store         *kv.Store
	lastID        uint64
	commandOffset time.Duration // added to the time of commands only
	clockOffset   time.Duration // added to both Now and the time of commands
	commandErr    error         // if set, every command fails with it
	busy          map[mail.ID]bool
	limits        directory.Limits
	notReady      []string
	admitErr      error // returned by Deps.Admit
	sources       []netip.Addr

	links     []string // login links that would have been mailed
	loginErr  error    // returned by Ready; blocks all logins
	noticeErr error    // returned by CheckLoginLinks

	filter fakeFilter

	net *fakeNetwork

	forwarded  []history.Forward // forwards of mail released from quarantine
	hasOldNode bool              // simulates a node at an older protocol version
}

var _ Node = (*fixture)(nil)

func newFixture(t testing.TB) *fixture {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 4 << 20, MemTableBytes: 4 << 20})
	if err != nil {
		t.Fatal(err)
	}
	fx := &fixture{t: t, store: store, limits: directory.Limits{Quota: 20 << 20, QuotaFiltered: 1 << 30}, busy: map[mail.ID]bool{}}
	fx.net = &fakeNetwork{mx: map[string][]*net.MX{}, addrs: map[string][]netip.Addr{}, banners: map[string]string{}}
	sys := host.System()
	fx.server = New(testConfig(), Deps{
		Node: fx, Mirror: fakeMirror{fx}, Orders: fakeOrders{fx}, Hasher: fastHasher{}, Users: fx, Auth: fakeAuthenticator{fx}, Port25: fakePort25{fx}, Events: fakeEvents{fx}, Filter: &fx.filter, Log: slog.New(slog.DiscardHandler), MailLog: metric.NewMailLog(slog.New(slog.DiscardHandler)), Metrics: metric.New(),
		Host:    host.Host{Net: fx.net, DNS: fx.net, FS: sys.FS, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }},
		DataDir: t.TempDir(), Name: "n1", Version: "test", Hostname: "mx1.provider.example",
		PushSourceIPs: func() []netip.Addr { return fx.sources }, NotReady: func() []string { return fx.notReady }, Admit: func() error { return fx.admitErr },
	})
	socket := httptest.NewServer(fx.server.admin)
	fx.tcp = httptest.NewServer(fx.server.tcp)
	if fx.admin, err = client.URL(sys.Net, socket.URL, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		fx.admin.Close()
		socket.Close()
		fx.tcp.Close()
		fx.server.resources.overview.Close()
		store.Close()
	})
	return fx
}

// fastHasher hashes passwords with cheap parameters.
type fastHasher struct{}

func (fastHasher) GenerateSecret() string { return nextSecret() }

func (fastHasher) HashPassword(_ context.Context, password string, _, _ bool) (pwhash.Hash, error) {
	return pwhash.NewScram(password, []byte("salt"), true)
}

func testConfig() Config {
	return Config{MaxConnections: 64, MaxImport: 8 << 20, ReadTimeout: time.Minute, WriteTimeout: time.Minute, ProbeTimeout: time.Minute}
}

// ProposeCommand implements command.Proposer.
func (fx *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case relay.PutServer:
		return nil, fx.PutServer(ctx, cmd)
	case relay.RemoveServer:
		return nil, fx.RemoveServer(ctx, cmd)
	case relay.PutForward:
		return nil, fx.PutForward(ctx, cmd)
	case relay.RemoveForward:
		return nil, fx.RemoveForward(ctx, cmd)
	case credentials.Put:
		return fx.PutSecrets(ctx, cmd)
	case credentials.Remove:
		return nil, fx.RemoveSecret(ctx, cmd)
	case relay.PutDKIM:
		return fx.PutDKIM(ctx, cmd)
	case relay.ChangeDKIM:
		return nil, fx.ChangeDKIM(ctx, cmd)
	case relay.SetStatus:
		return nil, fx.SetStatus(ctx, cmd)
	case directory.PutAccounts:
		return fx.PutAccounts(ctx, cmd)
	case directory.PutDomains:
		return fx.PutDomains(ctx, cmd)
	case directory.RemoveDomain:
		return nil, fx.RemoveDomain(ctx, cmd)
	case directory.PurgeDomain:
		return nil, fx.PurgeDomain(ctx, cmd)
	case spool.SetLifetimes:
		return nil, fx.SetLifetimes(ctx, cmd)
	case learned.ChangeRecipients:
		return fx.ChangeRecipients(ctx, cmd)
	case spool.Trigger:
		return fx.Trigger(ctx, cmd)
	case directory.Announce:
		return nil, fx.Announce(ctx, cmd)
	case directory.WithdrawAnnouncement:
		return nil, fx.WithdrawAnnouncement(ctx, cmd)
	case lists.Put:
		return fx.PutLists(ctx, cmd)
	case policy.Put:
		return fx.PutPolicy(ctx, cmd)
	case users.Put:
		return nil, fx.PutUser(ctx, cmd)
	case users.Remove:
		return nil, fx.RemoveUser(ctx, cmd)
	case users.EndSessions:
		return fx.EndSessions(ctx, cmd)
	case users.ViewAccount:
		return nil, fx.ViewAccount(ctx, cmd)
	case users.ViewMessage:
		return nil, fx.ViewMessage(ctx, cmd)
	case users.CountTOTPAttempt:
		return nil, fx.CountTOTPAttempt(ctx, cmd)
	case users.PutTOTP:
		return nil, fx.PutTOTP(ctx, cmd)
	case users.PutPasskey:
		return nil, fx.PutPasskey(ctx, cmd)
	case users.RemovePasskey:
		return nil, fx.RemovePasskey(ctx, cmd)
	case users.AssignPartner:
		return nil, fx.AssignPartner(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (fx *fixture) PutServer(_ context.Context, c relay.PutServer) error {
	return fx.apply(func(txn *spool.Txn) error { _, _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveServer(_ context.Context, c relay.RemoveServer) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx); return err })
}

func (fx *fixture) PutForward(_ context.Context, c relay.PutForward) error {
	return fx.apply(func(txn *spool.Txn) error { _, _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveForward(_ context.Context, c relay.RemoveForward) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx); return err })
}

func (fx *fixture) PutSecrets(_ context.Context, c credentials.Put) (done []credentials.PutResult, err error) {
	err = fx.apply(func(txn *spool.Txn) error {
		done, err = c.Apply(txn.Tx, txn.Now, func(c relay.Client) (mail.Time, error) {
			a, err := directory.Reader{R: txn.Tx}.Account(c.Login)
			if a == nil {
				return 0, errors.Join(mail.Fail(mail.NotFound, "no account"), err)
			}
			return a.Created, err
		})
		return err
	})
	return done, err
}

func (fx *fixture) RemoveSecret(_ context.Context, c credentials.Remove) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx) })
}

func (fx *fixture) Credentials() credentials.Reader { return credentials.Reader{R: fx.store} }

func (fx *fixture) PutDKIM(_ context.Context, c relay.PutDKIM) (selector string, err error) {
	return selector, fx.apply(func(txn *spool.Txn) error { selector, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) ChangeDKIM(_ context.Context, c relay.ChangeDKIM) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx, txn.Now, 5*24*time.Hour); return err })
}

func (fx *fixture) SetStatus(_ context.Context, c relay.SetStatus) error {
	return fx.apply(func(txn *spool.Txn) error { _, err := c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) Relay() relay.Reader { return relay.Reader{R: fx.store} }

func (fx *fixture) ctx() context.Context { return fx.t.Context() }

// apply runs a command in one batch.
func (fx *fixture) apply(f func(txn *spool.Txn) error) error {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	if fx.commandErr != nil {
		return fx.commandErr
	}
	batch := fx.store.Begin()
	tx := kv.NewOverlay(batch)
	txn := &spool.Txn{Tx: tx, Now: mail.At(time.Now().Add(fx.commandOffset + fx.clockOffset)), Settings: spool.DefaultSettings(),
		NewID: func() mail.ID { fx.lastID++; return mail.NewID(fx.lastID, 0) }}
	txn.Charge = func(q spool.QueueName, size int64) (spool.TargetResult, error) {
		login := q.Login()
		a, err := directory.Reader{R: tx}.Account(login)
		if err != nil || a == nil {
			return spool.TargetResult{Refusal: spool.NoAccount}, err
		}
		if q.IsQuarantine() {
			return spool.TargetResult{}, nil
		}
		ok, err := quota.Charge(tx, login, size, fx.limits.QuotaOf(a))
		if ok || err != nil {
			return spool.TargetResult{}, err
		}
		return spool.TargetResult{Refusal: spool.OverQuota}, nil
	}
	txn.Refund = func(q spool.QueueName, bytes, n int64) error {
		if q.IsQuarantine() {
			return nil
		}
		return quota.Refund(tx, q.Login(), bytes, n)
	}
	if err := f(txn); err != nil {
		batch.Discard()
		return err
	}
	if err := tx.Apply(); err != nil {
		return err
	}
	return batch.Commit()
}

func (fx *fixture) PutAccounts(_ context.Context, c directory.PutAccounts) (out []directory.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) PutDomains(_ context.Context, c directory.PutDomains) (out []directory.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn.Tx, txn.Now); return err })
}

func (fx *fixture) RemoveAccount(_ context.Context, c directory.RemoveAccount) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) RemoveDomain(_ context.Context, c directory.RemoveDomain) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

// CheckDomainRetention and the next two methods are stubs. The tests in cluster/machine and cmd/bsmtpd cover them.
func (fx *fixture) CheckDomainRetention() error                              { return nil }
func (fx *fixture) PurgeDomain(context.Context, directory.PurgeDomain) error { return nil }
func (fx *fixture) Reassign(context.Context, spool.Reassign) (spool.ReassignResult, error) {
	return spool.ReassignResult{}, nil
}

func (fx *fixture) SetLifetimes(_ context.Context, c spool.SetLifetimes) error {
	return fx.apply(func(txn *spool.Txn) error {
		d, err := directory.Reader{R: txn.Tx}.Domain(c.Domain)
		if err == nil {
			_, _, err = c.Apply(txn, spool.AccountQueue(d.Login), d.Created)
		}
		return err
	})
}

func (fx *fixture) Learned() learned.Reader { return learned.Reader{R: fx.store} }

func (fx *fixture) ChangeRecipients(_ context.Context, c learned.ChangeRecipients) (done learned.ChangeResult, err error) {
	return done, fx.apply(func(txn *spool.Txn) error {
		d, err := directory.Reader{R: txn.Tx}.Domain(c.Domain)
		if err == nil {
			done, err = c.Apply(txn.Tx, txn.Now, d.Login)
		}
		return err
	})
}

func (fx *fixture) Login(_ context.Context, e directory.Event) (out directory.EventResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		if out, err = e.Apply(txn.Tx, txn.Now, 0); err != nil || !out.TriggersPush {
			return err
		}
		out.Debounced, out.Queued, err = txn.LoginTrigger(spool.AccountQueue(out.Login))
		return err
	})
}

func (fx *fixture) Act(_ context.Context, c spool.Act) (out spool.ActResult, err error) {
	err = fx.apply(func(txn *spool.Txn) error {
		var busy []spool.Item
		var free []spool.Item
		for _, it := range c.Items {
			if fx.busy[it.ID] {
				busy = append(busy, it)
			} else {
				free = append(free, it)
			}
		}
		c.Items = free
		out, err = c.Apply(txn)
		out.Busy = append(out.Busy, busy...)
		if err == nil {
			err = directory.AuditRecord{By: c.By, Action: "queue " + c.Action.String(), Object: strings.TrimSpace(fmt.Sprint(out.Done, " ", c.Filter)), Reason: c.Reason}.Apply(txn.Tx, txn.Now)
		}
		return err
	})
	if err == nil && len(out.Busy) > 0 {
		err = mail.Fail(mail.Conflict, "busy")
	}
	return out, err
}

func (fx *fixture) HoldQueue(_ context.Context, c spool.HoldQueue) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn) })
}

func (fx *fixture) Trigger(_ context.Context, c spool.Trigger) (out spool.TriggerResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn); return err })
}

func (fx *fixture) Suspend(_ context.Context, c spool.Suspend) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn) })
}

func (fx *fixture) CheckAnnounceSupport() error { return nil }

func (fx *fixture) Announce(_ context.Context, c directory.Announce) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) WithdrawAnnouncement(_ context.Context, c directory.WithdrawAnnouncement) error {
	return fx.apply(func(txn *spool.Txn) error { return c.Apply(txn.Tx, txn.Now) })
}

func (fx *fixture) PutLists(_ context.Context, c lists.Put) (out []lists.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		out, err = c.Apply(txn.Tx, txn.Now, func(login mail.Login, _ mail.Domain) error {
			a, err := directory.Reader{R: txn.Tx}.Account(login)
			_, err = endpoint.RequireFound(a, err, "account", login)
			return err
		})
		return err
	})
}

func (fx *fixture) PutPolicy(_ context.Context, c policy.Put) (out policy.PutResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error {
		if out, err = c.Apply(txn.Tx); err == nil && !fx.hasOldNode {
			_, err = c.MarkEnforced(txn.Tx, out)
		}
		return err
	})
}

func (fx *fixture) Policy() policy.Reader { return policy.Reader{R: fx.store} }

func (fx *fixture) ReleaseQuarantine(_ context.Context, c spool.ReleaseQuarantine) (out spool.ActResult, err error) {
	return out, fx.apply(func(txn *spool.Txn) error { out, err = c.Apply(txn); return err })
}

func (fx *fixture) SupportsQuarantineForward() bool { return !fx.hasOldNode }

func (fx *fixture) ForwardQuarantined(_ context.Context, c spool.ForwardQuarantined, h history.Arrival) (out spool.EnqueueResult, err error) {
	fx.forwarded = append(fx.forwarded, h.Forwards...)
	return out, fx.apply(func(txn *spool.Txn) error {
		a, err := c.Prepare(txn)
		if err == nil {
			out, err = txn.EnqueueFiltered(a, nil)
		}
		if err == nil {
			err = c.Complete(txn, out.ID)
		}
		return err
	})
}

func (fx *fixture) Lists() lists.Reader { return lists.Reader{R: fx.store} }

func (fx *fixture) Folders() folders.Reader { return folders.Reader{R: fx.store} }

func (fx *fixture) Spool() spool.Reader { return spool.Reader{R: fx.store} }

func (fx *fixture) Directory() directory.Reader {
	return directory.Reader{R: fx.store, ProviderDomains: []mail.Domain{"provider.example"}}
}

func (fx *fixture) Quota() quota.Reader { return quota.Reader{R: fx.store} }

func (fx *fixture) History() history.Reader { return history.Reader{R: fx.store} }

// Now returns the fixture's time. It ignores commandOffset, which backdates records without moving the clock.
func (fx *fixture) Now() mail.Time { return mail.At(time.Now()).Add(fx.clockOffset) }

func (fx *fixture) Settings() (spool.Settings, directory.Limits) {
	return spool.DefaultSettings(), fx.limits
}

// Test helpers.

// addAccount adds an account with a domain "<login>.example" and a fixed address.
func (fx *fixture) addAccount(login string, address ...string) {
	fx.t.Helper()
	if _, err := fx.admin.AddAccount(fx.ctx(), wire.Account{Login: mail.Login(login), Addresses: address}); err != nil {
		fx.t.Fatal(err)
	}
	if _, err := fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}); err != nil {
		fx.t.Fatal(err)
	}
}

// enqueue queues a message with the given size and age, and returns its ID.
func (fx *fixture) enqueue(queue, from, to string, size int, age time.Duration) string {
	fx.t.Helper()
	fx.commandOffset = -age
	defer func() { fx.commandOffset = 0 }()
	return fx.enqueueMessage(queue, from, to, "Subject: test\r\n\r\n"+strings.Repeat("x", max(0, size-17)))
}

// enqueueBody queues text as a message from anna@example.net, and returns its ID.
func (fx *fixture) enqueueBody(queue, text string) string {
	fx.t.Helper()
	return fx.enqueueMessage(queue, "anna@example.net", "x@y.example", text)
}

func (fx *fixture) enqueueMessage(queue, from, to, text string) string {
	fx.t.Helper()
	var out spool.EnqueueResult
	if err := fx.apply(func(txn *spool.Txn) (err error) {
		out, err = txn.EnqueueFiltered(asFiltered(spool.Enqueue{Envelope: mail.Envelope{From: mail.Address(from)}, Size: int64(len(text)),
			Targets: []spool.Target{{Queue: spool.QueueName(queue), To: []mail.Recipient{{Address: mail.Address(to)}}}}}), []byte(text))
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
	if out.ID == 0 {
		fx.t.Fatalf("mail was refused: %+v", out)
	}
	return out.ID.String()
}

// asFiltered wraps m as a filtered message whose quarantined copies expire after a year.
func asFiltered(m spool.Enqueue) spool.EnqueueFiltered {
	a := spool.EnqueueFiltered{Enqueue: m}
	for range m.Targets {
		a.Copies = append(a.Copies, spool.Copy{Expires: mail.At(time.Now().AddDate(1, 0, 0)), QuarantineLimit: 1 << 30})
	}
	return a
}

// failAttempt records a delivery attempt that failed with reason, the given time ago.
func (fx *fixture) failAttempt(queue, reason string, ago time.Duration) {
	fx.t.Helper()
	fx.commandOffset = -ago
	defer func() { fx.commandOffset = 0 }()
	q := spool.QueueName(queue)
	if err := fx.apply(func(txn *spool.Txn) error {
		if _, err := (spool.Claim{Queue: q, Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
			return err
		}
		_, err := spool.Finish{Queue: q, Session: 7, Outcome: spool.OutcomeFailed, Began: txn.Now, Reason: reason, Remote: "192.0.2.10:25", Cause: spool.CauseTimer}.Apply(txn)
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
}

// collect returns all values of seq, and fails the test on an error.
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

// rawRequest sends an HTTP request without the API client, and returns the status and body.
func (fx *fixture) rawRequest(url, method, path, body string, header ...string) (int, string) {
	fx.t.Helper()
	req, err := http.NewRequestWithContext(fx.ctx(), method, url+path, strings.NewReader(body))
	if err != nil {
		fx.t.Fatal(err)
	}
	for i := 0; i+1 < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		fx.t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		fx.t.Fatal(err)
	}
	return resp.StatusCode, string(b)
}

// serveRequest calls a handler directly, and returns the status and body.
func serveRequest(h http.Handler, method, path, body string) (int, string) {
	rec := httptest.NewRecorder()
	h.ServeHTTP(rec, httptest.NewRequest(method, path, strings.NewReader(body)))
	return rec.Code, rec.Body.String()
}

// fakeNetwork simulates DNS and customers' servers for diagnostics.
type fakeNetwork struct {
	mx       map[string][]*net.MX
	nxDomain string // returns NXDOMAIN; other unknown domains merely have no records
	addrs    map[string][]netip.Addr
	banners  map[string]string // address:port → banner; "" hangs
	dialled  []string
	mu       sync.Mutex
}

func (n *fakeNetwork) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}

func (n *fakeNetwork) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (n *fakeNetwork) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if network == "unix" {
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	n.mu.Lock()
	n.dialled = append(n.dialled, fmt.Sprint(local, " ", address))
	n.mu.Unlock()
	banner, ok := n.banners[address]
	if !ok {
		return nil, &net.OpError{Op: "dial", Net: network, Err: errors.New("connection refused")}
	}
	clientConn, serverConn := net.Pipe()
	go func() {
		defer serverConn.Close()
		if banner != "" {
			io.WriteString(serverConn, banner+"\r\n")
		}
		io.Copy(io.Discard, serverConn)
	}()
	return clientConn, nil
}

func (n *fakeNetwork) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if mx, ok := n.mx[domain]; ok {
		return mx, false, nil
	}
	if domain == n.nxDomain {
		return nil, false, host.NotFoundError(domain, host.ErrNoName)
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: domain, IsNotFound: true}
}

func (n *fakeNetwork) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if a, ok := n.addrs[name]; ok {
		return a, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (n *fakeNetwork) TXT(context.Context, string) ([]string, error) {
	return nil, errors.ErrUnsupported
}

func (n *fakeNetwork) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, errors.ErrUnsupported
}

// setDeps changes the server's dependencies and resets the handlers' in-memory state. No request may be running.
func (fx *fixture) setDeps(change func(*Deps)) {
	change(&fx.server.deps)
	fx.resetHandlers()
}

// resetHandlers rebuilds the handlers in place, without their caches and rate limits.
func (fx *fixture) resetHandlers() {
	fx.server.resources.overview.Close()
	fx.server.connectResources()
}
