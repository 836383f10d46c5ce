package cluster

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/test/crashfs"
)

// The sizes of a test node's caches. The defaults take long to allocate.
const (
	testCacheBytes    = 1 << 20
	testMemTableBytes = 1 << 20
)

// fixture is a node on an in-memory disk that can lose unsynced data.
type fixture struct {
	t     *testing.T
	disk  *crashfs.FS
	node  *Node
	fatal chan error
}

func newFixture(t *testing.T) *fixture {
	fx := &fixture{t: t, disk: crashfs.New()}
	fx.start(false)
	return fx
}

func (fx *fixture) options(init bool) (host.Host, Options) {
	fail := make(chan error, 1) // the callback can outlive its node, so it must not read fx.fatal
	fx.fatal = fail
	h := host.Host{FS: host.MemFS(fx.disk), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
	return h, Options{Dir: "/data", SegmentBytes: 16 << 10, LogBytes: 16 << 10, Node: "n1", Init: init, Settings: machine.DefaultSettings(), Registry: metric.New(),
		CacheBytes: testCacheBytes, MemTableBytes: testMemTableBytes,
		manualCleanup: true,        // otherwise the place of a body would depend on the speed of the machine
		ApplyTimeout:  time.Minute, // generous for a busy machine
		Log:           slog.New(slog.DiscardHandler), OnFatal: func(err error) { fail <- err }}
}

// openNode opens a node that is closed at the end of the test.
func (fx *fixture) openNode(h host.Host, o Options) (*Node, error) {
	n, err := Open(h, o)
	if err != nil {
		return nil, err
	}
	var running atomic.Pointer[Node] // cleared by Close, so that a test with many restarts can reuse the memory
	running.Store(n)
	context.AfterFunc(n.ctx, func() { running.Store(nil) })
	fx.t.Cleanup(func() {
		if n := running.Load(); n != nil {
			n.Close()
		}
	})
	return n, nil
}

func (fx *fixture) start(init bool) {
	fx.t.Helper()
	n, err := fx.openNode(fx.options(init))
	if err != nil {
		fx.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(fx.t.Context(), time.Minute)
	defer cancel()
	if err := n.WaitReady(ctx); err != nil {
		fx.t.Fatal(err)
	}
	fx.node = n
}

// crash stops the node as a power cut would, keeping a random part of the unsynced data.
func (fx *fixture) crash(seed uint64) {
	fx.t.Helper()
	after := fx.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50, RNG: rand.New(rand.NewPCG(seed, 7))})
	fx.node.Close() // writes only to the discarded disk
	fx.disk = after
}

func (fx *fixture) addAccount(login string, quota int64) {
	fx.t.Helper()
	results, err := command.Propose(fx.t.Context(), fx.node, directory.PutAccounts{By: "test", Items: []directory.PutAccount{
		{Account: directory.Account{Login: mail.Login(login), Quota: quota}}}})
	if err != nil || results[0].Err() != nil {
		fx.t.Fatal(err, results)
	}
}

func (fx *fixture) sendMail(body string, logins ...string) (spool.EnqueueResult, error) {
	m := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body))}
	for _, l := range logins {
		m.Targets = append(m.Targets, spool.Target{Queue: spool.AccountQueue(mail.Login(l)),
			To: []mail.Recipient{{Address: mail.Address("info@" + l + ".example")}}})
	}
	return fx.node.Enqueue(fx.t.Context(), m, strings.NewReader(body))
}

func (fx *fixture) readBody(queue spool.QueueName, id mail.ID) string {
	fx.t.Helper()
	m, ok, err := fx.node.Spool().Message(queue, id)
	if err != nil || !ok {
		fx.t.Fatalf("message %s is not in queue %s: %v", id, queue, err)
	}
	r, err := fx.node.Spool().OpenBody(m.Body)
	if err != nil {
		fx.t.Fatal(err)
	}
	b := bytes.NewBuffer(make([]byte, 0, m.Size+bytes.MinRead))
	if _, err := b.ReadFrom(r); err != nil {
		fx.t.Fatal(err)
	}
	return b.String()
}

func TestAcknowledgedMailSurvivesPowerCuts(t *testing.T) {
	simulate(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.addAccount("jansen", 1<<30)
		type sent struct {
			id   mail.ID
			body string
		}
		var acked []sent
		rng := rand.New(rand.NewPCG(3, 4))
		for cut := range uint64(6) {
			var mu sync.Mutex
			var wg sync.WaitGroup
			for i := range 20 {
				size := 1 + rng.IntN(9000)
				if i == 0 {
					size = spool.ChunkBytes*2 + rng.IntN(1000) // large enough to be staged
				}
				body := fmt.Sprintf("%d/%d %s", cut, i, bytes.Repeat([]byte{byte('a' + i)}, size))
				wg.Go(func() {
					got, err := fx.sendMail(body, "jansen")
					if err != nil {
						t.Error(err)
						return
					}
					mu.Lock()
					defer mu.Unlock()
					acked = append(acked, sent{got.ID, body})
				})
			}
			wg.Wait()
			if cut == 2 {
				fx.node.takeSnapshot()
			}
			fx.crash(cut)
			fx.start(false)
			for _, s := range acked {
				if fx.readBody("account/jansen", s.id) != s.body {
					t.Fatalf("after cut %d: the body of %s has changed", cut, s.id)
				}
			}
		}
		var bytesHeld int64
		for _, s := range acked {
			bytesHeld += int64(len(s.body))
		}
		u, err := fx.node.Quota().Usage("jansen")
		if err != nil || u.Bytes != bytesHeld || u.Messages != int64(len(acked)) {
			t.Errorf("usage %+v, %v; want %d bytes in %d messages", u, err, bytesHeld, len(acked))
		}
		fx.node.Close()
	})
}

func TestANodeRefusesDirectoriesThatAreNotItsOwn(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	if _, err := fx.sendMail("x", "nobody"); err != nil {
		t.Fatal(err)
	}
	fx.node.Close()
	for _, c := range []struct {
		name, want string
		change     func(fs vfs.FS)
	}{
		{"an empty directory", "exists but is empty", func(fs vfs.FS) { fs.RemoveAll("/data"); fs.MkdirAll("/data", 0o700) }},
		{"another program's directory", "does not belong to bsmtpd", func(fs vfs.FS) { fs.Remove("/data/identity.json") }},
		{"another node's directory", `belongs to node "n2"`, func(fs vfs.FS) {
			host.WriteFile(fs, "/data/identity.json", []byte(`{"cluster":"c","node":"n2","ready":true,"format":7}`))
		}},
		{"a lost log", "lacks the subdirectory log", func(fs vfs.FS) { fs.RemoveAll("/data/log") }},
		{"a lost state", "lacks the subdirectory state", func(fs vfs.FS) { fs.RemoveAll("/data/state") }},
		{"an emptied state", "state", func(fs vfs.FS) { fs.RemoveAll("/data/state"); fs.MkdirAll("/data/state", 0o700) }},
		{"an emptied log", "the Raft log", func(fs vfs.FS) { fs.RemoveAll("/data/log"); fs.MkdirAll("/data/log", 0o700) }},
		{"a lost log meta file", "missing, although log segments exist", func(fs vfs.FS) { fs.Remove("/data/log/meta") }},
		{"a torn identity", "is damaged", func(fs vfs.FS) { host.WriteFile(fs, "/data/identity.json", []byte(`{"clus`)) }},
	} {
		t.Run(c.name, func(t *testing.T) {
			v := &fixture{t: t, disk: fx.disk.CrashClone(vfs.CrashCloneCfg{})}
			c.change(v.disk)
			n, err := Open(v.options(false))
			if err == nil {
				n.Close()
				t.Fatal("the node started")
			}
			if !strings.Contains(err.Error(), c.want) {
				t.Errorf("error %q does not say %q", err, c.want)
			}
		})
	}
	v := &fixture{t: t, disk: crashfs.New()}
	v.disk.MkdirAll("/data", 0o700)
	v.start(true) // --init allows an empty directory
	v.node.Close()
}

func TestQuotaIsExactHoweverManySend(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	defer func() { fx.node.Close() }()
	fx.addAccount("jansen", 10_000)
	var wg sync.WaitGroup
	var mu sync.Mutex
	kept := 0
	for range 40 {
		wg.Go(func() {
			got, err := fx.sendMail(strings.Repeat("x", 999), "jansen")
			if err != nil {
				t.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			if got.ID != 0 {
				kept++
			} else if r := got.Targets[0]; r.Refusal != spool.OverQuota || r.Quota != 10_000 {
				t.Errorf("refused with %+v", r)
			}
		})
	}
	wg.Wait()
	if u, _ := fx.node.Quota().Usage("jansen"); kept != 10 || u.Bytes != 9990 {
		t.Errorf("%d messages kept, usage %+v; want 10 of 999 bytes in 10,000", kept, u)
	}
}

func TestAFailingDiskStopsTheNodeAndAcknowledgesNothing(t *testing.T) {
	t.Parallel()
	fx := newFixture(t)
	fx.addAccount("jansen", 1<<20)
	fx.node.Close()
	broken := &failingFS{FS: host.MemFS(fx.disk)}
	h, o := fx.options(false)
	h.FS = broken
	n, err := Open(h, o)
	if err != nil {
		t.Fatal(err)
	}
	fx.node = n
	if err := n.WaitReady(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := fx.sendMail("before", "jansen"); err != nil {
		t.Fatal(err)
	}
	broken.fail.Store(true)
	if got, err := fx.sendMail("after", "jansen"); err == nil {
		t.Errorf("mail was acknowledged as %s on a disk that fails", got.ID)
	}
	select {
	case <-fx.fatal:
	case <-time.After(time.Minute):
		t.Error("the disk failure was not reported")
	}
	if _, err := fx.sendMail("later", "jansen"); mail.KindOf(err) != mail.Unavailable {
		t.Errorf("a stopped node answers %v, want unavailable", err)
	}
	n.Close()
}
