package corruption

import (
	"encoding/json"
	"fmt"
	"net/textproto"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/harness"
)

func TestMain(m *testing.M) { harness.Main(m.Run) }

// server is a harness.Server on a data directory that may be damaged.
type server struct{ *harness.Server }

// newServer writes the configuration; the server is not started.
func newServer(t testing.TB, data string) server {
	t.Helper()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{"node.data_dir": data, "quota.default": "1GiB"}))
	s.ExpectFaults = true
	return server{s}
}

// startCustomer starts a customer server that accepts all mail.
func startCustomer(t testing.TB) (addr string, stop func()) {
	t.Helper()
	addr = harness.FreeAddr(t, "127.0.0.1")
	c := harness.NewCustomer(harness.NewLedger(), 0, addr)
	if err := c.Start(); err != nil {
		t.Fatal(err)
	}
	return addr, c.Close
}

// send sends messages over one SMTP connection and returns when the last is acknowledged.
func (s server) send(messages ...message) {
	s.T.Helper()
	c, err := textproto.Dial("tcp", s.SMTP())
	if err != nil {
		s.T.Fatal(err)
	}
	defer c.Close()
	reply := func(code int) {
		s.T.Helper()
		if _, _, err := c.ReadResponse(code); err != nil {
			s.T.Fatalf("%v\n%s", err, s.Log())
		}
	}
	command := func(code int, format string, args ...any) {
		s.T.Helper()
		if err := c.PrintfLine(format, args...); err != nil {
			s.T.Fatal(err)
		}
		reply(code)
	}
	reply(220)
	command(250, "EHLO sender.example")
	for _, m := range messages {
		command(250, "MAIL FROM:<anna@pietersen.example>")
		command(250, "RCPT TO:<info@%s.example>", m.to)
		command(354, "DATA")
		w := c.DotWriter()
		fmt.Fprint(w, m.data())
		if err := w.Close(); err != nil {
			s.T.Fatal(err)
		}
		reply(250)
	}
}

// message describes a test message with a unique subject and body.
type message struct {
	to   string
	n    int
	size int
}

func (m message) subject() string { return fmt.Sprintf("letter %d to %s", m.n, m.to) }

func (m message) data() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Subject: %s\r\n\r\n", m.subject())
	for i := 0; b.Len() < m.size; i++ {
		fmt.Fprintf(&b, "line %d of %s, and nothing else in it\r\n", i, m.subject())
	}
	return b.String()
}

// checkMessages returns the subjects of the messages that are missing from the server, and of those whose data
// differs from what was sent. An unreadable message counts as missing.
func (s server) checkMessages(messages []message) (missing, changed []string) {
	s.T.Helper()
	stored := map[string]string{}
	for _, login := range logins {
		for r, err := range s.API.Messages(s.T.Context(), wire.Filter{Queue: "account/" + login}, client.Page{}) {
			if err != nil {
				break // the remaining messages are reported as missing below
			}
			var b strings.Builder
			if err := s.API.Body(s.T.Context(), &b, r.QueueID, false); err == nil {
				_, rest, _ := strings.Cut(b.String(), "Subject: ")
				subject, _, _ := strings.Cut(rest, "\r\n")
				stored[subject] = "Subject: " + rest
			}
		}
	}
	for _, m := range messages {
		switch data, ok := stored[m.subject()]; {
		case !ok:
			missing = append(missing, m.subject())
		case data != m.data():
			changed = append(changed, m.subject())
		}
	}
	return missing, changed
}

// warnings returns the warnings in the server's status.
func (s server) warnings() []string {
	s.T.Helper()
	st, err := s.API.Status(s.T.Context())
	if err != nil {
		s.T.Logf("status: %v", err)
	}
	return st.Warnings
}

// verifyResult holds the exit code and output of "bsmtpd spool verify".
type verifyResult struct {
	code   int
	stderr string
	Checks []struct {
		Check  string
		Sound  bool
		Found  string
		Do     string
		Faults []string
	}
}

// verify runs "bsmtpd spool verify".
func (s server) verify() verifyResult {
	s.T.Helper()
	out := s.Try("spool", "verify", "-o", "json")
	r := verifyResult{code: out.Code, stderr: out.Stderr}
	if out.Stdout != "" {
		if err := json.Unmarshal([]byte(out.Stdout), &r); err != nil {
			s.T.Fatalf("%v: %s", err, out.Stdout)
		}
	}
	return r
}

func (r verifyResult) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "exit code %d: %s", r.code, r.stderr)
	for _, c := range r.Checks {
		if !c.Sound {
			fmt.Fprintf(&b, "%s: %s %q; do: %s\n", c.Check, c.Found, c.Faults, c.Do)
		}
	}
	return b.String()
}
