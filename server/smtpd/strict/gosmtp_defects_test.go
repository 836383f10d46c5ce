package strict

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/tier"

	"github.com/emersion/go-smtp"
)

// Each defect of go-smtp 0.26.0 is tested with and without a Conn. If a bare case fails, a newer version has fixed
// the defect.
func TestDefectsOfGoSMTPDoNotReachThrough(t *testing.T) {
	begin := hello + envelope
	for _, tt := range []struct {
		name, input string
		bare        []string // replies without a Conn
		bareStored  []string
		want        []string
		stored      []string
	}{
		{"commands end in LF", strings.ReplaceAll(begin, "\r", "") + "QUIT\r\n",
			[]string{"250", "250", "250", "221"}, nil,
			[]string{"500", "500", "500", "221"}, nil},
		{"octets are lost and the message is accepted", begin + "DATA\r\nx\r\n.\ry\r\n.\r\nQUIT\r\n",
			[]string{"250", "250", "250", "354", "250", "221"}, []string{"x\r\ny\r\n"},
			[]string{"250", "250", "250", "354", "550", "221"}, nil},
		{"the end of data is not found", begin + "DATA\r\nx\r\r\n.\r\nQUIT\r\n",
			[]string{"250", "250", "250", "354", "554"}, nil,
			[]string{"250", "250", "250", "354", "550", "221"}, nil},
		{"bare LFs are passed on", begin + "DATA\r\nx\n.\ny\r\n.\r\nQUIT\r\n",
			[]string{"250", "250", "250", "354", "250", "221"}, []string{"x\n.\ny\r\n"},
			[]string{"250", "250", "250", "354", "550", "221"}, nil},
		{"NUL is passed on", begin + "BDAT 3 LAST\r\na\x00bQUIT\r\n",
			[]string{"250", "250", "250", "250", "221"}, []string{"a\x00b"},
			[]string{"250", "250", "250", "550", "221"}, nil},
		{"postmaster needs no domain", begin + "RCPT TO:<PostMaster>\r\nQUIT\r\n",
			[]string{"250", "250", "250", "250", "221"}, nil,
			[]string{"250", "250", "250", "250", "221"}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			for _, bare := range []bool{true, false} {
				fx := newFixture(t)
				fx.bare = bare
				want, stored := tt.want, tt.stored
				if bare {
					want, stored = tt.bare, tt.bareStored
				}
				if got := replyCodes(fx.play(tt.input)); !slices.Equal(got, want) {
					t.Errorf("bare %v: reply codes %v, want %v", bare, got, want)
				}
				if got := fx.bodies(); !slices.Equal(got, stored) {
					t.Errorf("bare %v: kept %q, want %q", bare, got, stored)
				}
			}
		})
	}
}

// go-smtp strips the quotes from a local part, which makes two different addresses identical. With a Conn, the
// backend gets the original path.
func TestQuotedLocalPartsStayDistinct(t *testing.T) {
	for _, bare := range []bool{true, false} {
		seen := map[string]bool{}
		for _, path := range []string{`"a@b.example"@c.example`, `a@b.example@c.example`} {
			fx := newFixture(t)
			fx.bare = bare
			fx.play(hello + "MAIL FROM:<>\r\nRCPT TO:<" + path + ">\r\nDATA\r\n.\r\nQUIT\r\n")
			fx.mu.Lock()
			to := fx.messages[0].to
			fx.mu.Unlock()
			if !bare && to != path {
				t.Errorf("%s became %s", path, to)
			}
			seen[to] = true
		}
		if bare != (len(seen) == 1) {
			t.Errorf("bare %v: %v", bare, seen)
		}
	}
}

// slowBackend handles three messages: the first is aborted, the second is stored slowly, and the third is rejected.
// Each Data call returns when the next message starts, or after a delay.
type slowBackend struct {
	session
	started [4]chan struct{}
}

func (s *slowBackend) NewSession(c *smtp.Conn) (smtp.Session, error) {
	s.conn, _ = c.Conn().(*Conn)
	return s, nil
}

func (s *slowBackend) Data(r io.Reader) error {
	n := int(s.to[0] - '0')
	close(s.started[n-1])
	if s.conn != nil {
		r = s.conn.Body()
	}
	_, err := io.Copy(io.Discard, r)
	select {
	case <-s.started[n]:
	case <-time.After(50 * time.Millisecond):
	}
	if n == 3 {
		return &smtp.SMTPError{Code: 452, EnhancedCode: smtp.EnhancedCode{4, 3, 1}, Message: "no room"}
	}
	return err
}

// go-smtp's RSET does not wait for its BDAT goroutine. The first message's failure is therefore sent as the reply
// to the second, and the second's 250 as the reply to the third, which was not stored and is lost.
func TestResultsOfOneMessageAnswerForNoOther(t *testing.T) {
	const one = "MAIL FROM:<a@b.example>\r\nRCPT TO:<%d@e.example>\r\nBDAT 3%s\r\n%d\r\n"
	input := hello + fmt.Sprintf(one, 1, "", 1) + "RSET\r\n" + fmt.Sprintf(one, 2, " LAST", 2) + fmt.Sprintf(one, 3, " LAST", 3) + "QUIT\r\n"
	for _, bare := range []bool{true, false} {
		if bare && tier.Race {
			continue // the race detector would report go-smtp's real race
		}
		fx := newFixture(t)
		fx.bare = bare
		b := &slowBackend{}
		for i := range b.started {
			b.started[i] = make(chan struct{})
		}
		fx.srv.Backend = b
		want := []string{"250", "250", "250", "250", "250", "250", "250", "250", "250", "250", "452", "221"}
		if bare {
			want[7], want[10] = "554", "250"
		}
		if got := replyCodes(fx.play(input)); !slices.Equal(got, want) {
			t.Errorf("bare %v: reply codes %v, want %v", bare, got, want)
		}
	}
}

func TestMessagesCanBeAbortedBetweenChunks(t *testing.T) {
	for _, verb := range []string{"RSET", "EHLO again.example", "HELO again.example"} {
		fx := newFixture(t)
		const rounds = 300
		var input strings.Builder
		input.WriteString(hello)
		var want []string
		var stored []string
		want = append(want, "250")
		for i := range rounds {
			fmt.Fprintf(&input, "%sBDAT 5\r\nold\r\n%s\r\n%sBDAT 6 LAST\r\nnew%d\r\n", envelope, verb, envelope, i%10)
			want = append(want, "250", "250", "250", "250", "250", "250", "250")
			stored = append(stored, fmt.Sprintf("new%d\r\n", i%10))
		}
		input.WriteString("QUIT\r\n")
		want = append(want, "221")
		if got := replyCodes(fx.play(input.String())); !slices.Equal(got, want) {
			t.Errorf("%s: reply codes %v", verb, got)
		}
		if got := fx.bodies(); !slices.Equal(got, stored) {
			t.Errorf("%s: kept %q", verb, got)
		}
	}
}
