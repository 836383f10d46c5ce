package smtpd

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

func newHeaderScanner() headerScanner {
	return headerScanner{maxBytes: 1000, maxHops: 3, isForged: func(field []byte) bool { return strings.Contains(string(field), "mx.example") }}
}

// feed passes input to h in pieces split at the offsets in cuts, and returns the edited message.
func feed(h *headerScanner, input string, cuts ...int) (string, *rejection) {
	slices.Sort(cuts)
	var out strings.Builder
	pending, off := "", 0
	for _, cut := range append(cuts, len(input)) {
		pending += input[off:cut]
		off = cut
		for pending != "" {
			n, insert, r := h.scan([]byte(pending), off == len(input))
			if r != nil {
				return "", r
			}
			if h.done {
				return out.String() + pending[:n] + insert + pending[n:] + input[off:], nil
			}
			out.WriteString(pending[:n] + insert)
			n += h.dropBytes
			if pending = pending[n:]; n == 0 && insert == "" {
				break
			}
		}
	}
	return out.String() + pending, nil
}

// Neither the result nor the output may depend on TCP segmentation.
func TestCutsDoNotMatter(t *testing.T) {
	piece := rapid.SampledFrom([]string{"\r\n", "\r\n", "a", "Subject: x", "Received: y\r\n", "received", "Authentication-Results:", "X-BSMTPD-Filter ", "mx.example", "Bcc: a\r\n", "bcc", " ", "\t", ":", "\r\n ", "From ", ">", strings.Repeat("z", 300)})
	rapid.Check(t, func(t *rapid.T) {
		input := strings.Join(rapid.SliceOfN(piece, 0, 40).Draw(t, "pieces"), "")
		cuts := rapid.SliceOfN(rapid.IntRange(0, len(input)), 0, 10).Draw(t, "cuts")
		whole, pieces := newHeaderScanner(), newHeaderScanner()
		whole.fromCustomer = rapid.Bool().Draw(t, "customer")
		pieces.fromCustomer = whole.fromCustomer
		one, a := feed(&whole, input)
		other, b := feed(&pieces, input, cuts...)
		if (a == nil) != (b == nil) || a == nil && (whole.hops != pieces.hops || one != other) {
			t.Fatalf("whole: %v, %d hops, %q; in pieces: %v, %d hops, %q", a, whole.hops, one, b, pieces.hops, other)
		}
	})
}

func TestLargeHeadersAndLoopsAreRefused(t *testing.T) {
	for _, tt := range []struct{ input, want string }{
		{strings.Repeat("a: b\r\n", 400), "message header exceeds 1000 octets"},
		{"a:" + strings.Repeat("a", 1001), "message header exceeds 1000 octets"},
		{"Received: a\r\nRECEIVED: b\r\nx: y\r\n Received: no\r\nreceived: c\r\nReceived: d\r\n", "more than 3 hops"},
	} {
		for cut := range len(tt.input) {
			h := newHeaderScanner()
			if _, r := feed(&h, tt.input, cut); r == nil || !strings.Contains(r.Text, tt.want) {
				t.Errorf("%q cut at %d: got %v, want %q", tt.input, cut, r, tt.want)
			}
		}
	}
}

func TestHeaderEndsWhereItEnds(t *testing.T) {
	loop := strings.Repeat("Received: x\r\n", 4)
	for _, head := range []string{"\r\n", "Subject: x\r\n\r\n", "no field\r\n", "word\r\n", ": x\r\n", "Subject: x\r\nno field: y\r\n"} {
		h := newHeaderScanner()
		if _, r := feed(&h, head+loop); r != nil {
			t.Errorf("%q: %v", head, r)
		}
	}
	for _, head := range []string{"", "X: y\r\n", "X : y\r\n", "X: y\r\n\tfolded\r\n", "From a@b Mon Jan  1 10:00:00 2024\r\n"} {
		h := newHeaderScanner()
		if _, r := feed(&h, head+loop); r == nil {
			t.Errorf("%q: a loop was not seen", head)
		}
	}
}

// Scripts often send a body without headers. Without a separator it would be parsed as headers or lost, and a
// client could extend this server's Received header.
func TestHeaderlessMessageGetsSeparator(t *testing.T) {
	f := newFixture(t).serve()
	c := f.hello()
	defer c.Close()
	long := strings.Repeat("x", 5000)
	head := strings.Repeat("X-Some-Field: of many\r\n", 1000)
	for _, tt := range []struct{ input, want string }{
		{" by evil.example\r\nSubject: x\r\n", "\r\n by evil.example\r\nSubject: x\r\n"},
		{"\tx", "\r\n\tx"},
		{"a: b\r\n\tc\r\n", "a: b\r\n\tc\r\n"},
		{"\r\n x\r\n", "\r\n x\r\n"},
		{"", ""},
		{"Hello,\r\n\r\nthe server is down.\r\n", "\r\nHello,\r\n\r\nthe server is down.\r\n"},
		{"down", "\r\ndown"},
		{head + "\r\ntext\r\n", head + "\r\ntext\r\n"},
		{head + "text\r\n", head + "\r\ntext\r\n"},
		{"X: y\r\n" + head, "X: y\r\n" + head},
		{long + "\r\nA: b\r\n", "\r\n" + long + "\r\nA: b\r\n"},
		{"Subject: x\r\nThe server is down: now\r\n", "Subject: x\r\n\r\nThe server is down: now\r\n"},
		{"X: " + long + "\r\nHello\r\n", "X: " + long + "\r\n\r\nHello\r\n"},
		{"From root Thu Dec 17\r\nSubject: x\r\n\r\nFrom here\r\n", "X-Mailbox-Line: From root Thu Dec 17\r\nSubject: x\r\n\r\nFrom here\r\n"},
	} {
		c.envelope(customerRcpt)
		c.send(fmt.Sprintf("BDAT %d LAST\r\n%s", len(tt.input), tt.input))
		c.want("250")
		all := f.stored()
		_, date, _ := strings.Cut(all[len(all)-1].Body, ";\r\n\t")
		_, got, _ := strings.Cut(date, "\r\n")
		if got != tt.want {
			t.Errorf("%q is stored as %q", tt.input, got)
		}
	}
}
