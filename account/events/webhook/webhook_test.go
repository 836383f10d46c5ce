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

// world is a sender on real rows, and a made-up network in which one web server has all addresses. No socket is opened.
type world struct {
	host.Net
	host.DNS
	t      *testing.T
	sender *Sender
	store  *kv.Store
	conns  chan net.Conn
	over   chan struct{}

	mu       sync.Mutex // guards what follows
	address  string     // of all names
	answer   func(*http.Request) int
	got      []heard
	dialled  []string
	commands int
	letters  []events.Stop
	down     error // commands fail
	paused   error
}

type heard struct {
	*http.Request
	body string
	at   time.Time
}

func in(t *testing.T, story func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		w := &world{t: t, store: store, conns: make(chan net.Conn), over: make(chan struct{}), address: "198.51.100.7", answer: func(*http.Request) int { return 204 }}
		cert, ca := certificate(t)
		server := &http.Server{Handler: w, ErrorLog: log.New(io.Discard, "", 0)}
		go server.Serve(tls.NewListener(listener{w}, &tls.Config{Certificates: []tls.Certificate{cert}}))
		defer server.Close()
		w.sender, err = New(Config{Life: leastLife, Keep: 1000, CAFile: "ca.pem"}, Deps{Host: host.Host{Net: w, DNS: w, FS: ca}, Rows: events.Reader{R: store},
			Ready: w.ready, Do: w.do, Tell: w.letter, Body: func(_ mail.Login, e *events.Event) []byte { return []byte(string(e.Kind) + e.Message) },
			Own: func(context.Context) ([]netip.Addr, error) {
				return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, nil
			},
			Now: now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		go w.sender.Run(ctx)
		defer func() { cancel(); time.Sleep(time.Minute) }()
		story(w)
	})
}

func now() mail.Time { return mail.At(time.Now()) }

// disk is a file system in memory.
type disk struct {
	host.FS
	mem vfs.FS
}

func (d disk) Open(name string, _ ...vfs.OpenOption) (vfs.File, error) { return d.mem.Open(name) }

func certificate(t *testing.T) (tls.Certificate, disk) {
	public, key, _ := ed25519.GenerateKey(rand.Reader)
	c := &x509.Certificate{SerialNumber: big.NewInt(1), DNSNames: []string{"hook.example"}, NotAfter: time.Now().AddDate(1, 0, 0), IsCA: true, BasicConstraintsValid: true}
	der, err := x509.CreateCertificate(rand.Reader, c, c, public, key)
	d := disk{mem: vfs.NewMem()}
	if err == nil {
		err = host.WriteFile(d.mem, "ca.pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, d
}

type listener struct{ *world }

func (l listener) Addr() net.Addr { return &net.TCPAddr{} }
func (l listener) Close() error   { close(l.over); return nil }

func (l listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.over:
		return nil, net.ErrClosed
	}
}

func (w *world) locked(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *world) Addrs(context.Context, string) (addrs []netip.Addr, _ bool, _ error) {
	w.locked(func() {
		for a := range strings.FieldsSeq(w.address) {
			addrs = append(addrs, netip.MustParseAddr(a))
		}
	})
	return addrs, false, nil
}

func (w *world) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	w.locked(func() { w.dialled = append(w.dialled, address) })
	ours, theirs := net.Pipe()
	w.conns <- theirs
	return ours, nil
}

// ServeHTTP is silent where the answer is 0.
func (w *world) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var status int
	w.locked(func() { w.got, status = append(w.got, heard{r, string(body), time.Now()}), w.answer(r) })
	if status == 0 {
		<-r.Context().Done()
		return
	}
	out.Header().Set("Location", "https://hook.example/elsewhere")
	out.WriteHeader(status)
	io.WriteString(out, "\x1b[2J"+strings.Repeat("sorry ", 100))
}

func (w *world) answers(status int) {
	w.locked(func() { w.answer = func(*http.Request) int { return status } })
}

// change is a command of the log.
func (w *world) change(login mail.Login, do func(kv.Tx) error) (err error) {
	w.locked(func() {
		tx := w.store.Begin()
		if err = do(tx); err != nil {
			tx.Discard()
			return
		}
		err = tx.Commit()
	})
	w.sender.Changed(login)
	return err
}

func (w *world) do(_ context.Context, c events.Command) (done events.Done, err error) {
	err = w.change("", func(tx kv.Tx) (err error) {
		if w.commands++; w.down != nil {
			return w.down
		}
		done, err = c.Apply(tx, now())
		return err
	})
	w.sender.Changed(done.Login)
	return done, err
}

func (w *world) ready() (err error) {
	w.locked(func() { err = w.paused })
	return err
}

func (w *world) letter(_ context.Context, h *events.Hook) error {
	return w.change(h.Login, func(tx kv.Tx) error {
		w.letters = append(w.letters, h.Stopped)
		return events.Told{Hook: h.Which(), Turn: h.Turn}.Note(tx)
	})
}

func (w *world) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func secret(letter string) []byte { return []byte(strings.Repeat(letter, events.SecretBytes)) }

// hook makes an account whose webhook has its login for a path.
func (w *world) hook(login mail.Login, kinds ...events.Kind) events.Which {
	w.must(nil, w.change(login, func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}}.Apply(tx, now())
		return err
	}))
	w.must(w.do(context.Background(), events.Add{Login: login, URL: "https://hook.example/" + string(login), Kinds: kinds, Secret: secret("a")}))
	return events.Which{Login: login, Number: 1}
}

func (w *world) happens(login mail.Login, kind events.Kind, message string) {
	w.must(nil, w.change(login, func(tx kv.Tx) error {
		_, err := events.Tell(tx, now(), events.All{}, login, events.Event{Kind: kind, Message: message})
		return err
	}))
}

// after lets time pass, and takes what an account's webhook has got.
func (w *world) after(d time.Duration, login mail.Login) (got []heard, bodies string) {
	time.Sleep(d)
	synctest.Wait()
	w.locked(func() {
		for _, h := range w.got {
			if h.URL.Path == "/"+string(login) {
				got, bodies = append(got, h), strings.TrimSpace(bodies+" "+h.body)
			}
		}
		w.got = nil
	})
	return got, bodies
}

func (w *world) read(which events.Which) *events.Hook {
	_, h, err := w.sender.Rows().Find(which)
	w.must(nil, err)
	return h
}

func TestTheLibraryOfTheSchemeTakesOurSignatures(t *testing.T) {
	in(t, func(w *world) {
		hook := w.hook("anna")
		signedBy := func() (letters string) {
			w.happens("anna", events.Login, "")
			got, _ := w.after(2*time.Second, "anna")
			for _, letter := range []string{"a", "b"} {
				if lib, _ := standard.NewWebhookRaw(secret(letter)); lib.Verify([]byte(got[0].body), got[0].Header) == nil {
					letters += letter
				}
			}
			return letters
		}
		first := signedBy()
		w.must(w.do(context.Background(), events.Rotate{Hook: hook, Secret: secret("b"), Overlap: time.Hour}))
		both := signedBy()
		time.Sleep(time.Hour)
		if last := signedBy(); first != "a" || both != "ab" || last != "b" {
			t.Errorf("signed by %q, then %q, then %q", first, both, last)
		}
	})
}

func TestAWebhookIsGivenUpAndGoesOnWhereItWas(t *testing.T) {
	in(t, func(w *world) {
		hook := w.hook("anna")
		w.answers(500)
		w.happens("anna", events.Accepted, "1")
		w.happens("anna", events.Accepted, "2")
		got, _ := w.after(40*time.Hour, "anna")
		var pauses []string
		for i := range got[1:] {
			pauses = append(pauses, got[i+1].at.Sub(got[i].at).Round(time.Second).String())
			if got[i].Header.Get("Webhook-Id") != got[i+1].Header.Get("Webhook-Id") {
				t.Error("another try has another id")
			}
		}
		if want := "5s 5m0s 30m0s 2h0m0s 5h0m0s 10h0m0s 10h0m0s"; strings.Join(pauses, " ") != want || !slices.Equal(w.letters, []events.Stop{events.GivenUp}) {
			t.Errorf("pauses %v, letters %v", pauses, w.letters)
		}
		if words := w.read(hook).Last.Words; !strings.HasPrefix(words, "?[2Jsorry") || len(words) > events.MaxWords {
			t.Errorf("the answer is kept as %q", words)
		}
		w.answers(200)
		w.must(w.do(context.Background(), events.Resume{Hook: hook}))
		if _, bodies := w.after(time.Second, "anna"); bodies != "accepted1 accepted2" {
			t.Errorf("resumed, it gets %q", bodies)
		}
		w.answers(410)
		w.happens("anna", events.Accepted, "3")
		if _, bodies := w.after(time.Hour, "anna"); bodies != "accepted3" || !slices.Equal(w.letters, []events.Stop{events.GivenUp, events.Gone}) {
			t.Errorf("gone, it gets %q; letters %v", bodies, w.letters)
		}
	})
}

func TestManyEventsShareACommandAndUnwantedOnesArePassed(t *testing.T) {
	in(t, func(w *world) {
		hook := w.hook("anna", events.Accepted)
		for i := range 300 {
			w.happens("anna", []events.Kind{events.Accepted, events.Login}[i%2], fmt.Sprint(i))
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(2 * time.Second)
		w.happens("anna", events.Login, "")
		got, _ := w.after(3*time.Minute, "anna")
		if len(got) != 150 || w.commands > 10 || len(w.dialled) != 1 || w.read(hook).At.Number != 301 {
			t.Errorf("%d calls, %d commands, %d connections; it stands at %d", len(got), w.commands, len(w.dialled), w.read(hook).At.Number)
		}
	})
}

func TestWhatCouldNotBeNotedIsSentAgainByWhoLeads(t *testing.T) {
	in(t, func(w *world) {
		w.hook("anna")
		w.locked(func() { w.down = mail.Fail(mail.Unavailable, "there is no majority") })
		w.happens("anna", events.Accepted, "1")
		_, first := w.after(time.Second, "anna")
		w.sender.Lead(false)
		w.locked(func() { w.down = nil })
		_, following := w.after(time.Hour, "anna")
		w.sender.Lead(true)
		if _, again := w.after(time.Hour, "anna"); first != "accepted1" || following != "" || again != first {
			t.Errorf("%q, as a follower %q, then %q", first, following, again)
		}
	})
}

func TestSilentWebhooksHoldUpNoOther(t *testing.T) {
	in(t, func(w *world) {
		w.hook("anna")
		w.locked(func() {
			w.answer = func(r *http.Request) int { return map[string]int{"/anna": 204}[r.URL.Path] }
		})
		for i := range maxWell + 1 {
			w.happens(w.hook(mail.Login(fmt.Sprint("dead", i))).Login, events.Login, "")
		}
		time.Sleep(2*patience + time.Second) // each has failed once, and is tried again now
		w.happens("anna", events.Accepted, "1")
		if _, bodies := w.after(0, "anna"); bodies != "accepted1" {
			t.Errorf("she has got %q", bodies)
		}
		if h := w.read(events.Which{Login: "dead0", Number: 1}); h.Last.Words != "no response within 10 seconds" {
			t.Errorf("%+v", h.Last)
		}
	})
}

// An older build stops at a command that it does not know.
func TestAfterAPauseNoCallBeginsAndNothingIsProposed(t *testing.T) {
	in(t, func(w *world) {
		w.answers(0)
		for i := range maxWell + 1 { // the last one waits for a place
			w.happens(w.hook(mail.Login(fmt.Sprint("dead", i))).Login, events.Login, "")
		}
		go w.sender.Try(context.Background(), w.read(events.Which{Login: "dead0", Number: 1}), &events.Event{Kind: events.Test}, "anna")
		w.after(time.Second, "")
		w.locked(func() { w.paused, w.commands = mail.Fail(mail.Conflict, "paused"), 0 })
		time.Sleep(time.Hour)
		w.locked(func() {
			if len(w.got) > 0 || w.commands > 0 {
				t.Errorf("%d calls, %d commands", len(w.got), w.commands)
			}
		})
	})
}

func TestANodeThatIsSilentKeepsItsAddressForADay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		told := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("192.0.2.2")}
		s := &Sender{d: Deps{Own: func(ctx context.Context) ([]netip.Addr, error) { return told, ctx.Err() }}}
		late, cancel := context.WithCancel(t.Context())
		cancel() // the dial has no time left
		for _, step := range []struct {
			after time.Duration
			want  int
		}{{0, 2}, {ownFor, 2}, {ownLife, 1}} {
			time.Sleep(step.after)
			if own, err := s.own(late); err != nil || len(own) != step.want {
				t.Errorf("after %v: %v, %v", step.after, own, err)
			}
			told = told[:1]
		}
	})
}

func TestNeitherANameNorARedirectionLeadsInside(t *testing.T) {
	in(t, func(w *world) {
		hook := w.hook("anna")
		try := func(address string) events.Call {
			w.locked(func() { w.address = address })
			c, err := w.sender.Try(context.Background(), w.read(hook), &events.Event{Kind: events.Test}, "anna")
			w.must(nil, err)
			return c
		}
		if c := try("10.0.0.1 192.0.2.1 ::ffff:127.0.0.1"); c.Words != errInner.Error() || len(w.dialled) > 0 {
			t.Errorf("%+v, after dialling %v", c, w.dialled)
		}
		w.answers(307)
		if c := try("10.0.0.1 198.51.100.7"); c.Taken() || len(w.got) != 1 || !slices.Equal(w.dialled, []string{"198.51.100.7:443"}) {
			t.Errorf("%+v, after dialling %v for %d requests", c, w.dialled, len(w.got))
		}
	})
}

func TestWhichAddressesAreBarred(t *testing.T) {
	own, open := []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}, []netip.Prefix{netip.MustParsePrefix("10.9.0.0/24")}
	for want, all := range map[bool]string{
		true: "0.0.0.0 0.1.2.3 10.0.0.1 100.64.0.1 127.0.0.2 169.254.169.254 172.16.0.1 192.168.1.1 192.0.0.192 224.0.0.1 255.255.255.255 192.0.2.1 :: ::1 fe80::1%eth0 fd00:ec2::254 " +
			"fec0::1 ff02::1 ::ffff:10.0.0.1 ::ffff:192.0.2.1 ::10.0.0.1 ::ffff:0:10.0.0.1 64:ff9b::10.0.0.1 64:ff9b::192.0.2.1 64:ff9b:1::1 2002:a00:1::1 2002:c000:201::1 2001::1 2001:db8::1",
		false: "198.51.100.7 ::ffff:198.51.100.7 2001:db8::2 10.9.0.5 ::ffff:10.9.0.5",
	} {
		for a := range strings.FieldsSeq(all) {
			if barred(netip.MustParseAddr(a), own, open) != want {
				t.Errorf("%s: barred is not %v", a, want)
			}
		}
	}
}

func TestWhoWaitsIsWokenByHisOwnEvent(t *testing.T) {
	in(t, func(w *world) {
		looks, began := 0, time.Now()
		time.AfterFunc(time.Second, func() { w.sender.Changed("bert") })
		time.AfterFunc(2*time.Second, func() { w.sender.Changed("anna") })
		w.sender.Await(context.Background(), "anna", func() bool { looks++; return looks == 2 })
		if time.Since(began) != 2*time.Second || len(w.sender.waiting) > 0 {
			t.Errorf("after %v, with %d left", time.Since(began), len(w.sender.waiting))
		}
	})
}
