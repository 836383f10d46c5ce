package delivery

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// pupil notes what it is told.
type pupil struct {
	mu   sync.Mutex // guards told
	told []string
}

func (p *pupil) RecordPush(login mail.Login, to mail.Address, said mail.Reply) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.told = append(p.told, fmt.Sprintf("%s %s %d", login, to.Local(), said.Code))
}

// What a server says of one recipient is passed on. What it says to everybody, or of a
// message, is not about him.
func TestPushesTellWhoExists(t *testing.T) {
	for name, c := range map[string]struct {
		filtered bool
		refuses  func(line string) string
		want     []string
	}{
		"one is unknown": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT TO:<piet@") {
				return "550 5.1.1 User unknown"
			}
			return ""
		}, []string{"jansen info 250", "jansen piet 550"}},
		"one is full": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT TO:<piet@") {
				return "552 5.2.2 Mailbox full"
			}
			return ""
		}, []string{"jansen info 250"}},
		"all are unknown": {true, func(line string) string {
			if strings.HasPrefix(line, "RCPT") {
				return "550 5.1.1 User unknown"
			}
			return ""
		}, nil},
		"nobody asked": {false, func(string) string { return "" }, nil},
	} {
		t.Run(name, func(t *testing.T) {
			story(t, func(t *testing.T, w *world) {
				p := &pupil{}
				w.pusher.Learner = p
				w.jansen(&mx{script: func(_ *mxConn, line string) (string, bool) { r := c.refuses(line); return r, r != "" }})
				w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}, Filtered: c.filtered})
				w.mail("jansen", "to one\r\n", "info@jansen.example")
				w.pass(time.Minute)
				w.mail("jansen", "to another\r\n", "piet@jansen.example")
				w.pass(time.Minute)
				p.mu.Lock()
				defer p.mu.Unlock()
				slices.Sort(p.told)
				if !slices.Equal(p.told, c.want) {
					t.Errorf("told: %q, want %q", p.told, c.want)
				}
			})
		})
	}
}

// Mail may be there whose account is not, when rows were damaged. It goes where its domain's
// does, and nobody knows whether there is a filter to tell.
func TestMailOfAnAccountThatIsNotThereTeachesNobody(t *testing.T) {
	story(t, func(t *testing.T, w *world) {
		p := &pupil{}
		w.pusher.Learner = p
		w.serve(jansensServer, &mx{})
		w.dir.domain("jansen.example", "jansen", directory.Route{Host: "192.0.2.10", Port: 25})
		w.mail("jansen", "hello\r\n")
		w.pass(time.Minute)
		if left := w.left("account/jansen", 0); len(left) != 0 || len(p.told) != 0 {
			t.Errorf("%d messages wait; told: %q", len(left), p.told)
		}
	})
}
