package webhook

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/big"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	standard "github.com/standard-webhooks/standard-webhooks/libraries/go"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// fixture is a Sender with a real state store and a fake network in which one HTTPS server answers at every
// address. It opens no sockets.
type fixture struct {
	host.Net
	host.DNS
	t      *testing.T
	sender *Sender
	store  *kv.Store
	conns  chan net.Conn
	closed chan struct{}

	mu         sync.Mutex // guards the fields below
	address    string     // space-separated addresses that every name resolves to
	respond    func(*http.Request) int
	requests   []receivedRequest
	dialed     []string
	commands   int
	notices    []events.StopReason
	proposeErr error // if set, all commands fail with it
	readyErr   error
}

type receivedRequest struct {
	*http.Request
	body string
	at   time.Time
}

func withFixture(t *testing.T, test func(f *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		f := &fixture{t: t, store: store, conns: make(chan net.Conn), closed: make(chan struct{}), address: "198.51.100.7", respond: func(*http.Request) int { return 204 }}
		cert, ca := newCertificate(t)
		server := &http.Server{Handler: f, ErrorLog: log.New(io.Discard, "", 0)}
		go server.Serve(tls.NewListener(listener{f}, &tls.Config{Certificates: []tls.Certificate{cert}}))
		defer server.Close()
		f.sender, err = New(Config{Retention: minRetention, MaxEvents: 1000, CAFile: "ca.pem"}, Deps{Host: host.Host{Net: f, DNS: f, FS: ca}, Reader: events.Reader{R: store},
			Ready: f.ready, Propose: f.propose, NotifyStopped: f.notifyStopped, EncodeEvent: func(_ mail.Login, e *events.Event) []byte { return []byte(string(e.Kind) + e.MessageID) },
			ClusterAddrs: func(context.Context) ([]netip.Addr, error) {
				return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
			},
			Now: now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		go f.sender.Run(ctx)
		defer func() { cancel(); time.Sleep(time.Minute) }()
		test(f)
	})
}

func now() mail.Time { return mail.At(time.Now()) }

// memFS is a file system in memory.
type memFS struct {
	host.FS
	mem vfs.FS
}

func (d memFS) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) { return d.mem.Open(name) }

func newCertificate(t *testing.T) (tls.Certificate, memFS) {
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	c := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"hook.example"}, NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, c, c, public, key)
	d := memFS{mem: vfs.NewMem()}
	if err == nil {
		err = host.WriteFile(d.mem, "ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, d
}

type listener struct{ *fixture }

func (l listener) Addr() net.Addr { return &net.TCPAddr{} }
func (l listener) Close() error   { close(l.closed); return nil }

func (l listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (f *fixture) withLock(fn func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	fn()
}

func (f *fixture) Addrs(context.Context, string) (addrs []netip.Addr, _ bool, _ error) {
	f.withLock(func() {
		for a := range strings.FieldsSeq(f.address) {
			addrs = append(addrs, netip.MustParseAddr(a))
		}
	})
	return addrs, false, nil
}

func (f *fixture) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	f.withLock(func() { f.dialed = append(f.dialed, address) })
	client, server := net.Pipe()
	f.conns <- server
	return client, nil
}

// ServeHTTP records a request and replies with the status from f.respond. Status 0 means no response.
func (f *fixture) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var status int
	f.withLock(func() {
		f.requests, status = append(f.requests, receivedRequest{r, string(body), time.Now()}), f.respond(r)
	})
	if status == 0 {
		<-r.Context().Done()
		return
	}
	out.Header().Set("Location", "https://hook.example/elsewhere")
	out.WriteHeader(status)
	io.WriteString(out, "\x1b[2J"+strings.Repeat("sorry ", 100))
}

func (f *fixture) respondWith(status int) {
	f.withLock(func() { f.respond = func(*http.Request) int { return status } })
}

// update runs fn in a transaction and notifies the Sender, as a committed command does.
func (f *fixture) update(login mail.Login, fn func(kv.Tx) error) (err error) {
	f.withLock(func() {
		tx := f.store.Begin()
		if err = fn(tx); err != nil {
			tx.Discard()
			return
		}
		err = tx.Commit()
	})
	f.sender.Notify(login)
	return err
}

func (f *fixture) propose(_ context.Context, c events.Command) (result events.Result, err error) {
	err = f.update("", func(tx kv.Tx) (err error) {
		if f.commands++; f.proposeErr != nil {
			return f.proposeErr
		}
		result, err = c.Apply(tx, now())
		return err
	})
	f.sender.Notify(result.Login)
	return result, err
}

func (f *fixture) ready() (err error) {
	f.withLock(func() { err = f.readyErr })
	return err
}

func (f *fixture) notifyStopped(_ context.Context, h *events.Hook) error {
	return f.update(h.Login, func(tx kv.Tx) error {
		f.notices = append(f.notices, h.StopReason)
		return events.MarkNotified{Hook: h.ID(), Version: h.Version}.Apply(tx)
	})
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func secret(fill string) []byte { return []byte(strings.Repeat(fill, events.SecretBytes)) }

// addHook creates an account with a webhook whose URL path is the login.
func (f *fixture) addHook(login mail.Login, kinds ...events.Kind) events.HookID {
	f.must(nil, f.update(login, func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}}.Apply(tx, now())
		return err
	}))
	f.must(f.propose(context.Background(), events.AddHook{Login: login, URL: "https://hook.example/" + string(login), Kinds: kinds, Secret: secret("a")}))
	return events.HookID{Login: login, Number: 1}
}

func (f *fixture) publish(login mail.Login, kind events.Kind, message string) {
	f.must(nil, f.update(login, func(tx kv.Tx) error {
		_, err := events.Publish(tx, now(), events.GlobalState{}, login, events.Event{Kind: kind, MessageID: message})
		return err
	}))
}

// receivedAfter sleeps for d, returns the requests that an account's webhook has received, and clears all recorded
// requests.
func (f *fixture) receivedAfter(d time.Duration, login mail.Login) (got []receivedRequest, bodies string) {
	time.Sleep(d)
	synctest.Wait()
	f.withLock(func() {
		for _, req := range f.requests {
			if req.URL.Path == "/"+string(login) {
				got, bodies = append(got, req), strings.TrimSpace(bodies+" "+req.body)
			}
		}
		f.requests = nil
	})
	return got, bodies
}

func (f *fixture) readHook(id events.HookID) *events.Hook {
	_, h, err := f.sender.Reader().FindHook(id)
	f.must(nil, err)
	return h
}

func TestStandardWebhooksLibraryVerifiesSignatures(t *testing.T) {
	withFixture(t, func(f *fixture) {
		hook := f.addHook("anna")
		signedBy := func() (signers string) {
			f.publish("anna", events.Login, "")
			got, _ := f.receivedAfter(2*time.Second, "anna")
			for _, fill := range []string{"a", "b"} {
				if lib, _ := standard.NewWebhookRaw(secret(fill)); lib.Verify([]byte(got[0].body), got[0].Header) == nil {
					signers += fill
				}
			}
			return signers
		}
		first := signedBy()
		f.must(f.propose(context.Background(), events.RotateSecret{Hook: hook, Secret: secret("b"), Overlap: time.Hour}))
		both := signedBy()
		time.Sleep(time.Hour)
		if last := signedBy(); first != "a" || both != "ab" || last != "b" {
			t.Errorf("signed by %q, then %q, then %q", first, both, last)
		}
	})
}

func TestWebhookStopsAfterRetriesAndResumesAtPosition(t *testing.T) {
	withFixture(t, func(f *fixture) {
		hook := f.addHook("anna")
		f.respondWith(500)
		f.publish("anna", events.Accepted, "1")
		f.publish("anna", events.Accepted, "2")
		got, _ := f.receivedAfter(40*time.Hour, "anna")
		var delays []string
		for i := range got[1:] {
			delays = append(delays, got[i+1].at.Sub(got[i].at).Round(time.Second).String())
			if got[i].Header.Get("Webhook-Id") != got[i+1].Header.Get("Webhook-Id") {
				t.Error("another try has another id")
			}
		}
		if want := "5s 5m0s 30m0s 2h0m0s 5h0m0s 10h0m0s 10h0m0s"; strings.Join(delays, " ") != want || !slices.Equal(f.notices, []events.StopReason{events.StopRetriesExhausted}) {
			t.Errorf("retry delays %v, notices %v", delays, f.notices)
		}
		if response := f.readHook(hook).LastAttempt.Response; !strings.HasPrefix(response, "?[2Jsorry") || len(response) > events.MaxResponseBytes {
			t.Errorf("the answer is kept as %q", response)
		}
		f.respondWith(200)
		f.must(f.propose(context.Background(), events.ResumeHook{Hook: hook}))
		if _, bodies := f.receivedAfter(time.Second, "anna"); bodies != "accepted1 accepted2" {
			t.Errorf("resumed, it gets %q", bodies)
		}
		f.respondWith(410)
		f.publish("anna", events.Accepted, "3")
		if _, bodies := f.receivedAfter(time.Hour, "anna"); bodies != "accepted3" || !slices.Equal(f.notices, []events.StopReason{events.StopRetriesExhausted, events.StopGone}) {
			t.Errorf("after 410 Gone: bodies %q, notices %v", bodies, f.notices)
		}
	})
}

func TestManyEventsShareACommandAndUnwantedOnesArePassed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		hook := f.addHook("anna", events.Accepted)
		for i := range 300 {
			f.publish("anna", []events.Kind{events.Accepted, events.Login}[i%2], fmt.Sprint(i))
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(2 * time.Second)
		f.publish("anna", events.Login, "")
		got, _ := f.receivedAfter(3*time.Minute, "anna")
		if len(got) != 150 || f.commands > 10 || len(f.dialed) != 1 || f.readHook(hook).Position.Number != 301 {
			t.Errorf("%d requests, %d commands, %d connections; cursor at %d", len(got), f.commands, len(f.dialed), f.readHook(hook).Position.Number)
		}
	})
}

func TestLeaderRepeatsUncommittedDeliveries(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.addHook("anna")
		f.withLock(func() { f.proposeErr = mail.Fail(mail.Unavailable, "there is no majority") })
		f.publish("anna", events.Accepted, "1")
		_, first := f.receivedAfter(time.Second, "anna")
		f.sender.SetLeader(false)
		f.withLock(func() { f.proposeErr = nil })
		_, asFollower := f.receivedAfter(time.Hour, "anna")
		f.sender.SetLeader(true)
		if _, again := f.receivedAfter(time.Hour, "anna"); first != "accepted1" || asFollower != "" || again != first {
			t.Errorf("%q, as a follower %q, then %q", first, asFollower, again)
		}
	})
}

func TestUnresponsiveWebhooksDoNotDelayOthers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.addHook("anna")
		f.withLock(func() {
			f.respond = func(r *http.Request) int { return map[string]int{"/anna": 204}[r.URL.Path] }
		})
		for i := range maxHealthyRequests + 1 {
			f.publish(f.addHook(mail.Login(fmt.Sprint("dead", i))).Login, events.Login, "")
		}
		time.Sleep(2*requestTimeout + time.Second) // each dead webhook has failed once and is being retried
		f.publish("anna", events.Accepted, "1")
		if _, bodies := f.receivedAfter(0, "anna"); bodies != "accepted1" {
			t.Errorf("anna's webhook received %q", bodies)
		}
		if h := f.readHook(events.HookID{Login: "dead0", Number: 1}); h.LastAttempt.Response != "no response within 10 seconds" {
			t.Errorf("%+v", h.LastAttempt)
		}
	})
}

// Nothing may be proposed during a pause, because an older build halts on an unknown command.
func TestAfterAPauseNoCallBeginsAndNothingIsProposed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.respondWith(0)
		for i := range maxHealthyRequests + 1 { // the last one waits for a slot
			f.publish(f.addHook(mail.Login(fmt.Sprint("dead", i))).Login, events.Login, "")
		}
		go f.sender.DeliverNow(context.Background(), f.readHook(events.HookID{Login: "dead0", Number: 1}), &events.Event{Kind: events.Test}, "anna")
		f.receivedAfter(time.Second, "")
		f.withLock(func() { f.readyErr, f.commands = mail.Fail(mail.Conflict, "paused"), 0 })
		time.Sleep(time.Hour)
		f.withLock(func() {
			if len(f.requests) > 0 || f.commands > 0 {
				t.Errorf("%d calls, %d commands", len(f.requests), f.commands)
			}
		})
	})
}

func TestANodeThatIsSilentKeepsItsAddressForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		addrs := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
		s := &Sender{deps: Deps{ClusterAddrs: func(ctx context.Context) ([]netip.Addr, error) { return addrs, ctx.Err() }}}
		expired, cancel := context.WithCancel(t.Context())
		cancel() // simulates a dial whose deadline has passed
		for _, step := range []struct {
			after time.Duration
			want  int
		}{{0, 2}, {addrCacheTTL, 2}, {addrRetention, 1}} {
			time.Sleep(step.after)
			if clusterAddrs, err := s.clusterAddrs(expired); err != nil || len(clusterAddrs) != step.want {
				t.Errorf("after %v: %v, %v", step.after, clusterAddrs, err)
			}
			addrs = addrs[:1]
		}
	})
}

func TestDNSAndRedirectsCannotReachInternalAddresses(t *testing.T) {
	withFixture(t, func(f *fixture) {
		hook := f.addHook("anna")
		try := func(address string) events.Attempt {
			f.withLock(func() { f.address = address })
			c, err := f.sender.DeliverNow(context.Background(), f.readHook(hook), &events.Event{Kind: events.Test}, "anna")
			f.must(nil, err)
			return c
		}
		if c := try("10.0.0.1 192.0.2.1 ::ffff:127.0.0.1"); c.Response != errBlockedAddr.Error() || c.Cause != events.CauseAddressBlocked || len(f.dialed) > 0 {
			t.Errorf("%+v, after dialling %v", c, f.dialed)
		}
		f.respondWith(307)
		if c := try("10.0.0.1 198.51.100.7"); c.Succeeded() || len(f.requests) != 1 || !slices.Equal(f.dialed, []string{"198.51.100.7:443"}) {
			t.Errorf("%+v, after dialling %v for %d requests", c, f.dialed, len(f.requests))
		}
	})
}

func TestAttemptReportsAnUnknownCA(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.sender.settings.Load().transport.TLSClientConfig.RootCAs = x509.NewCertPool()
		c, err := f.sender.DeliverNow(t.Context(), f.readHook(f.addHook("anna")), &events.Event{Kind: events.Test}, "anna")
		if err != nil || c.Cause != events.CauseUnknownCA {
			t.Errorf("%+v, %v", c, err)
		}
	})
}

func TestIsBlocked(t *testing.T) {
	clusterAddrs, allowed := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}, []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24")}
	for want, all := range map[bool]string{
		true: "0.0.0.0 0.1.2.3 10.0.0.1 100.64.0.1 127.0.0.2 169.254.169.254 172.16.0.1 192.168.1.1 192.0.0.192 224.0.0.1 255.255.255.255 192.0.2.1 :: ::1 fe80::1%eth0 fd00:ec2::254 " +
			"fec0::1 ff02::1 ::ffff:10.0.0.1 ::ffff:192.0.2.1 ::10.0.0.1 ::ffff:0:10.0.0.1 64:ff9b::10.0.0.1 64:ff9b::192.0.2.1 64:ff9b:1::1 2002:a00:1::1 2002:c000:201::1 2001::1 2001:db8::1",
		false: "198.51.100.7 ::ffff:198.51.100.7 2001:db8::2 10.9.0.5 ::ffff:10.9.0.5",
	} {
		for a := range strings.FieldsSeq(all) {
			if isBlocked(netip.MustParseAddr(a), clusterAddrs, allowed) != want {
				t.Errorf("%s: barred is not %v", a, want)
			}
		}
	}
}

func TestAwaitWakesOnlyForItsAccount(t *testing.T) {
	withFixture(t, func(f *fixture) {
		polls, start := 0, time.Now()
		time.AfterFunc(time.Second, func() { f.sender.Notify("bert") })
		time.AfterFunc(2*time.Second, func() { f.sender.Notify("anna") })
		f.sender.Await(context.Background(), "anna", func() bool { polls++; return polls == 2 })
		if time.Since(start) != 2*time.Second || len(f.sender.waiters) > 0 {
			t.Errorf("after %v, with %d left", time.Since(start), len(f.sender.waiters))
		}
	})
}
