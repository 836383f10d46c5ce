package stress

import (
	"sync"
	"testing"
	"time"

	"bsmtpd/test/harness"
)

// server is a harness.Server whose SMTP port stays the same across restarts, so that senders find it again.
type server struct {
	*harness.Server
	diskFull  bool        // the disk may have no room at all: results wait for it, for longer than a moment
	exitTimes []time.Time // when it was killed or gave up; set by audit
}

// commitTimeoutText is in errors of a server whose disk or processor others had for many seconds. What
// becomes of the mail then is in the ledger.
const commitTimeoutText = "not committed within"

// newServer writes the configuration; the server is not started.
func newServer(t testing.TB, extra harness.Settings) *server {
	t.Helper()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"smtpd.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "smtpd.max_per_address": 1000, "login.radius.listen": "", "api.address": "",
		"delivery.connect_timeout": "2s", "delivery.stop_timeout": "10s",
		"node.log.level": "info", "spool.retry": "1s", "spool.login_window": "0s", "quota.default": "1TiB",
	}).With(extra))
	s.Ready = s.CheckSMTP // some tests do not log at the info level
	s.Expected = []string{commitTimeoutText}
	return &server{Server: s}
}

// supervise starts the server again whenever it has ended, as a service manager
// does, until stop is called; it counts how often.
func (s *server) supervise() (stop func() (starts int)) {
	quit, done := make(chan struct{}), make(chan struct{})
	before := len(s.Processes())
	go func() {
		defer close(done)
		for {
			select {
			case <-quit:
				return
			case <-time.After(200 * time.Millisecond):
				s.Launch()
			}
		}
	}()
	halt := sync.OnceFunc(func() { close(quit); <-done })
	s.T.Cleanup(halt)
	return func() int { halt(); return len(s.Processes()) - before }
}

// drain has every queue tried until nothing waits in any.
func (s *server) drain() {
	s.T.Helper()
	harness.Drain(s.T, s.RetryQueues, s.Server)
}
