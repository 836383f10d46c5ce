package sevenbit

import (
	"encoding/base64"
	"io"
	"mime/quotedprintable"
	netmail "net/mail"
	"strings"
	"testing"
)

// Long lines of already encoded content are broken where the encoding allows it, and long headers are folded.
func TestLongLinesAreBrokenWhereItDoesNotHurt(t *testing.T) {
	text := strings.Repeat("a café = b ", 400)
	var qp strings.Builder
	for _, b := range []byte(text) {
		qp.WriteString("=" + string(hexDigits[b>>4]) + string(hexDigits[b&15]))
	}
	to := strings.TrimSuffix(strings.Repeat("Anna Smit <anna@world.example>, ", 100), ", ")
	for _, c := range []struct {
		encoding, body string
		decode         func(io.Reader) io.Reader
	}{
		{"base64", base64.StdEncoding.EncodeToString([]byte(text)), func(r io.Reader) io.Reader { return base64.NewDecoder(base64.StdEncoding, r) }},
		{"quoted-printable", qp.String(), func(r io.Reader) io.Reader { return quotedprintable.NewReader(r) }},
	} {
		for name, planner := range map[string]func(func() (io.ReadCloser, error)) (*Plan, error){"7-bit": NewPlan, "8-bit": NewLongLinePlan} {
			in := "To: " + to + "\r\nX-Key: " + strings.Repeat("k", 3000) + "\r\nContent-Transfer-Encoding: " + c.encoding + "\r\n\r\n" + c.body + "\r\n"
			out := convertWith(t, in, planner)
			if hasLongLine([]byte(out)) {
				t.Errorf("%s, %s: long lines are left", c.encoding, name)
			}
			m, err := netmail.ReadMessage(strings.NewReader(out))
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(c.decode(m.Body))
			if err != nil || strings.TrimSuffix(string(got), "\r\n") != text {
				t.Errorf("%s, %s: %v, %q", c.encoding, name, err, got)
			}
			if got := m.Header.Get("To"); got != to {
				t.Errorf("To became %q", got)
			}
			if got := strings.ReplaceAll(m.Header.Get("X-Key"), " ", ""); len(got) != 3000 {
				t.Errorf("X-Key has %d octets", len(got))
			}
		}
	}
}

func TestALongLineIsSeenHoweverItComes(t *testing.T) {
	for n, want := range map[int]bool{998: false, 999: true} {
		msg := "a: b\r\n\r\n" + strings.Repeat("x", n) + "\r\ny\r\n"
		if got, err := HasLongLine(strings.NewReader(msg)); got != want || err != nil {
			t.Errorf("%d octets: %v, %v", n, got, err)
		}
		if got, err := HasLongLine(io.MultiReader(strings.NewReader(msg[:500]), strings.NewReader(msg[500:]))); got != want || err != nil {
			t.Errorf("%d octets in pieces: %v, %v", n, got, err)
		}
	}
}
