package msgauth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

var client = netip.MustParseAddr("192.0.2.1")

func TestDNSThatNeverAnswersSaysNothingOfTheMessage(t *testing.T) {
	m := signWith(t, letter, dkim.SignOptions{})
	for range 4 { // as many as are looked at
		m = signWith(t, m, dkim.SignOptions{Selector: "s2"})
	}
	silent := records("shop.example ?", "s1._domainkey.shop.example ?", "s2._domainkey.shop.example ?", "_dmarc.shop.example ?")
	synctest.Test(t, func(t *testing.T) {
		a := New(silent, Settings{})
		start := time.Now()
		s := a.Sender(t.Context(), client, "mail.shop.example", "anna@shop.example")
		if s.Result != TempError || time.Since(start) != questionTime {
			t.Errorf("after %s: %+v", time.Since(start), s)
		}
		start = time.Now()
		p := a.Message(t.Context(), Message{Open: message(m).Open, SPF: s})
		if p.DKIM[0].Result != TempError || p.DKIM[4].Result != TempError || p.DMARC.Result != TempError || time.Since(start) > 2*questionTime {
			t.Errorf("after %s: %+v", time.Since(start), p)
		}
		start = time.Now() // the next message need not wait for the same server
		if p = a.Message(t.Context(), message(m)); p.DMARC.Result != TempError || time.Since(start) != 0 {
			t.Errorf("the second time, after %s: %+v", time.Since(start), p)
		}
	})
}

func TestTheTimeOfTheAskerEndsIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := shop()
		z.patient = 2 * time.Second
		a := New(z, Settings{Time: 3 * time.Second})
		start := time.Now()
		p := a.Message(t.Context(), message(from("x@a.b.c.shop.example")))
		if p.DMARC.Result != TempError || time.Since(start) != 3*time.Second {
			t.Errorf("after %s: %+v", time.Since(start), p.DMARC)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if s := a.Sender(ctx, client, "a.example", "anna@shop.example"); s.Result != TempError {
			t.Errorf("nobody waits any more: %+v", s)
		}
		// That was his haste and not a fault of the name.
		if s := a.Sender(t.Context(), client, "a.example", "anna@shop.example"); s.Result != Pass {
			t.Errorf("the next: %+v", s)
		}
	})
}

// slowly reads after a pause.
type slowly struct {
	io.Reader
	pause time.Duration
}

func (s *slowly) Read(p []byte) (int, error) {
	time.Sleep(s.pause)
	s.pause = 0
	return s.Reader.Read(p)
}

// The time is for DNS: a disk that is slow says nothing of a message.
func TestAMessageMayBeReadSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, m := New(shop(), Settings{}), signWith(t, letter, dkim.SignOptions{})
		p := a.Message(t.Context(), Message{Open: func() io.Reader {
			return io.MultiReader(strings.NewReader(m[:len(m)-9]), &slowly{strings.NewReader(m[len(m)-9:]), 2 * usualTime})
		}})
		if p.DKIM[0].Result != Pass || p.DMARC.Result != Pass {
			t.Errorf("%+v", p)
		}
	})
}

func TestRecordsThatLeadInCirclesEnd(t *testing.T) {
	a := New(records("a.example v=spf1 include:b.example -all", "b.example v=spf1 redirect=a.example"), Settings{})
	if s := a.Sender(t.Context(), client, "x.example", "x@a.example"); s.Result != PermError {
		t.Errorf("%+v", s)
	}
}

func TestAnswersAreRememberedForATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := records("a.example one", "down.example !")
		a := newAnswers(z)
		for _, c := range []struct {
			name string
			life time.Duration
		}{{"a.example", foundTime}, {"none.example", absentTime}, {"down.example", failedTime}} {
			z.asked = nil
			_, first := a.TXT(t.Context(), c.name)
			time.Sleep(c.life - 1)
			_, again := a.TXT(t.Context(), c.name)
			if len(z.asked) != 1 || host.IsNotFound(first) != host.IsNotFound(again) || (first == nil) != (again == nil) {
				t.Errorf("%s: asked %q, %v then %v", c.name, z.asked, first, again)
			}
			time.Sleep(time.Nanosecond)
			_, _ = a.TXT(t.Context(), c.name)
			if len(z.asked) != 2 {
				t.Errorf("%s was not asked again after %s", c.name, c.life)
			}
		}
	})
}

func TestMemoryForAnswersIsBoundedAndKeepsWhatIsUsed(t *testing.T) {
	z := records("often.example one")
	big := strings.Repeat("x", 10_000)
	a := newAnswers(z)
	for i := range 5000 {
		name := fmt.Sprintf("a%d.example", i)
		z.txt[name] = []string{big}
		for _, n := range []string{name, "often.example"} {
			if _, err := a.TXT(t.Context(), n); err != nil {
				t.Fatal(err)
			}
		}
		delete(z.txt, name)
		total := 0
		if i%500 == 0 {
			for _, m := range []map[string]answer{a.young, a.old} {
				for n, r := range m {
					total += r.size(n)
				}
			}
		}
		if total > answersBytes {
			t.Fatalf("%d octets after %d answers", total, i)
		}
	}
	n := 0
	for _, s := range z.asked {
		if s == "TXT often.example" {
			n++
		}
	}
	if n != 1 {
		t.Errorf("what is used all the time was asked for %d times", n)
	}
}

// blankLines is a body of empty lines, which wait until something follows them.
type blankLines struct{ left int }

func (b *blankLines) Read(p []byte) (int, error) {
	if b.left <= 0 {
		return 0, io.EOF
	}
	n := min(len(p), b.left)
	for i := range n {
		p[i] = "\r\n"[(b.left-i)%2]
	}
	b.left -= n
	return n, nil
}

func TestMemoryDoesNotGrowWithTheMessage(t *testing.T) {
	tier.LongUnderRace(t)
	a := New(shop(), Settings{})
	m := signWith(t, letter, dkim.SignOptions{BodyCanonicalization: "simple"})
	m = signWith(t, m, dkim.SignOptions{BodyCanonicalization: "relaxed"})
	for _, c := range []struct {
		what            string
		tail            io.Reader
		relaxed, simple Result
	}{
		{"empty lines", &blankLines{16 << 20}, Pass, Pass},
		{"empty lines and a text", io.MultiReader(&blankLines{16 << 20}, strings.NewReader("x")), Fail, Fail},
		{"a line", io.LimitReader(same('x'), 16<<20), Fail, Fail},
		{"white space", io.LimitReader(same(' '), 16<<20), Pass, Fail},
		{"carriage returns", io.LimitReader(same('\r'), 16<<20), Fail, Fail},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		p := a.Message(t.Context(), Message{Open: func() io.Reader { return io.MultiReader(strings.NewReader(m), c.tail) }})
		runtime.ReadMemStats(&after)
		if n := after.TotalAlloc - before.TotalAlloc; n > 1<<20 {
			t.Errorf("%s: %d octets were allocated", c.what, n)
		}
		if p.DKIM[0].Result != c.relaxed || p.DKIM[1].Result != c.simple {
			t.Errorf("%s: %+v", c.what, p.DKIM)
		}
	}
}

type same byte

func (s same) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(s)
	}
	return len(p), nil
}

func TestAHeaderWithoutEndCannotPass(t *testing.T) {
	a := New(shop(), Settings{})
	m := signWith(t, letter, dkim.SignOptions{})
	open := func() io.Reader {
		return io.MultiReader(strings.NewReader(m[:strings.Index(m, "\r\n\r\n")+2]), io.LimitReader(same('x'), 3<<20),
			strings.NewReader("\r\nFrom: boss@bank.example\r\n\r\ntext"))
	}
	p := a.Message(t.Context(), Message{Open: open, SPF: passes("shop.example")})
	if p.DMARC.Result != Fail || p.DMARC.Wish != WishReject || p.DKIM[0].Result != Policy {
		t.Errorf("%+v", p)
	}
}

func TestAMessageThatBreaksOffProvesNothing(t *testing.T) {
	m := signWith(t, letter, dkim.SignOptions{})
	for _, n := range []int{0, 10, 700, len(m) - 10} {
		broken := io.MultiReader(strings.NewReader(m[:n]), iotest.ErrReader(errors.New("the disk is gone")))
		p := New(shop(), Settings{}).Message(t.Context(), Message{Open: func() io.Reader { return broken }})
		for _, s := range p.DKIM {
			if s.Result == Pass || n > 700 && s.Result != TempError {
				t.Errorf("after %d octets: %+v", n, s)
			}
		}
	}
}

func TestSPFWithoutASenderAsksForTheGreeting(t *testing.T) {
	a := New(shop(), Settings{})
	for _, c := range []struct {
		helo, sender string
		want         SPF
	}{
		{"a.example", "anna@shop.example", SPF{Result: Pass, Domain: "shop.example"}},
		{"SHOP.example.", "", SPF{Result: Pass, Domain: "shop.example", Greets: true}},
		{"[192.0.2.1]", "", SPF{Result: None, Greets: true}},
		{"localhost", "", SPF{Result: None, Greets: true}},
		{"a.example", `"a@b"@shop.example`, SPF{Result: Pass, Domain: "shop.example"}},
		{"a.example", "anna@nobody.example", SPF{Result: None, Domain: "nobody.example"}},
	} {
		got := a.Sender(t.Context(), netip.MustParseAddr("::ffff:192.0.2.1"), c.helo, mail.Address(c.sender))
		got.Words = ""
		if got != c.want {
			t.Errorf("%s %s: %+v", c.helo, c.sender, got)
		}
	}
}

// What one message says must not turn up in the proof of another: they share memory.
func TestManyAskAtOnce(t *testing.T) {
	a := New(shop(), Settings{Name: "mx.example.net"})
	signed := signWith(t, letter, dkim.SignOptions{})
	var kept sync.Map
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			m, author := signed, "shop.example"
			if i%2 == 1 {
				author = fmt.Sprintf("a%d.example", i)
				m = from("x@" + author)
			}
			for j := range 20 {
				kept.Store([2]int{i, j}, a.Message(t.Context(), message(m)))
			}
		})
	}
	wg.Wait()
	kept.Range(func(k, v any) bool {
		i, p := k.([2]int)[0], v.(Proof)
		want, result := mail.Domain("shop.example"), Pass
		if i%2 == 1 {
			want, result = mail.Domain(fmt.Sprintf("a%d.example", i)), None
		}
		if p.DMARC.Authors[0].Domain != want || p.DMARC.Result != result || !strings.Contains(p.Field, string("header.from="+want)) {
			t.Errorf("message %d: %+v", i, p)
		}
		return true
	})
}
