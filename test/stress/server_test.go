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
	diskFull  bool        // the disk may be completely full, which delays recording results
	exitTimes []time.Time // times at which the server was killed or failed; set by audit
}

// commitTimeoutText appears in the errors of a server that was starved of disk I/O or CPU for many seconds. Such
// errors are tolerated, because the ledger verifies what became of the mail.
const commitTimeoutText = "not committed within"

// newServer writes a server's configuration, but does not start it.
func newServer(t testing.TB, extra harness.Settings) *server {
	t.Helper()
	s := harness.NewServer(t, harness.Isolated().With(harness.Settings{
		"smtpd.listen": []string{harness.FreeAddr(t, "127.0.0.1")}, "smtpd.max_per_address": 1000, "login.radius.listen": "", "api.address": "",
		"delivery.connect_timeout": "2s", "delivery.stop_timeout": "10s",
		"node.log.level": "info", "spool.retry_interval": "1s", "spool.login_window": "0s", "quota.default": "1TiB",
	}).With(extra))
	s.Ready = s.CheckSMTP // some tests do not log at the info level
	s.Expected = []string{commitTimeoutText}
	return &server{Server: s}
}

// supervise restarts the server whenever it exits, as a service manager would, until stop is called. stop returns
// the number of restarts.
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

// drain retries all queues until they are empty.
func (s *server) drain() {
	s.T.Helper()
	harness.Drain(s.T, s.RetryQueues, s.Server)
}
