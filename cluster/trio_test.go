package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// several is a cluster on loopback whose disks are in memory, or below a folder.
type several struct {
	t     testing.TB
	real  string // the folder
	nodes map[string]*one
	tweak func(*Options)
}

type one struct {
	*Node
	name    string
	address string
	disk    *vfs.MemFS
	slow    *slowFS // it, as the node has it
}

func (s *several) options(o *one) (host.Host, Options) {
	h, dir := host.System(), "/data"
	if s.real != "" {
		dir = filepath.Join(s.real, o.name)
	} else {
		o.slow = &slowFS{FS: host.MemFS(o.disk)}
		h.FS = o.slow
	}
	opts := Options{Dir: dir, Node: o.name, Listen: o.address, Settings: machine.DefaultSettings(), Registry: metric.New(), Election: time.Second, ApplyTimeout: time.Minute,
		Log: slog.New(slog.NewTextHandler(testWriter{s.t, o.name}, nil)), Version: "test"}
	if s.tweak != nil {
		s.tweak(&opts)
	}
	return h, opts
}

type testWriter struct {
	t    testing.TB
	name string
}

func (w testWriter) Write(b []byte) (int, error) {
	if w.t.Context().Err() == nil {
		w.t.Log(w.name, strings.TrimSpace(string(b)))
	}
	return len(b), nil
}

// lastPort is the port that freeAddress gave away last.
var lastPort atomic.Uint32

// freeAddress is one of loopback on which nobody listens. It is below the ports that the
// system gives to clients, and those of other tests (test/harness): a node that is off has
// it still when it comes back.
func freeAddress(t testing.TB) string {
	lastPort.CompareAndSwap(0, 10_000+rand.Uint32N(8_000))
	for range 1000 {
		address := fmt.Sprint("127.0.0.1:", lastPort.Add(1))
		if l, err := net.Listen("tcp", address); err == nil {
			l.Close()
			return address
		}
	}
	t.Fatal("no port of loopback is free")
	return ""
}

func (s *several) start(o *one) {
	s.t.Helper()
	n, err := Open(s.options(o))
	if err != nil {
		s.t.Fatal(err)
	}
	o.Node = n
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		s.t.Fatal(err)
	}
}

// newSeveral starts a cluster of so many nodes. They wait for each other most of the time,
// so the test runs beside others of its kind.
func newSeveral(t *testing.T, count int, tweak func(*Options)) *several {
	t.Parallel()
	s := &several{t: t, nodes: map[string]*one{}, tweak: tweak}
	s.form(count)
	return s
}

func (s *several) form(count int) {
	for i := range count {
		s.join(fmt.Sprintf("n%d", i+1))
	}
	s.t.Cleanup(func() {
		var wg sync.WaitGroup
		for _, o := range s.nodes {
			wg.Go(func() { o.Close() })
		}
		wg.Wait()
	})
}

func (s *several) join(name string) *one {
	s.t.Helper()
	o := &one{name: name, address: freeAddress(s.t), disk: vfs.NewCrashableMem()}
	if len(s.nodes) > 0 {
		m := s.any()
		var text string
		s.eventually("a token", func() error {
			token, err := m.NewToken(s.t.Context(), 1, time.Hour, "test")
			text = token.Text()
			return err
		})
		h, opts := s.options(o)
		if _, err := bootstrap.Join(s.t.Context(), h, bootstrap.JoinOptions{Dir: opts.Dir, Node: name, Address: m.address, Token: text, Advertise: opts.Listen, Version: "test"}); err != nil {
			s.t.Fatal(err)
		}
	}
	s.nodes[name] = o
	s.start(o)
	s.eventually(name+" has a vote", func() error {
		all, err := o.Status(s.t.Context())
		for _, m := range all {
			if m.Node == name && (m.Role == RoleVoter || m.Role == RoleLeader) {
				return err
			}
		}
		return fmt.Errorf("%+v", all)
	})
	return o
}

func (s *several) any() *one {
	for _, o := range s.nodes {
		return o
	}
	return nil
}

func (s *several) eventually(what string, try func() error) {
	s.t.Helper()
	var err error
	for began := time.Now(); time.Since(began) < 2*time.Minute; time.Sleep(10 * time.Millisecond) {
		if err = try(); err == nil {
			return
		}
	}
	s.t.Fatalf("%s: %v", what, err)
}

func (s *several) leader() *one {
	s.t.Helper()
	var l *one
	s.eventually("a leader", func() error {
		for _, o := range s.nodes {
			if o.Node != nil && o.leads.Load() && o.IsLeader() {
				l = o
				return nil
			}
		}
		return errors.New("nobody leads")
	})
	return l
}

func (s *several) followers() (out []*one) {
	l := s.leader()
	for _, o := range s.nodes {
		if o != l {
			out = append(out, o)
		}
	}
	return out
}

// crash ends a node as a power cut would.
func (s *several) crash(o *one, seed uint64) {
	o.link.Close() // first: what it does after the cut must not reach the others
	after := o.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 7))})
	go o.Node.Close()
	o.disk = after
}

// quiet reports what is still on its way into the log or from there into the rows: somebody
// may have asked for it and not waited for the answer.
func (s *several) quiet() error {
	var last uint64
	for _, o := range s.nodes {
		o.outbox.mu.Lock()
		sent := len(o.outbox.sent)
		o.outbox.mu.Unlock()
		if sent > 0 {
			return fmt.Errorf("%s has %d batches on their way", o.name, sent)
		}
		last = max(last, o.raft.LastIndex())
	}
	for _, o := range s.nodes {
		if at := o.raft.AppliedIndex(); at < last {
			return fmt.Errorf("%s has applied %d entries of %d", o.name, at, last)
		}
	}
	return nil
}

// equal waits until all replicas have applied everything and compares them.
func (s *several) equal() {
	s.t.Helper()
	s.eventually("the replicas have caught up", func() error {
		if err := s.quiet(); err != nil {
			return err
		}
		for _, o := range s.nodes {
			if err := o.Barrier(s.t.Context()); err != nil {
				return err
			}
		}
		return nil
	})
	// A barrier is a log entry and changes the hash, so a retry of the comparison must not add another.
	s.eventually("the replicas are equal", func() error {
		if err := s.quiet(); err != nil {
			return err
		}
		var first *one
		var want [32]byte
		for _, o := range s.nodes {
			h, err := machine.Hash(o.Spool())
			if err != nil {
				return err
			}
			if first == nil {
				first, want = o, h
			} else if h != want {
				return fmt.Errorf("%s at entry %d and %s at entry %d differ", first.name, first.place().applied, o.name, o.place().applied)
			}
		}
		return nil
	})
}

func (s *several) account(o *one, login string) {
	s.t.Helper()
	s.eventually("account "+login, func() error { // the lead may change hands meanwhile
		puts, err := command.Propose(s.t.Context(), o, directory.PutAccounts{By: "test", Items: []directory.PutAccount{{Account: directory.Account{Login: mail.Login(login), Quota: 1 << 30}}}})
		if err != nil {
			return err
		}
		return puts[0].Err()
	})
	if a, err := o.Directory().Account(mail.Login(login)); err != nil || a == nil {
		s.t.Fatalf("%s does not read what it has written: %v, %v", o.name, a, err)
	}
}

func (o *one) mail(ctx context.Context, body, login string) (spool.EnqueueResult, error) {
	return o.Enqueue(ctx, spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)),
		Targets: []spool.Target{{Queue: spool.AccountQueue(mail.Login(login)), To: []mail.Recipient{{Address: mail.Address("info@" + login + ".example")}}}}}, strings.NewReader(body))
}

func TestEachNodeTakesMailAndAllHaveIt(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.followers()[0], "jansen")
	for _, size := range []int{100, 3 * spool.ChunkBytes} {
		for name, o := range s.nodes {
			body := name + strings.Repeat(" text", size/5)
			got, err := o.mail(t.Context(), body, "jansen")
			if err != nil {
				t.Fatal(name, err)
			}
			for reader, r := range s.nodes {
				if err := r.Barrier(t.Context()); err != nil {
					t.Fatal(err)
				}
				w := &world{t: t, node: r.Node}
				if w.body("account/jansen", got.ID) != body {
					t.Errorf("%s reads another text than %s has taken", reader, name)
				}
			}
		}
	}
	s.equal()
}

// Mail flows through all nodes while one after the other loses its power, the leader
// first. What was acknowledged is there once, and nothing else is there twice.
func TestNothingIsLostOrDoubledWhenLeadersDie(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.leader(), "jansen")
	var mu sync.Mutex
	acked, tried := map[string]int{}, map[string]bool{}
	stop := make(chan struct{})
	var wg sync.WaitGroup
	current := func(name string) *one {
		mu.Lock()
		defer mu.Unlock()
		c := *s.nodes[name]
		return &c
	}
	for name := range s.nodes {
		for k := range 4 {
			wg.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
					}
					body := fmt.Sprintf("%s/%d/%d", name, k, i)
					mu.Lock()
					tried[body] = true
					mu.Unlock()
					_, err := current(name).mail(t.Context(), body, "jansen")
					mu.Lock()
					if err == nil {
						acked[body]++
					}
					mu.Unlock()
					time.Sleep(5 * time.Millisecond)
				}
			})
		}
	}
	for seed := range uint64(4) {
		time.Sleep(400 * time.Millisecond)
		victim := s.leader()
		if seed == 3 {
			victim = s.followers()[0]
		}
		mu.Lock()
		s.crash(victim, seed)
		mu.Unlock()
		time.Sleep(200 * time.Millisecond)
		fresh := &one{name: victim.name, address: victim.address, disk: victim.disk}
		s.start(fresh)
		mu.Lock()
		s.nodes[victim.name] = fresh
		mu.Unlock()
	}
	time.Sleep(400 * time.Millisecond)
	close(stop)
	wg.Wait()
	s.equal()
	for name, o := range s.nodes {
		if why, _ := o.Forgetful(); why != "" {
			t.Errorf("%s lost its power and nothing else: %s", name, why)
		}
	}
	have := map[string]int{}
	var err error
	r := s.leader()
	w := &world{t: t, node: r.Node}
	for m := range r.Spool().Messages("account/jansen", 0, &err) {
		have[w.body("account/jansen", m.ID)]++
	}
	if err != nil {
		t.Fatal(err)
	}
	for body := range acked {
		if have[body] != 1 {
			t.Errorf("%s was acknowledged and is there %d times", body, have[body])
		}
	}
	for body, n := range have {
		if n > 1 {
			t.Errorf("%s is there %d times", body, n)
		}
		if !tried[body] {
			t.Errorf("%s was never sent", body)
		}
	}
	t.Logf("%d tried, %d acknowledged, %d there", len(tried), len(acked), len(have))
}
