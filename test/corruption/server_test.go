package corruption

import (
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"net/textproto"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/test/harness"
)

// patience is how long a test waits for what must come.
const patience = 3 * time.Minute

var scratch string // of the whole run; removed at its end

func TestMain(m *testing.M) {
	flag.Parse()
	os.Exit(harness.Scratch(func(dir string) int {
		scratch = dir
		return m.Run()
	}))
}

// built is the program, made once.
var built = sync.OnceValues(func() (string, error) { return harness.Program(scratch) })

func program(t testing.TB) string {
	t.Helper()
	bin, err := built()
	if err != nil {
		t.Fatal(err)
	}
	return bin
}

// server is "bsmtpd serve" on a data directory.
type server struct {
	*harness.Process
	t    testing.TB
	data string
	smtp string
}

var quietly = []string{"--set", "smtpd.listen=127.0.0.1:0", "--set", "login.radius.listen=127.0.0.1:0", "--set", "api.address=127.0.0.1:0",
	"--set", "node.low_space.soft_bytes=0", "--set", "node.low_space.hard_bytes=0", "--set", "delivery.smarthost=127.0.0.1:1",
	"--set", "quota.default=1GiB", "--set", "node.raft.apply_timeout=1m"}

// launch starts a server and reports whether it became ready; otherwise it has
// ended.
func launch(t testing.TB, data string) (*server, bool) {
	t.Helper()
	run, err := harness.Start(append([]string{program(t), "serve", "--data", data}, quietly...))
	if err != nil {
		t.Fatal(err)
	}
	s := &server{Process: run, t: t, data: data}
	t.Cleanup(s.Kill)
	for deadline := time.Now().Add(patience); ; time.Sleep(10 * time.Millisecond) {
		said := s.Log.String()
		if strings.Contains(said, "msg=ready") {
			for line := range strings.SplitSeq(said, "\n") {
				if addr, ok := strings.CutPrefix(line, "smtpd.listen "); ok {
					s.smtp = strings.TrimSpace(addr)
				}
			}
			return s, true
		}
		if !s.Alive() {
			return s, false
		}
		if time.Now().After(deadline) {
			t.Fatalf("the server neither starts nor ends:\n%s", said)
		}
	}
}

// stop lets it end by itself.
func (s *server) stop() {
	s.t.Helper()
	if err := s.Stop(patience); err != nil {
		s.t.Fatal(err)
	}
}

func (s *server) cli(args ...string) {
	s.t.Helper()
	if out, err := exec.Command(program(s.t), append([]string{"--data", s.data}, args...)...).CombinedOutput(); err != nil {
		s.t.Fatalf("bsmtpd %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}

var ports harness.Ports

// online is a customer's server that takes all mail.
func online(t testing.TB) (addr string, stop func()) {
	t.Helper()
	addr = "127.0.0.1:" + ports.Free(t)
	c := harness.NewCustomer(harness.NewLedger(), 0, addr)
	if err := c.On(); err != nil {
		t.Fatal(err)
	}
	return addr, c.Close
}

// emptied waits until nothing is queued for an account.
func (s *server) emptied(login string) {
	s.t.Helper()
	for deadline := time.Now().Add(patience); ; time.Sleep(50 * time.Millisecond) {
		out, err := exec.Command(program(s.t), "--data", s.data, "queue", "list", "--account", login, "-o", "json").Output()
		if len(out) == 0 {
			return
		}
		if time.Now().After(deadline) {
			s.t.Fatalf("mail for %s is still queued: %v\n%s", login, err, out)
		}
	}
}

// send hands over messages on one connection, and returns when the last is
// acknowledged.
func (s *server) send(letters ...letter) {
	s.t.Helper()
	c, err := textproto.Dial("tcp", s.smtp)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	reply := func(code int) {
		s.t.Helper()
		if _, _, err := c.ReadResponse(code); err != nil {
			s.t.Fatalf("%v\n%s", err, &s.Log)
		}
	}
	say := func(code int, format string, args ...any) {
		s.t.Helper()
		if err := c.PrintfLine(format, args...); err != nil {
			s.t.Fatal(err)
		}
		reply(code)
	}
	reply(220)
	say(250, "EHLO sender.example")
	for _, l := range letters {
		say(250, "MAIL FROM:<anna@pietersen.example>")
		say(250, "RCPT TO:<info@%s.example>", l.to)
		say(354, "DATA")
		w := c.DotWriter()
		fmt.Fprint(w, l.text())
		if err := w.Close(); err != nil {
			s.t.Fatal(err)
		}
		reply(250)
	}
}

// letter is a message that can be told from all others.
type letter struct {
	to   string
	n    int
	size int
}

func (l letter) subject() string { return fmt.Sprintf("letter %d to %s", l.n, l.to) }

func (l letter) text() string {
	var b strings.Builder
	fmt.Fprintf(&b, "Subject: %s\r\n\r\n", l.subject())
	for i := 0; b.Len() < l.size; i++ {
		fmt.Fprintf(&b, "line %d of %s, and nothing else in it\r\n", i, l.subject())
	}
	return b.String()
}

// lacks gives the letters that the server does not have, and those whose text is
// not what was sent. A row that cannot be read at all counts as lacking.
func (s *server) lacks(letters []letter) (missing, changed []string) {
	s.t.Helper()
	api := client.Socket(host.System().Net, filepath.Join(s.data, "admin.sock"))
	have := map[string]string{}
	for _, login := range logins {
		for r, err := range api.Messages(s.t.Context(), wire.Filter{Queue: "account/" + login}, client.Page{}) {
			if err != nil {
				break // what is not had is missed below
			}
			var b strings.Builder
			if err := api.Body(s.t.Context(), &b, r.QueueID, false); err == nil {
				_, rest, _ := strings.Cut(b.String(), "Subject: ")
				subject, _, _ := strings.Cut(rest, "\r\n")
				have[subject] = "Subject: " + rest
			}
		}
	}
	for _, l := range letters {
		switch text, ok := have[l.subject()]; {
		case !ok:
			missing = append(missing, l.subject())
		case text != l.text():
			changed = append(changed, l.subject())
		}
	}
	return missing, changed
}

// warns is what the server's status warns of.
func (s *server) warns() []string {
	s.t.Helper()
	st, err := client.Socket(host.System().Net, filepath.Join(s.data, "admin.sock")).Status(s.t.Context())
	if err != nil {
		s.t.Logf("status: %v", err)
	}
	return st.Warnings
}

// report is what "spool verify" says.
type report struct {
	code   int
	text   string // on standard error
	Checks []struct {
		Check  string
		Sound  bool
		Found  string
		Do     string
		Faults []string
	}
}

// verify runs "bsmtpd spool verify".
func verify(t testing.TB, data string) report {
	t.Helper()
	cmd := exec.Command(program(t), "spool", "verify", "--data", data, "-o", "json")
	var out, errs bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errs
	var r report
	var exit *exec.ExitError
	if err := cmd.Run(); err != nil && !errors.As(err, &exit) {
		t.Fatal(err)
	}
	r.code, r.text = cmd.ProcessState.ExitCode(), errs.String()
	if out.Len() > 0 {
		if err := json.Unmarshal(out.Bytes(), &r); err != nil {
			t.Fatalf("%v: %s", err, &out)
		}
	}
	return r
}

func (r report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "exit code %d: %s", r.code, r.text)
	for _, c := range r.Checks {
		if !c.Sound {
			fmt.Fprintf(&b, "%s: %s %q; do: %s\n", c.Check, c.Found, c.Faults, c.Do)
		}
	}
	return b.String()
}
