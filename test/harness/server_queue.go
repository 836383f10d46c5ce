package harness

import (
	"context"
	"fmt"
	"math"
	"syscall"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// requestTimeout limits an API request that is repeated if it fails.
const requestTimeout = 15 * time.Second

// Queue returns the state of an account's queue, or the zero value if the account never had mail.
func (s *Server) Queue(login string) wire.QueueSummary {
	s.T.Helper()
	q, err := s.API.Queue(context.Background(), "account/"+login)
	if err != nil && mail.KindOf(err) != mail.NotFound {
		s.T.Fatal(err)
	}
	return q
}

// WaitDeferred waits until a delivery attempt for an account has failed and its queue holds n messages.
func (s *Server) WaitDeferred(login string, n int64) {
	s.T.Helper()
	Until(s.T, fmt.Sprintf("%d messages for %s are queued after a failed attempt", n, login), func() bool {
		q := s.Queue(login)
		return q.Messages == n && q.Failing && q.Active == ""
	})
}

// WaitEmpty waits until an account's queue is empty and has no delivery session.
func (s *Server) WaitEmpty(login string) {
	s.T.Helper()
	Until(s.T, "the queue of "+login+" is empty", func() bool {
		q := s.Queue(login)
		return q.Messages == 0 && q.Active == ""
	})
}

// Queued returns the number of messages in all queues, or -1 if the server does not answer.
func (s *Server) Queued() (n int64) {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	for q, err := range s.API.Queues(ctx, false, false, client.Page{}) {
		if err != nil {
			return -1
		}
		n += q.Messages
	}
	return n
}

// RetryQueues requests a delivery attempt for every queue. It ignores errors.
func (s *Server) RetryQueues() {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	s.API.RetryQueues(ctx, wire.QueueRetry{All: true}, nil)
}

// Drain waits until all servers report empty queues, and calls between after each check. It fails the test only
// if no message leaves within Timeout. It then ends the servers with SIGQUIT, so that they log their goroutines.
func Drain(t testing.TB, between func(), servers ...*Server) {
	t.Helper()
	fewest, deadline := int64(math.MaxInt64), time.Now().Add(Timeout)
	for ; time.Now().Before(deadline); time.Sleep(300 * time.Millisecond) {
		left, answered := int64(0), true
		for _, s := range servers {
			n := s.Queued()
			left, answered = max(left, n), answered && n >= 0
		}
		if answered && left == 0 {
			return
		}
		if answered && left < fewest {
			fewest, deadline = left, time.Now().Add(Timeout)
		}
		between()
	}
	for _, s := range servers {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		for q, err := range s.API.Queues(ctx, false, false, client.Page{}) {
			t.Logf("%s: %+v %v", s.Name(), q, err)
		}
		cancel()
		s.Process().Signal(syscall.SIGQUIT)
		s.Process().Wait(time.Minute)
		t.Logf("the log of %s ends with:\n%s", s.Name(), s.Log().Tail(1000))
	}
	t.Fatalf("no message left within %s; %d are queued", Timeout, fewest)
}
