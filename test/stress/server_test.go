package stress

import (
	"context"
	"math"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// settings are keys of the configuration, "smtpd.listen", and their values.
type settings = harness.Settings

// server is "bsmtpd serve", started as often as need be on one data directory. Its
// SMTP port stays the same, so that senders find it again.
type server struct {
	t      testing.TB
	data   string
	config string
	smtp   string   // address
	wrap   []string // a program in front, and its arguments
	env    []string // beside ours
	api    *client.Client

	run   *harness.Process // the latest
	heard bool             // what run said was looked through
	said  strings.Builder
	all   strings.Builder // what every process said

	excused []string // parts of errors that belong to the test
	full    bool     // the disk may have no room at all: results wait for it, for longer than a moment

	mu   sync.Mutex  // who starts or kills the process
	ends []time.Time // when it was killed, or gave up
}

// busy is in errors of a server whose disk or processor others had for many seconds. What
// becomes of the mail then is in the ledger.
const busy = "not committed within"

// newServer writes the configuration; the server is not started. data is made by
// the server.
func newServer(t testing.TB, data string, more settings) *server {
	t.Helper()
	s := &server{t: t, data: data, config: filepath.Join(t.TempDir(), "bsmtpd.yaml"), smtp: "127.0.0.1:" + ports.Free(t)}
	all := settings{
		"node.data_dir": data, "node.hostname": "mx.provider.example", "node.log.level": "info",
		"node.low_space.soft_bytes": 0, "node.low_space.hard_bytes": 0, "node.low_space.soft_inodes": 0, "node.low_space.hard_inodes": 0,
		"smtpd.listen": []string{s.smtp}, "smtpd.max_per_address": 1000, "login.radius.listen": "", "api.address": "",
		"delivery.smarthost": "127.0.0.1:1", "delivery.connect_timeout": "2s", "delivery.stop_timeout": "10s",
		"node.raft.apply_timeout": "1m", "spool.retry": "1s", "spool.login_window": "0s", "quota.default": "1TiB",
	}
	if err := all.With(more).Write(s.config); err != nil {
		t.Fatal(err)
	}
	s.socket(filepath.Join(data, "admin.sock"))
	t.Cleanup(s.end)
	return s
}

// socket says where the admin socket is for this process.
func (s *server) socket(path string) { s.api = client.Socket(host.System().Net, path) }

// launch starts the process and does not wait.
func (s *server) launch() {
	s.t.Helper()
	s.collect()
	run, err := harness.Start(append(append([]string(nil), s.wrap...), program(s.t), "serve", "--config", s.config), s.env...)
	if err != nil {
		s.t.Fatal(err)
	}
	s.run, s.heard = run, false
}

// ready reports whether the server that was launched is ready: it greets.
func (s *server) ready() bool {
	c, _ := harness.Enter(s.smtp, patience)
	if c != nil {
		c.Close()
	}
	return c != nil
}

func (s *server) alive() bool { return s.run != nil && s.run.Alive() }

func (s *server) start() {
	s.t.Helper()
	s.launch()
	ready := false
	until(s.t, "the server is ready", func() bool { ready = s.ready(); return ready || !s.alive() })
	if !ready {
		s.t.Fatalf("the server does not start:\n%s", s.run.Log.Tail(40))
	}
}

// supervise starts the server again whenever it has ended, as a service manager
// does, until stop is called; it counts how often.
func (s *server) supervise() (stop func() (starts int)) {
	quit, done := make(chan struct{}), make(chan struct{})
	starts := 0
	go func() {
		defer close(done)
		for {
			select {
			case <-quit:
				return
			case <-time.After(200 * time.Millisecond):
			}
			s.mu.Lock()
			if !s.alive() {
				s.launch()
				starts++
			}
			s.mu.Unlock()
		}
	}()
	return func() int { close(quit); <-done; return starts }
}

// running is the process of now, which somebody may replace.
func (s *server) running() *harness.Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.run
}

// kill takes the process away without a word.
func (s *server) kill() {
	s.t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.run.Kill()
	s.collect()
}

// stop asks the server to end, which must be no error.
func (s *server) stop() {
	s.t.Helper()
	if err := s.run.Stop(patience); err != nil {
		s.t.Fatal(err)
	}
	s.collect()
}

// collect looks through the log of a process that has ended, and notes when that was.
func (s *server) collect() {
	if s.run == nil || s.heard {
		return
	}
	s.heard = true
	if at := s.run.Ended(); !at.IsZero() {
		s.ends = append(s.ends, at)
	}
	log := s.run.Log.String()
	s.all.WriteString(log)
	bad := 0
lines:
	for line := range strings.Lines(log) {
		for _, word := range []string{"goroutine ", "a bug ended", "please report", "level=ERROR", "panic"} {
			if !strings.Contains(line, word) {
				continue
			}
			for _, e := range append(s.excused, busy) {
				if strings.Contains(line, e) {
					continue lines
				}
			}
			if bad++; bad <= 20 {
				s.t.Errorf("the server logged: %.600s", line)
			}
			continue lines
		}
	}
	if *verbose || bad > 0 || s.t.Failed() {
		s.said.WriteString(harness.Tail(log, 60))
	}
}

// end is the end of a test, whatever has become of it.
func (s *server) end() {
	if s.run == nil {
		return
	}
	if s.alive() {
		if s.t.Failed() {
			s.kill()
		} else {
			s.stop()
		}
	}
	s.collect()
	if s.said.Len() == 0 && s.t.Failed() {
		s.said.WriteString(s.run.Log.Tail(60))
	}
	if s.t.Failed() || *verbose {
		s.t.Logf("bsmtpd said:\n%s", s.said.String())
	}
}

// customer adds an account with the domain LOGIN.example, pushed to route.
func (s *server) customer(login mail.Login, route string) {
	s.t.Helper()
	ctx := context.Background()
	if _, err := s.api.AddAccount(ctx, wire.Account{Login: login, Route: route}); err != nil {
		s.t.Fatal(err)
	}
	if _, err := s.api.AddDomain(ctx, wire.Domain{Name: mail.Domain(string(login) + ".example"), Login: login}); err != nil {
		s.t.Fatal(err)
	}
}

// waiting counts messages in all queues; -1: the server did not say.
func (s *server) waiting() int64 {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	var n int64
	for q, err := range s.api.Queues(ctx, false, false, client.Page{}) {
		if err != nil {
			return -1
		}
		n += q.Messages
	}
	return n
}

// drain has every queue tried until nothing waits in any.
func (s *server) drain() {
	s.t.Helper()
	s.empties(func() { s.api.RetryQueues(context.Background(), wire.QueueRetry{All: true}, nil) })
}

// empties waits until nothing is queued, and calls meanwhile again and again. It may take as
// long as it will, as long as mail leaves.
func (s *server) empties(meanwhile func()) {
	s.t.Helper()
	least, deadline := int64(math.MaxInt64), time.Now().Add(patience)
	for {
		n := s.waiting()
		if n == 0 {
			return
		}
		if n > 0 && n < least {
			least, deadline = n, time.Now().Add(patience)
		}
		if time.Now().After(deadline) {
			for q, err := range s.api.Queues(context.Background(), false, false, client.Page{}) {
				s.t.Logf("%+v %v", q, err)
			}
			s.run.Signal(syscall.SIGQUIT) // it tells what its sessions wait for
			s.run.Wait(time.Minute)
			s.t.Fatalf("no message left within %s; %d wait\n%s", patience, n, s.run.Log.Tail(1000))
		}
		meanwhile()
		time.Sleep(300 * time.Millisecond)
	}
}
