package dispatch

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// worker is a node that can be told how its sessions go.
type worker struct {
	limit int

	mu   sync.Mutex // guards what follows
	at   map[spool.QueueName]delivery.Assignment
	gone int                             // calls that ended before their sessions
	end  map[spool.QueueName]chan string // closed or told: the session ends
	shut bool
}

var _ assignee = (*worker)(nil)

func (k *worker) Serve(ctx context.Context, a delivery.Assignment, claimed func()) (delivery.Report, error) {
	k.mu.Lock()
	if len(k.at) >= k.limit {
		k.mu.Unlock()
		return delivery.Report{}, delivery.NotStarted(mail.Limit, "the node has no free delivery slots")
	}
	end := make(chan string)
	k.at[a.Queue], k.end[a.Queue] = a, end
	k.mu.Unlock()
	claimed()
	select {
	case <-end:
		k.mu.Lock()
		defer k.mu.Unlock()
		delete(k.at, a.Queue)
		return delivery.Report{Next: 7, Cause: a.Cause}, nil
	case <-ctx.Done():
		k.mu.Lock()
		defer k.mu.Unlock()
		k.gone++
		return delivery.Report{}, ctx.Err()
	}
}

func (k *worker) Capacity() delivery.Capacity {
	k.mu.Lock()
	defer k.mu.Unlock()
	return delivery.Capacity{Sessions: k.limit, Accepting: !k.shut}
}

func (k *worker) running() int {
	k.mu.Lock()
	defer k.mu.Unlock()
	return len(k.at)
}

func (k *worker) finish(q spool.QueueName) {
	k.mu.Lock()
	defer k.mu.Unlock()
	close(k.end[q])
}

// twoNodes are a leader's lines, and a worker over real HTTP/2.
func twoNodes(t *testing.T, limit int) (*Lines, *worker, *httptest.Server) {
	k := &worker{limit: limit, at: map[spool.QueueName]delivery.Assignment{}, end: map[spool.QueueName]chan string{}}
	srv := httptest.NewUnstartedServer(taker{func() assignee { return k }})
	srv.EnableHTTP2 = true
	srv.StartTLS()
	p := New(Deps{Client: srv.Client(), Members: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
	p.url, p.silence, p.again = func(_, path string) string { return srv.URL + path }, time.Minute, 10*time.Millisecond
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		p.Run(ctx)
		close(ended)
	}()
	t.Cleanup(func() {
		cancel()
		<-ended
		srv.CloseClientConnections()
		srv.Close()
	})
	return p, k, srv
}

func until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for range 6000 {
		if done() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("not within a minute: ", what)
}

func (p *Lines) usable() bool {
	n := p.Nodes()
	return len(n) == 1 && n[0].Name == "n2" && n[0].Usable
}

func queue(i int) spool.QueueName {
	return spool.AccountQueue(mail.Login(fmt.Sprintf("c%d", i)))
}

func TestManySessionsOverOneLine(t *testing.T) {
	p, k, _ := twoNodes(t, 1000)
	if len(p.Nodes()) != 0 {
		t.Fatal("a follower has lines")
	}
	p.Lead(true)
	until(t, "the line is open", p.usable)
	if n := p.Nodes()[0]; n.Sessions != 1000 {
		t.Fatal(n)
	}
	const sessions = 600 // more than calls may be at work over one link
	var claims, ends sync.WaitGroup
	claims.Add(sessions)
	for i := range sessions {
		ends.Go(func() {
			a := delivery.Assignment{Queue: queue(i), Cause: spool.CauseLogin, Backlog: i%2 == 0}
			got, err := p.Push(t.Context(), "n2", a, claims.Done)
			if err != nil || got != (delivery.Report{Next: 7, Cause: spool.CauseLogin}) {
				t.Error(got, err)
			}
		})
	}
	claims.Wait()
	if k.running() != sessions || !k.at[queue(4)].Backlog || k.at[queue(5)].Backlog {
		t.Fatal(k.running())
	}
	for i := range sessions {
		k.finish(queue(i))
	}
	ends.Wait()
}

func TestAFullNodeSaysSo(t *testing.T) {
	p, k, _ := twoNodes(t, 1)
	p.Lead(true)
	until(t, "the line is open", p.usable)
	claimed := make(chan struct{})
	go p.Push(t.Context(), "n2", delivery.Assignment{Queue: queue(1)}, func() { close(claimed) })
	<-claimed
	_, err := p.Push(t.Context(), "n2", delivery.Assignment{Queue: queue(2)}, func() { t.Error("claimed") })
	if !errors.Is(err, delivery.ErrNotStarted) || mail.KindOf(err) != mail.Limit {
		t.Fatal(err)
	}
	_, err = p.Push(t.Context(), "n3", delivery.Assignment{Queue: queue(2)}, func() { t.Error("claimed") })
	if !errors.Is(err, delivery.ErrNotStarted) || mail.KindOf(err) != mail.Unavailable {
		t.Fatal(err)
	}
	k.mu.Lock()
	k.shut = true
	k.mu.Unlock()
	until(t, "the node says that it takes no more", func() bool { return !p.usable() })
	k.finish(queue(1))
}

// What was given over a line that breaks may have begun, so nobody may say it has not.
func TestALineThatBreaksIsOpenedAgain(t *testing.T) {
	p, k, srv := twoNodes(t, 10)
	p.Lead(true)
	until(t, "the line is open", p.usable)
	claimed, failed := make(chan struct{}), make(chan error)
	go func() {
		_, err := p.Push(t.Context(), "n2", delivery.Assignment{Queue: queue(1)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	srv.CloseClientConnections()
	if err := <-failed; err == nil || errors.Is(err, delivery.ErrNotStarted) {
		t.Fatal(err)
	}
	until(t, "the line is open again", p.usable)
	until(t, "the call's end is seen", func() bool { k.mu.Lock(); defer k.mu.Unlock(); return k.gone == 1 })
	claimed = make(chan struct{})
	go func() {
		_, err := p.Push(t.Context(), "n2", delivery.Assignment{Queue: queue(2)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	k.finish(queue(2))
	if err := <-failed; err != nil {
		t.Fatal(err)
	}
}

func TestALeaderThatStopsGivesUpItsLines(t *testing.T) {
	p, k, _ := twoNodes(t, 10)
	p.Lead(true)
	until(t, "the line is open", p.usable)
	claimed, failed := make(chan struct{}), make(chan error)
	go func() {
		_, err := p.Push(t.Context(), "n2", delivery.Assignment{Queue: queue(1)}, func() { close(claimed) })
		failed <- err
	}()
	<-claimed
	p.Lead(false)
	if err := <-failed; err == nil || errors.Is(err, delivery.ErrNotStarted) {
		t.Fatal(err)
	}
	until(t, "the lines are gone", func() bool { return len(p.Nodes()) == 0 })
	if k.running() != 1 {
		t.Fatal("the session ended with its line")
	}
}

func TestANodeThatSaysNothingIsNotUsable(t *testing.T) {
	var lines atomic.Int64
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if lines.Add(1) > 1 { // the first was given up
			http.Error(w, "no more", http.StatusServiceUnavailable)
			return
		}
		fmt.Fprintln(w, `{"capacity":{"sessions":5,"open":true}}`)
		w.(http.Flusher).Flush()
		<-r.Context().Done()
	}))
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	p := New(Deps{Client: srv.Client(), Members: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
	p.url, p.silence, p.again = func(string, string) string { return srv.URL }, 300*time.Millisecond, 10*time.Millisecond
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go p.Run(ctx)
	p.Lead(true)
	until(t, "the line is given up", func() bool { return lines.Load() > 1 && len(p.Nodes()) == 1 && !p.usable() })
}

func TestWhatIsNoPushLineIsRefused(t *testing.T) {
	desk := taker{func() assignee { return nil }}
	for _, c := range []struct {
		method string
		major  int
		want   int
	}{{"GET", 2, 405}, {"POST", 1, 505}, {"POST", 2, 503}} {
		r := httptest.NewRequest(c.method, pushPath, nil)
		r.ProtoMajor = c.major
		w := httptest.NewRecorder()
		if desk.ServeHTTP(w, r); w.Code != c.want {
			t.Errorf("%s over HTTP/%d: %d", c.method, c.major, w.Code)
		}
	}
	k := &worker{limit: 1, at: map[spool.QueueName]delivery.Assignment{}, end: map[spool.QueueName]chan string{}}
	for _, body := range []string{"nonsense\n", `{"id":0,"queue":"account/c1"}` + "\n", `{"id":1,"queue":"` + string(bytes.Repeat([]byte("x"), lineBytes)) + "\n"} {
		r := httptest.NewRequest("POST", pushPath, bytes.NewReader([]byte(body)))
		r.ProtoMajor = 2
		taker{func() assignee { return k }}.ServeHTTP(httptest.NewRecorder(), r) // and it ends
	}
	if k.running() != 0 {
		t.Fatal("nonsense was pushed")
	}
}

// instant is a node whose sessions take no time.
type instant struct{}

func (instant) Serve(_ context.Context, a delivery.Assignment, claimed func()) (delivery.Report, error) {
	claimed()
	return delivery.Report{Next: 7, Cause: a.Cause}, nil
}

func (instant) Capacity() delivery.Capacity {
	return delivery.Capacity{Sessions: 1000, Accepting: true}
}

func BenchmarkSessionsOverOneLine(b *testing.B) {
	srv := httptest.NewUnstartedServer(taker{func() assignee { return instant{} }})
	srv.EnableHTTP2 = true
	srv.StartTLS()
	defer srv.Close()
	p := New(Deps{Client: srv.Client(), Members: func() []string { return []string{"n2"} }, Log: slog.New(slog.DiscardHandler)})
	p.url = func(string, string) string { return srv.URL }
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	go p.Run(ctx)
	p.Lead(true)
	for !p.usable() {
		time.Sleep(time.Millisecond)
	}
	b.SetParallelism(100)
	b.RunParallel(func(pb *testing.PB) {
		for pb.Next() {
			if _, err := p.Push(ctx, "n2", delivery.Assignment{Queue: "account/jansen", Cause: spool.CauseLogin}, func() {}); err != nil {
				b.Error(err)
			}
		}
	})
}
