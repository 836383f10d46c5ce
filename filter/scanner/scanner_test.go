package scanner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"bsmtpd/test/measure"
)

// allConfigs returns a Config for each kind of scanner, all with the same address.
func allConfigs(t testing.TB, addr string) map[string]Config {
	return map[string]Config{"clamd": clamdConfig(t, addr), "rspamd": rspamdConfig(t, addr), "milter": milterConfig(t, addr)}
}

func TestTheDefaultsAreAllowed(t *testing.T) {
	for name, c := range allConfigs(t, "127.0.0.1:1") {
		if err := c.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestInvalidConfig(t *testing.T) {
	c := clamdConfig(t, "localhost")
	c.Clamd.UnavailableAction, c.Clamd.Connections = "wait", 0
	c.Rspamd = rspamdConfig(t, "127.0.0.1").Rspamd
	c.Rspamd.Timeout = 0
	m := milterConfig(t, "").Milters[0]
	clamdToo := m
	clamdToo.Name, clamdToo.Address = "clamd", "/run/x.sock"
	capital := clamdToo
	capital.Name, capital.MaxMessage = "OpenDKIM", 12
	c.Milters = []MilterConfig{m, clamdToo, capital}
	err := fmt.Sprint(c.Check())
	for _, want := range []string{
		`clamd.address: "localhost" is neither HOST:PORT, such as 127.0.0.1:3310, nor a socket path, such as /run/scanner.sock`,
		`clamd.unavailable_action: unknown value "wait"; use defer or pass`,
		`clamd.connections: 0 is not allowed; use 1 to 1000`,
		`rspamd.address: "127.0.0.1" is neither`,
		`rspamd.timeout: 0s is not allowed; use 100ms to 10m0s`,
		`milters[0].address: must not be empty; use HOST:PORT or a socket path`,
		`milters[1].name: "clamd" is already used by another scanner; choose another name`,
		`milters[2].name: "OpenDKIM" is not allowed; use 1 to 32 lowercase letters, digits and hyphens`,
		`milters[2].max_message: 12B is not allowed; use 1KiB to 1GiB`,
	} {
		if !strings.Contains(err, want) {
			t.Errorf("%s\nis not among\n%s", want, err)
		}
	}
}

func TestScannerDownDefersOrPassesMail(t *testing.T) {
	for name, c := range allConfigs(t, closedAddr) {
		fx := newFixture(t, c)
		r, want := fx.scan(testMessage), Defer
		if name == "rspamd" {
			want = None
		}
		if r.Failure != Down || r.Action != want || r.FailureText == "" {
			t.Errorf("%s: %+v", name, r)
		}
		if want == Defer && r.Reply.String() != "451 4.7.1 the message cannot be checked right now; please send it again later" {
			t.Errorf("%s: the sender gets %q", name, r.Reply)
		}
	}
}

// Each kind of scanner misbehavior must be classified correctly and use bounded memory.
func TestBrokenScannerCostsLittle(t *testing.T) {
	endless := func(text string) func(net.Conn) {
		data := []byte(strings.Repeat(text, 100)) // the loop must not allocate, because socket buffers decide how long it runs
		return func(c net.Conn) {
			go io.Copy(io.Discard, c)
			for {
				if _, err := c.Write(data); err != nil {
					return
				}
			}
		}
	}
	after := func(bytes int64, text string) func(net.Conn) {
		return func(c net.Conn) {
			io.CopyN(io.Discard, c, bytes)
			io.WriteString(c, text)
		}
	}
	text := testMessage + strings.Repeat("more of the same\r\n", 20_000)
	for name, handler := range map[string]func(net.Conn){
		"hangs up at once":        func(net.Conn) {},
		"hangs up in the middle":  after(10, ""),
		"random bytes":            func(c net.Conn) { go io.Copy(io.Discard, c); io.CopyN(c, rand.NewChaCha8([32]byte{7}), 100_000) },
		"a mail server":           after(1, "220 mail.example.net ESMTP\r\n"),
		"an endless line":         endless("no end in sight "),
		"an endless header":       endless("HTTP/1.1 200 OK\r\nX: y\r\n"),
		"an endless body":         endless("HTTP/1.1 200 OK\r\n\r\n{\"action\":\"no action\",\"score\":1,\"x\":\""),
		"packets without content": endless("\x00\x00\x00\x00"),
		"a packet of 256 MB":      after(1, "\x10\x00\x00\x00O"),
	} {
		for kind, c := range allConfigs(t, serve(t, handler)) {
			fx := newFixture(t, c)
			var r Result
			cost := measure.Cold(t, 1, func() { r = fx.scan(text) })
			if r.Failure != ProtocolError {
				t.Errorf("%s, %s: %+v", kind, name, r)
			}
			// The costliest case is a response header of the maximum size. It takes 280 KiB, or 370 KiB if the
			// client starts to send the message before the response arrives.
			limit := int64(480 << 10)
			if kind == "rspamd" && name == "an endless body" {
				limit = 3 * maxRspamdReply // includes the buffers that the reply outgrows
			}
			measure.AtMost(t, kind+", "+name+": allocated bytes", cost.Bytes, limit)
		}
	}
}

func TestSilentScannerTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, handler := range map[string]func(net.Conn){
			"says nothing":       func(c net.Conn) { io.Copy(io.Discard, c) },
			"does not even read": func(net.Conn) { <-t.Context().Done() },
		} {
			for kind, c := range allConfigs(t, closedAddr) {
				fx, start := newFixtureOn(t, pipeNet{handle: handler}, c), time.Now()
				r := fx.scan(testMessage)
				if took := time.Since(start); r.Failure != TimedOut || took != fx.Scanners()[0].settings.Timeout {
					t.Errorf("%s, %s: after %s: %+v", kind, name, took, r)
				}
			}
		}
	})
}

// endlessReader returns an infinite stream of text lines.
type endlessReader struct{}

func (endlessReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = "a line of text\r\n"[i%16]
	}
	return len(p), nil
}

// drain reads and discards the given number of bytes.
func drain(c net.Conn, bytes int64) { io.CopyN(io.Discard, c, bytes) }

func TestALargeMessageTakesLittleMemory(t *testing.T) {
	const size = 50 << 20
	m := Message{Size: size, Open: func() io.Reader { return io.MultiReader(strings.NewReader(testMessage), endlessReader{}) }}
	for kind, x := range map[string]struct {
		c        func(testing.TB, string) Config
		maxBytes int64
		handler  func(net.Conn)
	}{
		"clamd": {clamdConfig, 96 << 10, func(c net.Conn) { drain(c, size); io.WriteString(c, "stream: OK\x00"); io.Copy(io.Discard, c) }},
		"rspamd": {rspamdConfig, 140 << 10, func(c net.Conn) {
			drain(c, size)
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(cleanResponse), cleanResponse)
			io.Copy(io.Discard, c)
		}},
		// This milter negotiates a single final response, so it can discard the 800 chunks without parsing them.
		"milter": {milterConfig, 124 << 10, func(c net.Conn) {
			io.WriteString(c, "\x00\x00\x00\x0dO\x00\x00\x00\x06\x00\x00\x01\xff\x00\x0f\xf0\x80")
			drain(c, size)
			io.WriteString(c, "\x00\x00\x00\x01c")
			io.Copy(io.Discard, c)
		}},
	} {
		c := x.c(t, serve(t, x.handler))
		c.Clamd.MaxMessage, c.Rspamd.MaxMessage = size, size
		if len(c.Milters) > 0 {
			c.Milters[0].MaxMessage = size
		}
		var r Result
		scan := func() measure.Cost {
			fx := newFixture(t, c)
			return measure.Cold(t, 1, func() { r = fx.Scanners()[0].Scan(t.Context(), testEnvelope(), m) })
		}
		cost := measure.Least(scan(), scan()) // the first scan may initialize the libraries
		if r.Failure != "" {
			t.Errorf("%s: %+v", kind, r)
		}
		measure.AtMost(t, kind+": allocated bytes", cost.Bytes, x.maxBytes)
	}
}

// An outage and the recovery are each logged once, not once per message.
func TestScannerOutageIsLoggedOnce(t *testing.T) {
	var mu sync.Mutex
	down := true
	fx := newFixture(t, clamdConfig(t, serve(t, fakeClamd(func(string) string {
		mu.Lock()
		defer mu.Unlock()
		if down {
			return ""
		}
		return "stream: OK"
	}))))
	for range 30 {
		fx.scan(testMessage)
	}
	if got := fx.logs.lines(); len(got) != 1 || !strings.Contains(got[0], "engine=clamd why=broken") {
		t.Errorf("the log says %q", got)
	}
	if fx.metricValue("scanner_messages_total", "clamd", "broken") != 30 || fx.metricValue("scanner_up", "clamd") != 0 {
		t.Error("not each failure is counted, or the engine still counts as well")
	}
	mu.Lock()
	down = false
	mu.Unlock()
	for range 10 {
		fx.scan(testMessage)
	}
	if got := fx.logs.lines(); len(got) != 2 || !strings.Contains(got[1], "scanner recovered") || !strings.Contains(got[1], "failures=30") {
		t.Errorf("the log says %q", got)
	}
	if fx.metricValue("scanner_up", "clamd") != 1 {
		t.Error("the engine still counts as down")
	}
}

// A message that makes the scanner fail every time is not deferred forever.
func TestUnscannableMessageIsTriedThreeTimes(t *testing.T) {
	var mu sync.Mutex
	down := false
	fx := newFixture(t, clamdConfig(t, serve(t, fakeClamd(func(text string) string {
		mu.Lock()
		defer mu.Unlock()
		if down || strings.Contains(text, "poison") {
			return ""
		}
		return "stream: OK"
	}))))
	want := func(text string, want Action) {
		t.Helper()
		if r := fx.scan(text); r.Failure != ProtocolError || r.Action != want {
			t.Errorf("%+v; want %s", r, want)
		}
	}
	makeMessage := func(what string, at int) string { // the sending server signs each attempt anew
		return fmt.Sprintf("DKIM-Signature: v=1; t=%d\r\nSubject: %s\r\n\r\npoison", at, what)
	}
	want(makeMessage("an order", 1), Defer)
	fx.scan(testMessage)
	want(makeMessage("an order", 2), Defer)
	want(makeMessage("another", 3), Defer)
	fx.scan(testMessage)
	fx.mustSetConfig(clamdConfig(t, fx.Scanners()[0].settings.Address)) // a reload preserves the failure counts
	want(makeMessage("an order", 4), None)

	// Failures do not count against a message while the scanner fails on all mail.
	mu.Lock()
	down = true
	mu.Unlock()
	for range 10 {
		want("good mail", Defer)
	}

	c := clamdConfig(t, fx.Scanners()[0].settings.Address)
	c.Clamd.OversizeAction = policyQuarantine
	fx.mustSetConfig(c)
	want(makeMessage("an order", 5), Quarantine)
}

func TestFailuresAreForgotten(t *testing.T) {
	ft := failureTracker{entries: map[failureKey]failureEntry{}}
	now := time.Now()
	failAt := func(text string, now time.Time) bool {
		return ft.record("x", newMessage(text), now, now.Add(time.Second))
	}
	failAt("a", now)
	failAt("a", now.Add(time.Hour))
	if failAt("a", now.Add(failureTTL+2*time.Hour)) {
		t.Error("failures of yesterday count")
	}
	for i := range 3 * maxTrackedMessages {
		failAt(fmt.Sprint(i), now.Add(failureTTL+3*time.Hour+time.Duration(i)*time.Second))
	}
	if len(ft.entries) != maxTrackedMessages {
		t.Errorf("%d messages are remembered; want %d", len(ft.entries), maxTrackedMessages)
	}
	last := now.Add(failureTTL + 6*time.Hour)
	failAt(fmt.Sprint(3*maxTrackedMessages-1), last)
	if !failAt(fmt.Sprint(3*maxTrackedMessages-1), last.Add(time.Hour)) {
		t.Error("the newest is forgotten")
	}
}

func TestScannerQueueIsBounded(t *testing.T) {
	release, arrived := make(chan struct{}), make(chan struct{}, 100)
	c := clamdConfig(t, serve(t, fakeClamd(func(string) string {
		arrived <- struct{}{}
		<-release
		return "stream: OK"
	})))
	c.Clamd.Connections, c.Clamd.MaxWaiting = 2, 3
	fx := newFixture(t, c)
	results := make(chan Result, 10)
	for range 5 {
		go func() { results <- fx.scan(testMessage) }()
	}
	for range 2 {
		<-arrived
	}
	for fx.Scanners()[0].waiting.Load() < 3 {
		time.Sleep(time.Millisecond)
	}
	if r := fx.scan(testMessage); r.Failure != Busy || r.Action != Defer {
		t.Errorf("the sixth: %+v", r)
	}
	close(release)
	for range 5 {
		if r := <-results; r.Failure != "" {
			t.Errorf("one of the first five: %+v", r)
		}
	}
}

// An SMTP client that disconnects during a scan must not make the scanner count as down.
func TestCancellationIsNotScannerFailure(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	fx := newFixture(t, clamdConfig(t, serve(t, func(c net.Conn) {
		io.CopyN(io.Discard, c, 10)
		cancel()
		io.Copy(io.Discard, c)
	})))
	if r := fx.Scanners()[0].Scan(ctx, testEnvelope(), newMessage(testMessage)); r.Failure != TimedOut {
		t.Errorf("%+v", r)
	}
	expired, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if r := fx.Scanners()[0].Scan(expired, testEnvelope(), newMessage(testMessage)); r.Failure != TimedOut || r.Action != Defer {
		t.Errorf("without any time: %+v", r)
	}
	if got := fx.logs.lines(); got[0] != "" || fx.metricValue("scanner_up", "clamd") != 1 {
		t.Errorf("the engine counts as down: %q", got)
	}
}

func TestUnreadableMessageIsDeferred(t *testing.T) {
	addr := serve(t, func(c net.Conn) { io.Copy(io.Discard, c) })
	broken := Message{Size: 1 << 20, Open: func() io.Reader {
		return io.MultiReader(strings.NewReader(testMessage), iotest.ErrReader(errors.New("bad disk")))
	}}
	short := Message{Size: 1 << 20, Open: func() io.Reader { return strings.NewReader(testMessage) }}
	for kind, c := range allConfigs(t, addr) {
		for _, m := range []Message{broken, short} {
			if kind == "milter" {
				c = milterConfig(t, serve(t, (&fakeMilter{}).handle))
			}
			fx := newFixture(t, c)
			if r := fx.Scanners()[0].Scan(t.Context(), testEnvelope(), m); r.Failure != ReadError || r.Action != Defer {
				t.Errorf("%s: %+v", kind, r)
			}
		}
	}
}

// slowReader delays each read and counts the reads in progress.
type slowReader struct{ readers *atomic.Int32 }

func (s slowReader) Read(p []byte) (int, error) {
	s.readers.Add(1)
	defer s.readers.Add(-1)
	time.Sleep(7 * time.Second) // no timeout is a multiple of this, so it expires during a read
	return len(p), nil
}

// The caller may release the message as soon as Scan returns.
func TestNoReadsAfterScanReturns(t *testing.T) {
	early := func(c net.Conn) {
		drain(c, 1000)
		go io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
		io.Copy(io.Discard, c)
	}
	hangs := func(c net.Conn) { io.Copy(io.Discard, c) }
	synctest.Test(t, func(t *testing.T) {
		for _, handler := range []func(net.Conn){early, hangs} {
			for kind, c := range allConfigs(t, closedAddr) {
				var readers atomic.Int32
				m := Message{Size: 1 << 20, Open: func() io.Reader { return slowReader{&readers} }}
				r := newFixtureOn(t, pipeNet{handle: handler}, c).Scanners()[0].Scan(t.Context(), testEnvelope(), m)
				if synctest.Wait(); r.Failure == "" || readers.Load() != 0 {
					t.Errorf("%s: %d still read the message: %+v", kind, readers.Load(), r)
				}
			}
		}
	})
}

func TestReloadLetsScanFinish(t *testing.T) {
	release, arrived := make(chan struct{}), make(chan struct{})
	c := clamdConfig(t, serve(t, fakeClamd(func(string) string {
		arrived <- struct{}{}
		<-release
		return "stream: Bad FOUND"
	})))
	fx := newFixture(t, c)
	old := fx.Scanners()[0]
	fx.mustSetConfig(c)
	if fx.Scanners()[0] != old {
		t.Error("a reload without a change makes another engine")
	}
	result := make(chan Result)
	go func() { result <- old.Scan(t.Context(), testEnvelope(), newMessage(testMessage)) }()
	<-arrived
	fx.mustSetConfig(rspamdConfig(t, closedAddr))
	if e := fx.Scanners(); len(e) != 1 || e[0].Name() != "rspamd" {
		t.Errorf("the engines are %v", e)
	}
	close(release)
	if r := <-result; r.Virus != "Bad" {
		t.Errorf("%+v", r)
	}
}
