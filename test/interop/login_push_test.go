package interop

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

// This is the core use case. Mail is queued while the customer is offline, and is all delivered immediately and in
// order when the customer logs in.
func TestALoginPushesEverythingThatWaited(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	harness.Need(t, "radclient", "freeradius-utils")
	p := newPostfix(t)
	s := startServer(t, nil)
	s.addCustomer("jansen", p.route("bdat"), "--address", "127.0.0.1")
	p.start()
	expectQueued(t, s.send(newMessage("before", "info@jansen.example")))
	s.WaitEmpty("jansen")

	s.CLI("login", "send", "jansen", "--event", "stop") // an offline customer gets no fast retries
	p.stop()
	const messages = 50
	c := connect(t, s.SMTP()).hello()
	for i := range messages {
		expectQueued(t, c.sendData(newMessage(fmt.Sprintf("letter %d", i), "info@jansen.example")))
	}
	s.WaitDeferred("jansen", messages)
	for i, r := range s.queuedMessages("jansen") {
		if r.QueueName != "deferred" || !strings.Contains(r.Recipients[0].DelayReason+s.Queue("jansen").LastWords, "refused") {
			t.Errorf("row %d: %+v, and the queue's last words %q do not say why", i, r, s.Queue("jansen").LastWords)
		}
	}
	expectContains(t, s.CLI("account", "explain", "jansen", "--quick"), "jansen", "refused", fmt.Sprint(messages))

	p.start()
	if got := s.Queue("jansen").Messages; got != messages {
		t.Fatalf("%d messages wait: the push did not wait for the login", got)
	}
	start := time.Now()
	s.sendRADIUSStart("jansen", "s1")
	radiusTime := time.Since(start)
	s.WaitEmpty("jansen")
	elapsed := time.Since(start)
	t.Logf("RADIUS answered after %s, %d messages pushed after %s", radiusTime.Round(time.Millisecond), messages, elapsed.Round(time.Millisecond))
	got := p.deliveredInOrder("info")
	harness.Until(t, "Postfix has delivered everything", func() bool { got = p.deliveredInOrder("info"); return len(got) >= messages+1 })
	for i, m := range got {
		want := "before"
		if i > 0 {
			want = fmt.Sprintf("letter %d", i-1)
		}
		if !strings.Contains(m, "\r\nSubject: "+want+"\r\n") {
			t.Errorf("at place %d is not %q:\n%s", i, want, m)
		}
	}
	if len(got) != messages+1 {
		t.Errorf("%d messages, want %d", len(got), messages+1)
	}
	checkDebouncedLogin(t, s, p)
}

// checkDebouncedLogin checks that a login within 20 minutes of a login that triggered a push is recorded and
// reported, but only continues the fast retries.
func checkDebouncedLogin(t *testing.T, s *server, p *postfix) {
	t.Helper()
	p.stop()
	expectQueued(t, s.send(newMessage("too late", "info@jansen.example")))
	s.WaitDeferred("jansen", 1)
	output := s.CLI("login", "send", "jansen", "--address", "127.0.0.1")
	if !strings.Contains(output, "jansen is online; 1 message queued; debounced") {
		t.Errorf("login send says %q", output)
	}
	s.sendRADIUSStart("jansen", "s3")
	q := s.Queue("jansen")
	if q.Debounced != 2 || q.Messages != 1 || q.LastCause == "login" || q.NextCause != "retry" && q.Active == "" {
		t.Errorf("after two more logins: %+v", q)
	}
	list := s.CLI("login", "list", "--online")
	if !strings.Contains(list, "jansen") || !strings.Contains(list, "127.0.0.1") {
		t.Errorf("login list says %q", list)
	}
	p.start()
	s.CLI("queue", "retry", "account/jansen")
	s.WaitEmpty("jansen")
}
