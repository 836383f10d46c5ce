package msgauth

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

var client = netip.MustParseAddr("192.0.2.1")

func TestDNSThatNeverAnswersSaysNothingOfTheMessage(t *testing.T) {
	m := signWith(t, sampleMessage, dkim.SignOptions{})
	for range 4 { // maxSignatures in total
		m = signWith(t, m, dkim.SignOptions{Selector: "s2"})
	}
	silent := newZone("shop.example ?", "s1._domainkey.shop.example ?", "s2._domainkey.shop.example ?", "_dmarc.shop.example ?")
	synctest.Test(t, func(t *testing.T) {
		v := New(silent, Settings{})
		start := time.Now()
		s := v.CheckSPF(t.Context(), client, "mail.shop.example", "anna@shop.example")
		if s.Result != TempError || time.Since(start) != queryTimeout {
			t.Errorf("after %s: %+v", time.Since(start), s)
		}
		start = time.Now()
		p := v.Verify(t.Context(), Message{Open: message(m).Open, SPF: s})
		if p.DKIM[0].Result != TempError || p.DKIM[4].Result != TempError || p.DMARC.Result != TempError || time.Since(start) > 2*queryTimeout {
			t.Errorf("after %s: %+v", time.Since(start), p)
		}
		start = time.Now() // the failure is cached, so the next message does not wait
		if p = v.Verify(t.Context(), message(m)); p.DMARC.Result != TempError || time.Since(start) != 0 {
			t.Errorf("the second time, after %s: %+v", time.Since(start), p)
		}
	})
}

func TestVerifierTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := shopZone()
		z.latency = 2 * time.Second
		v := New(z, Settings{Timeout: 3 * time.Second})
		start := time.Now()
		p := v.Verify(t.Context(), message(messageFrom("x@a.b.c.shop.example")))
		if p.DMARC.Result != TempError || time.Since(start) != 3*time.Second {
			t.Errorf("after %s: %+v", time.Since(start), p.DMARC)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if s := v.CheckSPF(ctx, client, "a.example", "anna@shop.example"); s.Result != TempError {
			t.Errorf("after cancellation: %+v", s)
		}
		// The cancellation must not be cached as a failure of the name.
		if s := v.CheckSPF(t.Context(), client, "a.example", "anna@shop.example"); s.Result != Pass {
			t.Errorf("the next: %+v", s)
		}
	})
}

// slowReader pauses before its first read.
type slowReader struct {
	io.Reader
	pause time.Duration
}

func (s *slowReader) Read(p []byte) (int, error) {
	time.Sleep(s.pause)
	s.pause = 0
	return s.Reader.Read(p)
}

// The timeout applies only to DNS, so a slow disk does not affect the result.
func TestAMessageMayBeReadSlowly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, m := New(shopZone(), Settings{}), signWith(t, sampleMessage, dkim.SignOptions{})
		p := v.Verify(t.Context(), Message{Open: func() io.Reader {
			return io.MultiReader(strings.NewReader(m[:len(m)-9]), &slowReader{strings.NewReader(m[len(m)-9:]), 2 * defaultTimeout})
		}})
		if p.DKIM[0].Result != Pass || p.DMARC.Result != Pass {
			t.Errorf("%+v", p)
		}
	})
}

func TestSPFIncludeLoopIsPermError(t *testing.T) {
	v := New(newZone("a.example v=spf1 include:b.example -all", "b.example v=spf1 redirect=a.example"), Settings{})
	if s := v.CheckSPF(t.Context(), client, "x.example", "x@a.example"); s.Result != PermError {
		t.Errorf("%+v", s)
	}
}

func TestDNSCacheTTLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZone("a.example one", "down.example !")
		cache := newDNSCache(z)
		for _, c := range []struct {
			name string
			ttl  time.Duration
		}{{"a.example", positiveTTL}, {"none.example", negativeTTL}, {"down.example", errorTTL}} {
			z.queries = nil
			_, first := cache.TXT(t.Context(), c.name)
			time.Sleep(c.ttl - 1)
			_, again := cache.TXT(t.Context(), c.name)
			if len(z.queries) != 1 || host.IsNotFound(first) != host.IsNotFound(again) || (first == nil) != (again == nil) {
				t.Errorf("%s: asked %q, %v then %v", c.name, z.queries, first, again)
			}
			time.Sleep(time.Nanosecond)
			_, _ = cache.TXT(t.Context(), c.name)
			if len(z.queries) != 2 {
				t.Errorf("%s was not asked again after %s", c.name, c.ttl)
			}
		}
	})
}

func TestDNSCacheIsBoundedAndKeepsHotEntries(t *testing.T) {
	z := newZone("often.example one")
	big := strings.Repeat("x", 10_000)
	cache := newDNSCache(z)
	for i := range 5000 {
		name := fmt.Sprintf("a%d.example", i)
		z.txt[name] = []string{big}
		for _, n := range []string{name, "often.example"} {
			if _, err := cache.TXT(t.Context(), n); err != nil {
				t.Fatal(err)
			}
		}
		delete(z.txt, name)
		total := 0
		if i%500 == 0 {
			for n, r := range cache.entries.All() {
				total += entrySize(n, r)
			}
		}
		if total > maxCacheBytes {
			t.Fatalf("%d octets after %d answers", total, i)
		}
	}
	n := 0
	for _, s := range z.queries {
		if s == "TXT often.example" {
			n++
		}
	}
	if n != 1 {
		t.Errorf("what is used all the time was asked for %d times", n)
	}
}

// blankLines is a body of empty lines, which canonicalization must hold back until content follows.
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
	v := New(shopZone(), Settings{})
	m := signWith(t, sampleMessage, dkim.SignOptions{BodyCanonicalization: "simple"})
	m = signWith(t, m, dkim.SignOptions{BodyCanonicalization: "relaxed"})
	v.Verify(t.Context(), message(m)) // fills the DNS cache
	for _, c := range []struct {
		name            string
		tail            io.Reader
		relaxed, simple Result
	}{
		{"empty lines", &blankLines{16 << 20}, Pass, Pass},
		{"empty lines and a text", io.MultiReader(&blankLines{16 << 20}, strings.NewReader("x")), Fail, Fail},
		{"a line", io.LimitReader(repeatReader('x'), 16<<20), Fail, Fail},
		{"white space", io.LimitReader(repeatReader(' '), 16<<20), Pass, Fail},
		{"carriage returns", io.LimitReader(repeatReader('\r'), 16<<20), Fail, Fail},
	} {
		var p Report
		cost := measure.Cold(t, 1, func() {
			p = v.Verify(t.Context(), Message{Open: func() io.Reader { return io.MultiReader(strings.NewReader(m), c.tail) }})
		})
		measure.AtMost(t, c.name+": allocated bytes", cost.Bytes, 48<<10)
		if p.DKIM[0].Result != c.relaxed || p.DKIM[1].Result != c.simple {
			t.Errorf("%s: %+v", c.name, p.DKIM)
		}
	}
}

type repeatReader byte

func (s repeatReader) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = byte(s)
	}
	return len(p), nil
}

func TestAHeaderWithoutEndCannotPass(t *testing.T) {
	v := New(shopZone(), Settings{})
	m := signWith(t, sampleMessage, dkim.SignOptions{})
	open := func() io.Reader {
		return io.MultiReader(strings.NewReader(m[:strings.Index(m, "\r\n\r\n")+2]), io.LimitReader(repeatReader('x'), 3<<20),
			strings.NewReader("\r\nFrom: boss@bank.example\r\n\r\ntext"))
	}
	p := v.Verify(t.Context(), Message{Open: open, SPF: spfPass("shop.example")})
	if p.DMARC.Result != Fail || p.DMARC.Policy != PolicyReject || p.DKIM[0].Result != Policy {
		t.Errorf("%+v", p)
	}
}

func TestAMessageThatBreaksOffProvesNothing(t *testing.T) {
	m := signWith(t, sampleMessage, dkim.SignOptions{})
	for _, n := range []int{0, 10, 700, len(m) - 10} {
		broken := io.MultiReader(strings.NewReader(m[:n]), iotest.ErrReader(errors.New("the disk is gone")))
		p := New(shopZone(), Settings{}).Verify(t.Context(), Message{Open: func() io.Reader { return broken }})
		for _, s := range p.DKIM {
			if s.Result == Pass || n > 700 && s.Result != TempError {
				t.Errorf("after %d octets: %+v", n, s)
			}
		}
	}
}

func TestSPFUsesHELOForNullSender(t *testing.T) {
	v := New(shopZone(), Settings{})
	for _, c := range []struct {
		helo, sender string
		want         SPF
	}{
		{"a.example", "anna@shop.example", SPF{Result: Pass, Domain: "shop.example"}},
		{"SHOP.example.", "", SPF{Result: Pass, Domain: "shop.example", FromHELO: true}},
		{"[192.0.2.1]", "", SPF{Result: None, FromHELO: true}},
		{"localhost", "", SPF{Result: None, FromHELO: true}},
		{"a.example", `"a@b"@shop.example`, SPF{Result: Pass, Domain: "shop.example"}},
		{"a.example", "anna@nobody.example", SPF{Result: None, Domain: "nobody.example"}},
	} {
		got := v.CheckSPF(t.Context(), netip.MustParseAddr("::ffff:192.0.2.1"), c.helo, mail.Address(c.sender))
		got.Reason = ""
		if got != c.want {
			t.Errorf("%s %s: %+v", c.helo, c.sender, got)
		}
	}
}

// Verifications share pooled buffers, but data from one message must not appear in the Report of another.
func TestConcurrentVerify(t *testing.T) {
	v := New(shopZone(), Settings{AuthservID: "mx.example.net"})
	signed := signWith(t, sampleMessage, dkim.SignOptions{})
	var reports sync.Map
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			m, author := signed, "shop.example"
			if i%2 == 1 {
				author = fmt.Sprintf("a%d.example", i)
				m = messageFrom("x@" + author)
			}
			for j := range 20 {
				reports.Store([2]int{i, j}, v.Verify(t.Context(), message(m)))
			}
		})
	}
	wg.Wait()
	reports.Range(func(k, v any) bool {
		i, p := k.([2]int)[0], v.(Report)
		want, result := mail.Domain("shop.example"), Pass
		if i%2 == 1 {
			want, result = mail.Domain(fmt.Sprintf("a%d.example", i)), None
		}
		if p.DMARC.Authors[0].Domain != want || p.DMARC.Result != result || !strings.Contains(p.Header, string("header.from="+want)) {
			t.Errorf("message %d: %+v", i, p)
		}
		return true
	})
}
