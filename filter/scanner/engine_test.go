package scanner

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"time"
)

// kinds gives each kind of engine the same address.
func kinds(t testing.TB, addr string) map[string]Config {
	return map[string]Config{"clamd": clamdAt(t, addr), "rspamd": rspamdAt(t, addr), "milter": milterAt(t, addr)}
}

func TestTheDefaultsAreAllowed(t *testing.T) {
	for name, c := range kinds(t, "127.0.0.1:1") {
		if err := c.Check(); err != nil {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestWhatIsImpossibleIsSaid(t *testing.T) {
	c := clamdAt(t, "localhost")
	c.Clamd.WhenDown, c.Clamd.Connections = "wait", 0
	c.Rspamd = rspamdAt(t, "127.0.0.1").Rspamd
	c.Rspamd.Timeout = 0
	m := milterAt(t, "").Milters[0]
	clamdToo := m
	clamdToo.Name, clamdToo.Address = "clamd", "/run/x.sock"
	capital := clamdToo
	capital.Name, capital.MaxMessage = "OpenDKIM", 12
	c.Milters = []MilterConfig{m, clamdToo, capital}
	err := fmt.Sprint(c.Check())
	for _, want := range []string{
		`clamd.address: "localhost" is neither HOST:PORT, such as 127.0.0.1:3310, nor a socket path, such as /run/scanner.sock`,
		`clamd.when_down: unknown value "wait"; use defer or pass`,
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

func TestWithoutItsEngineMailIsDeferredOrGoesOn(t *testing.T) {
	for name, c := range kinds(t, nobody) {
		n := newNode(t, c)
		r, want := n.asks(letter), Defer
		if name == "rspamd" {
			want = None
		}
		if r.Missed != Down || r.Action != want || r.Why == "" {
			t.Errorf("%s: %+v", name, r)
		}
		if want == Defer && r.Reply.String() != "451 4.7.1 the message cannot be checked right now; please send it again later" {
			t.Errorf("%s: the sender hears %q", name, r.Reply)
		}
	}
}

// What goes wrong with an engine, and what it is called.
func TestABrokenEngineCostsLittle(t *testing.T) {
	endless := func(text string) func(net.Conn) {
		return func(c net.Conn) {
			go io.Copy(io.Discard, c)
			for {
				if _, err := io.WriteString(c, text); err != nil {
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
	for name, engine := range map[string]func(net.Conn){
		"says nothing":            func(c net.Conn) { io.Copy(io.Discard, c) },
		"does not even read":      func(c net.Conn) { time.Sleep(2 * short) },
		"hangs up at once":        func(net.Conn) {},
		"hangs up in the middle":  after(10, ""),
		"octets of chance":        func(c net.Conn) { go io.Copy(io.Discard, c); io.CopyN(c, rand.NewChaCha8([32]byte{7}), 100_000) },
		"a mail server":           after(1, "220 mail.example.net ESMTP\r\n"),
		"an endless line":         endless("no end in sight "),
		"an endless header":       endless("HTTP/1.1 200 OK\r\nX: y\r\n"),
		"an endless body":         endless("HTTP/1.1 200 OK\r\n\r\n{\"action\":\"no action\",\"score\":1,\"x\":\""),
		"packets without content": endless("\x00\x00\x00\x00"),
		"a packet of 256 MB":      after(1, "\x10\x00\x00\x00O"),
	} {
		for kind, c := range kinds(t, serve(t, engine)) {
			n := newNode(t, impatient(c))
			var before, behind runtime.MemStats
			runtime.ReadMemStats(&before)
			r := n.asks(letter + strings.Repeat("more of the same\r\n", 20_000))
			runtime.ReadMemStats(&behind)
			// On a busy machine any answer may be late, that to the connection too.
			late := r.Missed == Late || r.Missed == Down && strings.Contains(r.Why, "i/o timeout")
			if silent := name == "says nothing" || name == "does not even read"; !late && (silent || r.Missed != Broken) {
				t.Errorf("%s, %s: %+v", kind, name, r)
			}
			if used := behind.TotalAlloc - before.TotalAlloc; used > 24<<20 {
				t.Errorf("%s, %s: %d bytes of memory", kind, name, used)
			}
		}
	}
}

// lines is a text without end.
type lines struct{}

func (lines) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = "a line of text\r\n"[i%16]
	}
	return len(p), nil
}

// drain reads without keeping anything.
func drain(c net.Conn, bytes int64) { io.CopyN(io.Discard, c, bytes) }

func TestALargeMessageTakesLittleMemory(t *testing.T) {
	const size = 50 << 20
	m := Message{Size: size, Open: func() io.Reader { return io.MultiReader(strings.NewReader(letter), lines{}) }}
	for kind, x := range map[string]struct {
		c      func(testing.TB, string) Config
		engine func(net.Conn)
	}{
		"clamd": {clamdAt, func(c net.Conn) { drain(c, size); io.WriteString(c, "stream: OK\x00"); io.Copy(io.Discard, c) }},
		"rspamd": {rspamdAt, func(c net.Conn) {
			drain(c, size)
			fmt.Fprintf(c, "HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s", len(clearly), clearly)
			io.Copy(io.Discard, c)
		}},
		// All that it would say about 800 chunks is said at once; it wants to read nothing but them.
		"milter": {milterAt, func(c net.Conn) {
			io.WriteString(c, "\x00\x00\x00\x0dO\x00\x00\x00\x06\x00\x00\x01\xff\x00\x0f\xf0\x80")
			drain(c, size)
			io.WriteString(c, "\x00\x00\x00\x01c")
			io.Copy(io.Discard, c)
		}},
	} {
		c := x.c(t, serve(t, x.engine))
		c.Clamd.MaxMessage, c.Rspamd.MaxMessage = size, size
		if len(c.Milters) > 0 {
			c.Milters[0].MaxMessage = size
		}
		n := newNode(t, c)
		var before, behind runtime.MemStats
		runtime.ReadMemStats(&before)
		r := n.Engines()[0].Ask(t.Context(), visit(), m)
		runtime.ReadMemStats(&behind)
		used := behind.TotalAlloc - before.TotalAlloc
		if t.Logf("%s: %d KiB", kind, used>>10); r.Missed != "" || used > 1<<20 {
			t.Errorf("%s: %d bytes of memory for a message of %d: %+v", kind, used, size, r)
		}
	}
}

// An engine that is down is reported once, not once per message, and so is its return.
func TestTheLogTellsOnceThatAnEngineIsDown(t *testing.T) {
	var mu sync.Mutex
	ill := true
	n := newNode(t, clamdAt(t, serve(t, fakeClamd(func(string) string {
		mu.Lock()
		defer mu.Unlock()
		if ill {
			return ""
		}
		return "stream: OK"
	}))))
	for range 30 {
		n.asks(letter)
	}
	if got := n.said.lines(); len(got) != 1 || !strings.Contains(got[0], "engine=clamd why=broken") {
		t.Errorf("the log says %q", got)
	}
	if n.counted("engine_messages_total", "clamd", "broken") != 30 || n.counted("engine_works", "clamd") != 0 {
		t.Error("not each failure is counted, or the engine still counts as well")
	}
	mu.Lock()
	ill = false
	mu.Unlock()
	for range 10 {
		n.asks(letter)
	}
	if got := n.said.lines(); len(got) != 2 || !strings.Contains(got[1], "scanner recovered") || !strings.Contains(got[1], "failures=30") {
		t.Errorf("the log says %q", got)
	}
	if n.counted("engine_works", "clamd") != 1 {
		t.Error("the engine still counts as down")
	}
}

// A message at which the engine fails each time is not deferred for ever.
func TestAMessageThatAnEngineCannotLookAtIsSentThreeTimes(t *testing.T) {
	var mu sync.Mutex
	down := false
	n := newNode(t, clamdAt(t, serve(t, fakeClamd(func(text string) string {
		mu.Lock()
		defer mu.Unlock()
		if down || strings.Contains(text, "poison") {
			return ""
		}
		return "stream: OK"
	}))))
	want := func(text string, want Action) {
		t.Helper()
		if r := n.asks(text); r.Missed != Broken || r.Action != want {
			t.Errorf("%+v; want %s", r, want)
		}
	}
	sent := func(what string, at int) string { // by a server that signs each attempt
		return fmt.Sprintf("DKIM-Signature: v=1; t=%d\r\nSubject: %s\r\n\r\npoison", at, what)
	}
	want(sent("an order", 1), Defer)
	n.asks(letter)
	want(sent("an order", 2), Defer)
	want(sent("another", 3), Defer)
	n.asks(letter)
	n.set(clamdAt(t, n.Engines()[0].rules.Address)) // a reload forgets nothing
	want(sent("an order", 4), None)

	// While the engine fails at all mail, no message is to blame.
	mu.Lock()
	down = true
	mu.Unlock()
	for range 10 {
		want("good mail", Defer)
	}

	c := clamdAt(t, n.Engines()[0].rules.Address)
	c.Clamd.WhenTooLarge = quarantine
	n.set(c)
	want(sent("an order", 5), Quarantine)
}

func TestFailuresAreForgotten(t *testing.T) {
	y := memory{tried: map[trial]tries{}}
	now := time.Now()
	at := func(text string, now time.Time) bool { return y.failed("x", message(text), now, now.Add(time.Second)) }
	at("a", now)
	at("a", now.Add(time.Hour))
	if at("a", now.Add(tryLife+2*time.Hour)) {
		t.Error("failures of yesterday count")
	}
	for i := range 3 * maxTried {
		at(fmt.Sprint(i), now.Add(tryLife+3*time.Hour+time.Duration(i)*time.Second))
	}
	if len(y.tried) != maxTried {
		t.Errorf("%d messages are remembered; want %d", len(y.tried), maxTried)
	}
	last := now.Add(tryLife + 6*time.Hour)
	at(fmt.Sprint(3*maxTried-1), last)
	if !at(fmt.Sprint(3*maxTried-1), last.Add(time.Hour)) {
		t.Error("the newest is forgotten")
	}
}

func TestOnlySoManyWaitForAnEngine(t *testing.T) {
	release, came := make(chan struct{}), make(chan struct{}, 100)
	c := clamdAt(t, serve(t, fakeClamd(func(string) string {
		came <- struct{}{}
		<-release
		return "stream: OK"
	})))
	c.Clamd.Connections, c.Clamd.Waiting = 2, 3
	n := newNode(t, c)
	results := make(chan Result, 10)
	for range 5 {
		go func() { results <- n.asks(letter) }()
	}
	for range 2 {
		<-came
	}
	for n.Engines()[0].waiting.Load() < 3 {
		time.Sleep(time.Millisecond)
	}
	if r := n.asks(letter); r.Missed != Busy || r.Action != Defer {
		t.Errorf("the sixth: %+v", r)
	}
	close(release)
	for range 5 {
		if r := <-results; r.Missed != "" {
			t.Errorf("one of the first five: %+v", r)
		}
	}
}

// A client that leaves while its message is looked at says nothing about the engine.
func TestWhoLeavesBlamesNobody(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	n := newNode(t, clamdAt(t, serve(t, func(c net.Conn) {
		io.CopyN(io.Discard, c, 10)
		cancel()
		io.Copy(io.Discard, c)
	})))
	if r := n.Engines()[0].Ask(ctx, visit(), message(letter)); r.Missed != Late {
		t.Errorf("%+v", r)
	}
	spent, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if r := n.Engines()[0].Ask(spent, visit(), message(letter)); r.Missed != Late || r.Action != Defer {
		t.Errorf("without any time: %+v", r)
	}
	if got := n.said.lines(); got[0] != "" || n.counted("engine_works", "clamd") != 1 {
		t.Errorf("the engine counts as down: %q", got)
	}
}

func TestAMessageThatCannotBeReadComesAgain(t *testing.T) {
	addr := serve(t, func(c net.Conn) { io.Copy(io.Discard, c) })
	broken := Message{Size: 1 << 20, Open: func() io.Reader {
		return io.MultiReader(strings.NewReader(letter), iotest.ErrReader(errors.New("bad disk")))
	}}
	short := Message{Size: 1 << 20, Open: func() io.Reader { return strings.NewReader(letter) }}
	for kind, c := range kinds(t, addr) {
		for _, m := range []Message{broken, short} {
			if kind == "milter" {
				c = milterAt(t, serve(t, (&fakeMilter{}).talk))
			}
			n := newNode(t, c)
			if r := n.Engines()[0].Ask(t.Context(), visit(), m); r.Missed != Unread || r.Action != Defer {
				t.Errorf("%s: %+v", kind, r)
			}
		}
	}
}

// slow is a message that takes its time, and knows if somebody reads it.
type slow struct{ readers *atomic.Int32 }

func (s slow) Read(p []byte) (int, error) {
	s.readers.Add(1)
	defer s.readers.Add(-1)
	time.Sleep(5 * time.Millisecond)
	return len(p), nil
}

// The message may be gone when Ask has returned.
func TestNobodyReadsOnBehindAnAnswer(t *testing.T) {
	early := serve(t, func(c net.Conn) {
		drain(c, 1000)
		io.WriteString(c, "HTTP/1.1 413 Too Large\r\nContent-Length: 0\r\n\r\n")
		io.Copy(io.Discard, c)
	})
	hangs := serve(t, func(c net.Conn) { io.Copy(io.Discard, c) })
	for _, addr := range []string{early, hangs} {
		for kind, c := range kinds(t, addr) {
			var readers atomic.Int32
			m := Message{Size: 1 << 20, Open: func() io.Reader { return slow{&readers} }}
			n := newNode(t, impatient(c))
			if r := n.Engines()[0].Ask(t.Context(), visit(), m); r.Missed == "" || readers.Load() != 0 {
				t.Errorf("%s: %d still read the message: %+v", kind, readers.Load(), r)
			}
		}
	}
}

func TestAReloadLetsAnEngineFinish(t *testing.T) {
	release, came := make(chan struct{}), make(chan struct{})
	c := clamdAt(t, serve(t, fakeClamd(func(string) string {
		came <- struct{}{}
		<-release
		return "stream: Bad FOUND"
	})))
	n := newNode(t, c)
	old := n.Engines()[0]
	n.set(c)
	if n.Engines()[0] != old {
		t.Error("a reload without a change makes another engine")
	}
	result := make(chan Result)
	go func() { result <- old.Ask(t.Context(), visit(), message(letter)) }()
	<-came
	n.set(rspamdAt(t, nobody))
	if e := n.Engines(); len(e) != 1 || e[0].Name() != "rspamd" {
		t.Errorf("the engines are %v", e)
	}
	close(release)
	if r := <-result; r.Virus != "Bad" {
		t.Errorf("%+v", r)
	}
}
