package servercmd

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
)

// notifySocket is a host.Net that records the datagrams sent to it.
type notifySocket struct {
	host.Net
	net.Conn
	mu   sync.Mutex
	sent []string
}

func (s *notifySocket) Dial(context.Context, string, netip.Addr, string) (net.Conn, error) {
	return s, nil
}
func (s *notifySocket) SetWriteDeadline(time.Time) error { return nil }
func (s *notifySocket) Close() error                     { return nil }

func (s *notifySocket) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sent = append(s.sent, string(p))
	return len(p), nil
}

// expectAfter advances the clock and checks the datagrams sent meanwhile.
func (s *notifySocket) expectAfter(t *testing.T, d time.Duration, want ...string) {
	t.Helper()
	time.Sleep(d)
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(s.sent, want) {
		t.Errorf("sent %q, want %q", s.sent, want)
	}
	s.sent = nil
}

// startNotifier runs a notifier for a node that becomes ready after the given time.
func startNotifier(ctx context.Context, readyAfter time.Duration) *notifySocket {
	socket, start := &notifySocket{}, time.Now()
	go serviceNotifier{socket, "/run/notify", slog.New(slog.DiscardHandler)}.run(ctx, func() []string {
		if time.Since(start) < readyAfter {
			return []string{"no leader\nMAINPID=1"}
		}
		return nil
	})
	return socket
}

func TestStartCompletesWhenTheNodeIsReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		socket := startNotifier(ctx, 2*time.Second)
		socket.expectAfter(t, time.Second, "STATUS=not ready: no leader MAINPID=1")
		socket.expectAfter(t, 2*time.Second, "READY=1\nSTATUS=ready")
		socket.expectAfter(t, time.Minute)
		stop()
		socket.expectAfter(t, 0, "STOPPING=1\nSTATUS=stopping")
	})
}

func TestStartCompletesWithoutAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		socket := startNotifier(t.Context(), time.Minute)
		socket.expectAfter(t, quorumGrace-time.Second, "STATUS=not ready: no leader MAINPID=1")
		socket.expectAfter(t, 2*time.Second, "READY=1\nSTATUS=not ready: no leader MAINPID=1")
		socket.expectAfter(t, time.Minute, "READY=1\nSTATUS=ready")
	})
}
