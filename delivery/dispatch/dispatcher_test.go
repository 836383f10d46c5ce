package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/spool"
)

// fakeRunner is a sessionRunner whose sessions last until the test ends them.
type fakeRunner struct {
	limit int

	mu       sync.Mutex // guards what follows
	sessions map[spool.QueueName]delivery.Assignment
	canceled int                             // Serve calls canceled before their sessions ended
	done     map[spool.QueueName]chan string // closing a channel ends its session
	closed   bool
}

var _ sessionRunner = (*fakeRunner)(nil)

func (runner *fakeRunner) Serve(ctx context.Context, a delivery.Assignment, onClaim func()) (delivery.Report, error) {
	runner.mu.Lock()
	if len(runner.sessions) >= runner.limit {
		runner.mu.Unlock()
		return delivery.Report{}, delivery.NotStarted(mail.Limit, "the node has no free delivery slots")
	}
	end := make(chan string)
	runner.sessions[a.Queue], runner.done[a.Queue] = a, end
	runner.mu.Unlock()
	onClaim()
	select {
	case <-end:
		runner.mu.Lock()
		defer runner.mu.Unlock()
		delete(runner.sessions, a.Queue)
		return delivery.Report{Next: 7, Cause: a.Cause}, nil
	case <-ctx.Done():
		runner.mu.Lock()
		defer runner.mu.Unlock()
		runner.canceled++
		return delivery.Report{}, ctx.Err()
	}
}

func (runner *fakeRunner) Capacity() delivery.Capacity {
	runner.mu.Lock()
	defer runner.mu.Unlock()
	return delivery.Capacity{Sessions: runner.limit, Accepting: !runner.closed}
}

func (runner *fakeRunner) running() int {
	runner.mu.Lock()
	defer runner.mu.Unlock()
	return len(runner.sessions)
}

func (runner *fakeRunner) finish(q spool.QueueName) {
	runner.mu.Lock()
	defer runner.mu.Unlock()
	close(runner.done[q])
}

// nodeTransport sends the requests for each node to the URL of its test server.
type nodeTransport struct {
	next http.RoundTripper
	urls map[string]string
}

func clientFor(next http.RoundTripper, urls map[string]string) *http.Client {
	return &http.Client{Transport: nodeTransport{next, urls}}
}

func (t nodeTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.URL.Scheme, r.URL.Host, _ = strings.Cut(t.urls[r.URL.Host], "://")
	return t.next.RoundTrip(r)
}

// startTwoNodes returns a Dispatcher and a fakeRunner that it reaches over real HTTP/2.
func startTwoNodes(t *testing.T, limit int) (*Dispatcher, *fakeRunner, *httptest.Server) {
	runner := &fakeRunner{limit: limit, sessions: map[spool.QueueName]delivery.Assignment{}, done: map[spool.QueueName]chan string{}}
	srv := httptest.NewUnstartedServer(streamHandler{func() sessionRunner { return runner }})
	srv.EnableHTTP2 = true
	srv.StartTLS()
	d := New(Deps{Client: clientFor(srv.Client().Transport, map[string]string{"n2": srv.URL}), Peers: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
	d.idleTimeout, d.reconnectDelay = time.Minute, 10*time.Millisecond
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		d.Run(ctx)
		close(done)
	}()
	t.Cleanup(func() {
		cancel()
		<-done
		srv.CloseClientConnections()
		srv.Close()
	})
	return d, runner, srv
}

func waitFor(t *testing.T, desc string, done func() bool) {
	t.Helper()
	for range 6000 {
		if done() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("not within a minute: ", desc)
}

func (d *Dispatcher) isUsable() bool {
	n := d.Nodes()
	return len(n) == 1 && n[0].Name == "n2" && n[0].Accepting
}

func testQueue(i int) spool.QueueName {
	return spool.AccountQueue(mail.Login(fmt.Sprintf("c%d", i)))
}

func TestManySessionsOverOneStream(t *testing.T) {
	d, runner, _ := startTwoNodes(t, 1000)
	if len(d.Nodes()) != 0 {
		t.Fatal("a follower has lines")
	}
	d.SetLeader(true)
	waitFor(t, "the line is open", d.isUsable)
	if n := d.Nodes()[0]; n.Sessions != 1000 {
		t.Fatal(n)
	}
	const sessions = 600 // more than the limit on concurrent RPCs per link
	var claims, ends sync.WaitGroup
	claims.Add(sessions)
	for i := range sessions {
		ends.Go(func() {
			a := delivery.Assignment{Queue: testQueue(i), Cause: spool.CauseLogin, Backlog: i%2 == 0}
			got, err := d.Push(t.Context(), "n2", a, claims.Done)
			if err != nil || got != (delivery.Report{Next: 7, Cause: spool.CauseLogin}) {
				t.Error(got, err)
			}
		})
	}
	claims.Wait()
	if runner.running() != sessions || !runner.sessions[testQueue(4)].Backlog || runner.sessions[testQueue(5)].Backlog {
		t.Fatal(runner.running())
	}
	for i := range sessions {
		runner.finish(testQueue(i))
	}
	ends.Wait()
}

func TestFullNodeRefusesAssignment(t *testing.T) {
	d, runner, _ := startTwoNodes(t, 1)
	d.SetLeader(true)
	waitFor(t, "the line is open", d.isUsable)
	claimed := make(chan struct{})
	go d.Push(t.Context(), "n2", delivery.Assignment{Queue: testQueue(1)}, func() { close(claimed) })
	<-claimed
	_, err := d.Push(t.Context(), "n2", delivery.Assignment{Queue: testQueue(2)}, func() { t.Error("claimed") })
	if !errors.Is(err, delivery.ErrNotStarted) || mail.KindOf(err) != mail.Limit {
		t.Fatal(err)
	}
	_, err = d.Push(t.Context(), "n3", delivery.Assignment{Queue: testQueue(2)}, func() { t.Error("claimed") })
	if !errors.Is(err, delivery.ErrNotStarted) || mail.KindOf(err) != mail.Unavailable {
		t.Fatal(err)
	}
	runner.mu.Lock()
	runner.closed = true
	runner.mu.Unlock()
	waitFor(t, "the node says that it takes no more", func() bool { return !d.isUsable() })
	runner.finish(testQueue(1))
}

// A session assigned over a broken stream may have started, so the error must not be ErrNotStarted.
func TestBrokenStreamReconnects(t *testing.T) {
	d, runner, srv := startTwoNodes(t, 10)
	d.SetLeader(true)
	waitFor(t, "the line is open", d.isUsable)
	claimed, failed := make(chan struct{}), make(chan error)
	go func() {
		_, err := d.Push(t.Context(), "n2", delivery.Assignment{Queue: testQueue(1)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	srv.CloseClientConnections()
	if err := <-failed; err == nil || errors.Is(err, delivery.ErrNotStarted) {
		t.Fatal(err)
	}
	waitFor(t, "the line is open again", d.isUsable)
	waitFor(t, "the call's end is seen", func() bool { runner.mu.Lock(); defer runner.mu.Unlock(); return runner.canceled == 1 })
	claimed = make(chan struct{})
	go func() {
		_, err := d.Push(t.Context(), "n2", delivery.Assignment{Queue: testQueue(2)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	runner.finish(testQueue(2))
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

func TestFormerLeaderClosesStreams(t *testing.T) {
	d, runner, _ := startTwoNodes(t, 10)
	d.SetLeader(true)
	waitFor(t, "the line is open", d.isUsable)
	claimed, failed := make(chan struct{}), make(chan error)
	go func() {
		_, err := d.Push(t.Context(), "n2", delivery.Assignment{Queue: testQueue(1)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	d.SetLeader(false)
	if err := <-failed; err == nil || errors.Is(err, delivery.ErrNotStarted) {
		t.Fatal(err)
	}
	waitFor(t, "the lines are gone", func() bool { return len(d.Nodes()) == 0 })
	if runner.running() != 1 {
		t.Fatal("the session ended with its line")
	}
}

func TestANodeThatSaysNothingIsNotUsable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		simulated, addr := simnet.New(), netip.MustParseAddr("127.0.0.1")
		simulated.SetLink(addr, simnet.Link{}) // no latency
		loopback := simulated.AddMachine(addr)
		listener, err := loopback.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		var http2 http.Protocols
		http2.SetUnencryptedHTTP2(true)
		var streams atomic.Int64
		srv := &http.Server{Protocols: &http2, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if streams.Add(1) > 1 { // the first stream has timed out
				http.Error(w, "no more", http.StatusServiceUnavailable)
				return
			}
			fmt.Fprintln(w, `{"capacity":{"sessions":5,"open":true}}`)
			w.(http.Flusher).Flush()
			<-r.Context().Done()
		})}
		go srv.Serve(listener)
		defer srv.Close()
		transport := &http.Transport{Protocols: &http2, DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			return loopback.Dial(ctx, network, netip.Addr{}, address)
		}}
		client := clientFor(transport, map[string]string{"n2": "http://" + listener.Addr().String()})
		d := New(Deps{Client: client, Peers: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
		go d.Run(t.Context())
		d.SetLeader(true)
		for _, step := range []struct {
			after   time.Duration // since the previous step
			usable  bool
			streams int64
		}{
			{0, true, 1},
			{5*time.Second - 1, true, 1},
			{1, false, 1},           // the idle timeout
			{time.Second, false, 2}, // the reconnect delay
		} {
			time.Sleep(step.after)
			synctest.Wait()
			if len(d.Nodes()) != 1 || d.isUsable() != step.usable || streams.Load() != step.streams {
				t.Fatalf("nodes %+v after %d streams, want %+v", d.Nodes(), streams.Load(), step)
			}
		}
	})
}

func TestInvalidStreamIsRejected(t *testing.T) {
	handler := streamHandler{func() sessionRunner { return nil }}
	for _, c := range []struct {
		method string
		major  int
		want   int
	}{{"GET", 2, 405}, {"POST", 1, 505}, {"POST", 2, 503}} {
		r := httptest.NewRequest(c.method, pushPath, nil)
		r.ProtoMajor = c.major
		w := httptest.NewRecorder()
		if handler.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s over HTTP/%d: %d", c.method, c.major, w.Code)
		}
	}
	runner := &fakeRunner{limit: 1, sessions: map[spool.QueueName]delivery.Assignment{}, done: map[spool.QueueName]chan string{}}
	for _, body := range []string{"nonsense\n", `{"id":0,"queue":"account/c1"}` + "\n", `{"id":1,"queue":"` + string(bytes.Repeat([]byte("x"), maxMessageBytes)) + "\n"} {
		r := httptest.NewRequest("POST", pushPath, bytes.NewReader([]byte(body)))
		r.ProtoMajor = 2
		streamHandler{func() sessionRunner { return runner }}.ServeHTTP(httptest.NewRecorder(), r) // must return
	}
	if runner.running() != 0 {
		t.Fatal("nonsense was pushed")
	}
}

// instantRunner is a sessionRunner whose sessions end immediately.
type instantRunner struct{}

func (instantRunner) Serve(_ context.Context, a delivery.Assignment, onClaim func()) (delivery.Report, error) {
	onClaim()
	return delivery.Report{Next: 7, Cause: a.Cause}, nil
}

func (instantRunner) Capacity() delivery.Capacity {
	return delivery.Capacity{Sessions: 1000, Accepting: true}
}

func BenchmarkSessionsOverOneStream(b *testing.B) {
	srv := httptest.NewUnstartedServer(streamHandler{func() sessionRunner { return instantRunner{} }})
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	d := New(Deps{Client: clientFor(srv.Client().Transport, map[string]string{"n2": srv.URL}), Peers: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
	ctx := b.Context()
	go d.Run(ctx)
	d.SetLeader(true)
	for !d.isUsable() {
		time.Sleep(time.Millisecond)
	}
	b.SetParallelism(100)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := d.Push(ctx, "n2", delivery.Assignment{Queue: "account/jansen", Cause: spool.CauseLogin}, func() {}); err != nil {
				b.Error(err)
			}
		}
	})
}
