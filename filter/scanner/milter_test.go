package scanner

import (
	"bufio"
	"encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/mail"
)

// Protocol flags with which a milter declines steps or omits responses (mfdef.h).
const (
	noConnect, noHelo, noMail, noRcpt, noBody, noHeader, noEOH, noData = 0x1, 0x2, 0x4, 0x8, 0x10, 0x20, 0x40, 0x200

	noReplies    = 0x80 | 0x1000 | 0x2000 | 0x4000 | 0x8000 | 0x10000 | 0x40000 | 0x80000 // respond only at the end of the message
	canSkip      = 0x400
	leadingSpace = 0x100000
)

// fakeMilter is a minimal milter that records the packets that it receives.
type fakeMilter struct {
	version  uint32 // protocol version; 0 means 6
	protocol uint32
	respond  func(code byte, data string) []string // returns packets as code plus data; nil means continue

	sessions sync.WaitGroup // unfinished sessions

	mu       sync.Mutex // guards received
	received []string
}

// listen starts the milter for one session and returns its address.
func (f *fakeMilter) listen(t testing.TB) string {
	f.sessions.Add(1)
	return serve(t, func(c net.Conn) {
		defer f.sessions.Done()
		f.handle(c)
	})
}

func (f *fakeMilter) handle(c net.Conn) {
	r := bufio.NewReader(c)
	send := func(packet string) {
		c.Write(append(binary.BigEndian.AppendUint32(nil, uint32(len(packet))), packet...))
	}
	for {
		var length uint32
		if binary.Read(r, binary.BigEndian, &length) != nil {
			return
		}
		packet := make([]byte, length)
		if _, err := io.ReadFull(r, packet); err != nil {
			return
		}
		code, data := packet[0], string(packet[1:])
		f.record(code, data)
		if code == 'B' && data == "" {
			return // as libmilter does
		}
		switch code {
		case 'O':
			o := []byte{'O'}
			actions := uint32(0x1ff)
			if f.version == 2 {
				actions = 0x3f
			}
			o = binary.BigEndian.AppendUint32(o, max(f.version, 6*uint32(1-min(f.version, 1))))
			o = binary.BigEndian.AppendUint32(o, actions)
			send(string(binary.BigEndian.AppendUint32(o, f.protocol)))
			continue
		case 'D':
			continue
		case 'Q':
			return
		}
		var packets []string
		if f.respond != nil {
			packets = f.respond(code, data)
		}
		if packets == nil && (f.protocol&noReplies == 0 || code == 'E') {
			packets = []string{"c"}
		}
		for _, p := range packets {
			send(p)
		}
	}
}

func (f *fakeMilter) record(code byte, data string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(data) > 300 {
		data = fmt.Sprintf("%d bytes", len(data))
	}
	if code == 'O' {
		data = ""
	}
	f.received = append(f.received, strings.TrimRight(string(code)+" "+strings.ReplaceAll(data, "\x00", "|"), " |"))
}

func (f *fakeMilter) transcript() string {
	f.sessions.Wait()
	return strings.Join(f.received, "\n")
}

// commands returns the codes of the received packets, excluding macros.
func (f *fakeMilter) commands() string {
	f.sessions.Wait()
	out := ""
	for _, h := range f.received {
		if h[0] != 'D' {
			out += h[:1]
		}
	}
	return out
}

func TestMilterReceivesWholeSession(t *testing.T) {
	f := &fakeMilter{}
	fx := newFixture(t, milterConfig(t, f.listen(t)))
	if r := fx.scan(testMessage + "Bye.\r\n"); r.Failure != "" || r.Action != None {
		t.Errorf("%+v", r)
	}
	got := f.transcript()
	// Remove the date, which varies.
	before, rest, _ := strings.Cut(got, "|b|")
	_, after, _ := strings.Cut(rest, "|")
	want := `O
D Cj|mx.provider.example|{daemon_name}|bsmtpd|v|bsmtpd|{if_name}|mx.provider.example|_|mail.example.net [203.0.113.5]|{client_name}|mail.example.net|{client_addr}|203.0.113.5
C mail.example.net|4` + "\x12\x67" + `203.0.113.5
D H{tls_version}|TLSv1.3|{cipher}|TLS_AES_128_GCM_SHA256
H mail.example.net
D Mi|3x7k|{mail_addr}|anna@example.net|{mail_host}|example.net|{client_name}|mail.example.net|{client_addr}|203.0.113.5
M <anna@example.net>
D Ri|3x7k|{rcpt_addr}|info@jansen.example|{rcpt_host}|jansen.example
R <info@jansen.example>
D Ri|3x7k|{rcpt_addr}|sales@jansen.example|{rcpt_host}|jansen.example
R <sales@jansen.example>
D Ti|3x7k
T
L From|Anna <anna@example.net>
L To|info@jansen.example
L Subject|the order
D Ni|3x7k
N
B Ten boxes, please.` + "\r\nBye.\r\n" + `
D Ei|3x7k
E
Q`
	if before+"|"+after != want {
		t.Errorf("the milter received\n%s\nwant\n%s", before+"|"+after, want)
	}
	if strings.Count(got, "|b|") != 1 || strings.Contains(got, "auth") {
		t.Error("want the date only at the start, and no login")
	}
}

func TestStepsThatAMilterDoesNotWantOrAnswer(t *testing.T) {
	for name, x := range map[string]struct {
		version, protocol uint32
		want              string
	}{
		"answers at the end only":     {6, noReplies, "OCHMRRTLLLNBEQ"},
		"wants recipients only":       {6, noConnect | noHelo | noMail | noBody | noHeader | noEOH | noData, "ORREQ"},
		"of version 2 knows no DATA":  {2, 0, "OCHMRRLLLNBEQ"},
		"of version 4 wants no body":  {4, noBody, "OCHMRRTLLLNEQ"},
		"wants no RCPT and no header": {6, noRcpt | noHeader, "OCHMTNBEQ"},
	} {
		f := &fakeMilter{version: x.version, protocol: x.protocol}
		fx := newFixture(t, milterConfig(t, f.listen(t)))
		if r := fx.scan(testMessage); r.Failure != "" {
			t.Errorf("a milter that %s: %+v", name, r)
		}
		if got := f.commands(); got != x.want {
			t.Errorf("a milter that %s received %s; want %s", name, got, x.want)
		}
	}
}

func TestEmptyBodyIsNotSentToMilter(t *testing.T) {
	head, _, _ := strings.Cut(testMessage, "\r\n\r\n")
	twoChunks := strings.Repeat("x", 2*(64<<10-1)) // exactly two chunks
	for _, protocol := range []uint32{0, noReplies} {
		for text, want := range map[string]string{
			head + "\r\n": "OCHMRRTLLLNEQ", head + "\r\n\r\n": "OCHMRRTLLLNEQ", "": "OCHMRRTNEQ", head + "\r\n\r\n" + twoChunks: "OCHMRRTLLLNBBEQ",
		} {
			f := &fakeMilter{protocol: protocol}
			if r := newFixture(t, milterConfig(t, f.listen(t))).scan(text); r.Failure != "" || f.commands() != want {
				t.Errorf("%.100q: the milter received %s: %+v", text, f.commands(), r)
			}
		}
	}
}

func TestAMilterSkipsTheRestOfABody(t *testing.T) {
	f := &fakeMilter{protocol: canSkip, respond: func(code byte, _ string) []string {
		if code == 'B' || code == 'L' {
			return []string{"s"}
		}
		return nil
	}}
	fx := newFixture(t, milterConfig(t, f.listen(t)))
	if r := fx.scan(testMessage + strings.Repeat("and more\r\n", 100_000)); r.Failure != "" || f.commands() != "OCHMRRTLNBEQ" {
		t.Errorf("the milter received %s: %+v", f.commands(), r)
	}
}

// respondWith returns a respond function for a fakeMilter. Each answer is a command code followed by response
// packets separated by " + ". Other commands get "continue".
func respondWith(answers ...string) func(byte, string) []string {
	return func(code byte, _ string) []string {
		for _, a := range answers {
			if a[0] == code {
				return strings.Split(a[1:], " + ")
			}
		}
		return nil
	}
}

func TestMilterActions(t *testing.T) {
	be32 := func(n uint32) string { return string(binary.BigEndian.AppendUint32(nil, n)) }
	for name, x := range map[string]struct {
		answers func(byte, string) []string
		want    Result
	}{
		"accepts at HELO":  {respondWith("Ha"), Result{}},
		"refuses a client": {respondWith("Cr"), Result{Action: Reject, Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "Command rejected"}}},
		"refuses in its own words": {respondWith("Ey554 5.7.9 we do not\r\n554 take this\x00"),
			Result{Action: Reject, Reply: mail.Reply{Code: 554, Status: mail.Status{5, 7, 9}, Text: "we do not take this"}}},
		"wants it later": {respondWith("My421 4.3.2 busy\x00"), Result{Action: Defer, Reply: mail.Reply{Code: 451, Status: mail.Status{4, 3, 2}, Text: "busy"}}},
		"fails for now":  {respondWith("Bt"), Result{Action: Defer, Reply: mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "Service unavailable - try again later"}}},
		"throws it away": {respondWith("Ld"), Result{Action: Quarantine, Reasons: []Reason{{Name: "quarantine", Text: "discard"}}}},
		"puts it aside":  {respondWith("Eqlooks odd\x00 + a"), Result{Action: Quarantine, Reasons: []Reason{{Name: "quarantine", Text: "looks odd"}}}},
		"puts it aside and refuses it": {respondWith("Eqodd\x00 + r"), Result{Action: Reject, Reasons: []Reason{{Name: "quarantine", Text: "odd"}},
			Reply: mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: "Command rejected"}}},
		"adds fields": {respondWith("EhX-A\x00one\n two\x00 + i" + be32(0) + "X-B\x00 b\x00 + m" + be32(1) + "X-C\x00c\x00 + m" + be32(2) + "Subject\x00again\x00 + a"),
			Result{Headers: []HeaderField{{"X-B", "b"}, {"X-A", "one\r\n two"}, {"X-C", "c"}, {"Subject", "again"}}}},
		"wants what we do not do": {respondWith("E+<x@y.example>\x00 + 2<z@y.example>\x00A=B\x00 + -<info@jansen.example>\x00 + e<>\x00 + m" + be32(1) +
			"subject\x00[SPAM]\x00 + m" + be32(1) + "To\x00\x00 + m" + be32(1) + "X-None\x00\x00 + bnew body + c"),
			Result{Ignored: []string{"add recipient <x@y.example>", "add recipient <z@y.example>", "remove recipient <info@jansen.example>",
				"change sender to <>", "change header subject: [SPAM]", "remove header To", "replace the body"}}},
		"breaks the header": {respondWith("EhX-A\x00one\r\n\r\nBcc: x\x00 + hX A\x00b\x00 + hX-L\x00" + strings.Repeat("l", 2000) + "\x00 + c"),
			Result{Headers: []HeaderField{{"X-A", "one\r\n\tBcc: x"}}, Ignored: []string{"add header X A", "add header X-L"}}},
		"never has enough": {respondWith("E" + strings.Repeat("-<info@jansen.example>\x00 + ", 5000) + "c"),
			Result{Ignored: append(slices.Repeat([]string{"remove recipient <info@jansen.example>"}, maxIgnored), "4900 more changes")}},
		"takes its time": {respondWith("Ep + p + p + c"), Result{}},
	} {
		n := newFixture(t, milterConfig(t, serve(t, (&fakeMilter{respond: x.answers}).handle)))
		r := n.scan(testMessage)
		x.want.Scanner = "sieve"
		if got, want := fmt.Sprintf("%+v", r), fmt.Sprintf("%+v", x.want); got != want {
			t.Errorf("a milter that %s:\n%s\nwant\n%s", name, got, want)
		}
	}
}

func TestAMilterRefusesSomeRecipients(t *testing.T) {
	refuse := func(rcpts ...string) func(byte, string) []string {
		return func(code byte, data string) []string {
			if code == 'R' && slices.ContainsFunc(rcpts, func(w string) bool { return strings.Contains(data, w) }) {
				if strings.Contains(data, "sales") {
					return []string{"t"}
				}
				return []string{"y550 5.1.1 nobody here\x00"}
			}
			return nil
		}
	}
	one := newFixture(t, milterConfig(t, serve(t, (&fakeMilter{respond: refuse("info")}).handle))).scan(testMessage)
	if one.Action != None || len(one.Rejected) != 1 || one.Rejected[0].To != "info@jansen.example" || one.Rejected[0].Reply.String() != "550 5.1.1 nobody here" {
		t.Errorf("one: %+v", one)
	}
	all := newFixture(t, milterConfig(t, serve(t, (&fakeMilter{respond: refuse("info", "sales")}).handle))).scan(testMessage)
	if all.Action != Defer || !all.Reply.Temporary() || len(all.Rejected) != 2 {
		t.Errorf("all, one of them for now: %+v", all)
	}
}

// A scan must end even if the milter sends progress packets forever.
func TestAMilterMakesProgressForEver(t *testing.T) {
	milter := &fakeMilter{}
	synctest.Test(t, func(t *testing.T) {
		handle := func(c net.Conn) {
			milter.respond = func(code byte, _ string) []string {
				for ; code == 'E'; time.Sleep(time.Second) {
					if _, err := c.Write([]byte("\x00\x00\x00\x01p")); err != nil {
						return []string{}
					}
				}
				return nil
			}
			milter.handle(c)
		}
		c, start := milterConfig(t, closedAddr), time.Now()
		r := newFixtureOn(t, pipeNet{handle: handle}, c).scan(testMessage)
		if took := time.Since(start); r.Failure != TimedOut || took != c.Milters[0].Timeout {
			t.Errorf("after %s: %+v", took, r)
		}
		time.Sleep(time.Minute) // until the milter notices the closed connection
	})
}
