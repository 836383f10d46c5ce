package dmarcreport

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/base64"
	"encoding/xml"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"mime"
	"mime/multipart"
	netmail "net/mail"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

const testSender = "reports@provider.example"

// fixture runs a Reporter in a synctest bubble, whose clock starts at midnight UTC on January 1, 2000. It is also the
// DNS, in which the TXT record "!" is a server failure.
type fixture struct {
	host.DNS
	t        *testing.T
	fs       host.FS
	reporter *Reporter
	stop     func()
	starts   uint64

	mu       sync.Mutex
	txt      map[string][]string
	busy     error                  // the result of Admit
	refusals map[mail.Address]error // the results of Enqueue
	sent     []sentReport
}

// sentReport is a queued message, parsed with the standard library.
type sentReport struct {
	to                mail.Address
	subject, filename string
	xml               string
}

func run(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, fs: host.MemFS(vfs.NewMem()), txt: map[string][]string{}, refusals: map[mail.Address]error{}}
		f.start()
		defer func() { f.stop() }()
		test(f)
	})
}

func (f *fixture) start() {
	f.starts++
	h := host.Host{Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(f.starts, 2)) }}
	r := New(testSender, Deps{Host: h, DNS: func() host.DNS { return f }, FS: f.fs, Dir: "/dmarc", Node: "mx1", Admit: f.admit, Enqueue: f.enqueue,
		Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(f.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { r.Run(ctx) })
	f.reporter, f.stop = r, func() { cancel(); wg.Wait() }
}

func (f *fixture) update(change func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	change()
}

func (f *fixture) publish(name string, texts ...string) { f.update(func() { f.txt[name] = texts }) }

func (f *fixture) TXT(_ context.Context, name string) ([]string, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch texts := f.txt[name]; {
	case len(texts) == 0:
		return nil, host.NotFoundError(name, host.ErrNoName)
	case texts[0] == "!":
		return nil, errors.New("server failure")
	default:
		return texts, nil
	}
}

func (f *fixture) admit() (err error) {
	f.update(func() { err = f.busy })
	return err
}

func (f *fixture) enqueue(_ context.Context, _, to mail.Address, message []byte) (mail.ID, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.refusals[to]; err != nil {
		return 0, err
	}
	report, err := parseReport(message)
	if err != nil {
		f.t.Errorf("%v in:\n%s", err, message)
	}
	report.to = to
	f.sent = append(f.sent, report)
	return mail.ID(len(f.sent)), nil
}

func parseReport(message []byte) (out sentReport, err error) {
	m, err := netmail.ReadMessage(bytes.NewReader(message))
	if err != nil {
		return out, err
	}
	_, params, _ := mime.ParseMediaType(m.Header.Get("Content-Type"))
	parts := multipart.NewReader(m.Body, params["boundary"])
	for {
		part, err := parts.NextPart()
		if err != nil {
			return out, err
		}
		if part.Header.Get("Content-Type") != "application/gzip" {
			continue
		}
		z, err := gzip.NewReader(base64.NewDecoder(base64.StdEncoding, part))
		if err != nil {
			return out, err
		}
		data, err := io.ReadAll(z)
		return sentReport{subject: m.Header.Get("Subject"), filename: part.FileName(), xml: string(data)}, err
	}
}

// handling authenticates a message from an author domain. SPF passes for the domain spf, if it is not empty.
func (f *fixture) handling(author, spf string) msgauth.Handling {
	m := msgauth.Message{Open: func() io.Reader { return strings.NewReader("From: anna@" + author + "\r\n\r\nHello\r\n") },
		SPF: msgauth.SPF{Result: msgauth.SoftFail, Domain: "other.example"}}
	if spf != "" {
		m.SPF = msgauth.SPF{Result: msgauth.Pass, Domain: mail.Domain(spf)}
	}
	report := msgauth.New(f, msgauth.Settings{}).Verify(f.t.Context(), m)
	return msgauth.Handling{Client: netip.MustParseAddr("::ffff:192.0.2.1"), Report: &report}
}

// receive counts an authentic message from a domain.
func (f *fixture) receive(domain string) { f.reporter.Record(f.handling(domain, domain)) }

// wait lets time pass and returns the reports that were queued since the last call.
func (f *fixture) wait(d time.Duration) (sent []sentReport) {
	time.Sleep(d)
	synctest.Wait()
	f.update(func() { sent, f.sent = f.sent, nil })
	return sent
}

// sendNow returns the reports that SendNow queues at once.
func (f *fixture) sendNow() []sentReport {
	f.reporter.SendNow()
	return f.wait(0)
}

func (f *fixture) wantRecipients(sent []sentReport, want ...mail.Address) {
	f.t.Helper()
	var got []mail.Address
	for _, s := range sent {
		got = append(got, s.to)
	}
	if !slices.Equal(got, want) {
		f.t.Fatalf("reports went to %q, want %q; status: %+v", got, want, f.reporter.Status(""))
	}
}

func (f *fixture) decode(s sentReport) (doc feedback) {
	f.t.Helper()
	if err := xml.Unmarshal([]byte(s.xml), &doc); err != nil {
		f.t.Fatal(err)
	}
	return doc
}
