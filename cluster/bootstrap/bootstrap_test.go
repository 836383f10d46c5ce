package bootstrap_test

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster"
	"bsmtpd/cluster/bootstrap"
	"bsmtpd/cluster/link"
	"bsmtpd/cluster/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/simtest"
)

// gate is a member that lets nodes in, and a new machine in front of it.
type gate struct {
	t      *testing.T
	net    *simtest.Net
	ca     *pki.Authority
	token  string
	record pki.TokenRecord
	holder pki.Fingerprint
	asked  int
	lose   bool          // the answer gets lost, after all is recorded
	seen   func()        // called when somebody asks
	disk   *vfs.MemFS    // of the new machine
	host   host.Host     // the new machine
	addr   string        // of the member
	later  time.Duration // by which the new machine's clock is ahead
	given  int
}

const gateCluster = "00c0ffee00c0ffee"

// atTheGate runs a story in simulated time.
func atTheGate(t *testing.T, story func(g *gate)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		g := &gate{t: t, net: simtest.NewNet(), disk: vfs.NewCrashableMem()}
		random := rand.NewChaCha8([32]byte{1})
		var err error
		if g.ca, err = pki.NewAuthority(random, gateCluster, time.Now()); err != nil {
			t.Fatal(err)
		}
		tok, rec, err := pki.NewToken(random, gateCluster, pki.FingerprintOf(g.ca.Cert), 1, time.Now().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		g.token, g.record = tok.Text(), rec
		g.host = host.Host{Net: g.net.Machine(netip.MustParseAddr("10.0.0.9")), FS: host.MemFS(g.disk), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(9, 9)) }}
		l := g.member(random)
		defer l.Close()
		story(g)
	})
}

func (g *gate) member(random *rand.ChaCha8) *link.Link {
	key, err := pki.NewKey(random)
	csr, cerr := pki.NewRequest(key, gateCluster, "n1")
	if err := errors.Join(err, cerr); err != nil {
		g.t.Fatal(err)
	}
	cert, err := g.ca.Sign(random, csr, "n1", time.Now())
	if err != nil {
		g.t.Fatal(err)
	}
	id, err := pki.NewIdentity(key, cert, g.ca.Cert)
	if err != nil {
		g.t.Fatal(err)
	}
	l, err := link.Open(host.Host{Net: g.net.Machine(netip.MustParseAddr("10.0.0.1")), Rand: g.host.Rand}, link.Options{Listen: "10.0.0.1:2600",
		Identity: func() *pki.Identity { return id }, Address: func(string) (string, bool) { return "", false }, Join: g.join,
		Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		g.t.Fatal(err)
	}
	g.addr = l.Addr().String()
	return l
}

func (g *gate) join(_ context.Context, r pki.JoinRequest, _ netip.Addr) (pki.JoinReply, error) {
	g.asked++
	if g.seen != nil {
		g.seen()
	}
	if r.Speaks == 0 || r.Site != "east" || r.Version != "1.0" {
		g.t.Errorf("the node does not say what it is: %+v", r)
	}
	g.given++
	next, cert, err := g.ca.Admit(rand.NewChaCha8([32]byte{byte(g.given), 3}), r, g.record, true, g.holder, mail.At(time.Now()))
	if err != nil {
		return pki.JoinReply{}, err
	}
	g.record = next
	if g.holder, err = r.KeyOf(); err != nil {
		return pki.JoinReply{}, err
	}
	if g.lose {
		return pki.JoinReply{}, errors.New("lost")
	}
	return pki.JoinReply{Certificate: cert.Raw, CA: g.ca.Cert.Raw, Members: []pki.Member{{Node: "n1", Address: "10.0.0.1:2600", Voter: true}}}, nil
}

func (g *gate) options(change ...func(*bootstrap.JoinOptions)) bootstrap.JoinOptions {
	o := bootstrap.JoinOptions{Dir: "/data", Node: "n2", Address: g.addr, Token: g.token, Advertise: "10.0.0.9:2600", Site: "east", Version: "1.0",
		Wall: func() time.Time { return time.Now().Add(g.later) }}
	for _, f := range change {
		f(&o)
	}
	return o
}

func (g *gate) knock(change ...func(*bootstrap.JoinOptions)) (bootstrap.Joined, error) {
	return bootstrap.Join(g.t.Context(), g.host, g.options(change...))
}

// powerFails is the disk after a power cut: of what was not synced nothing is left.
func (g *gate) powerFails() {
	g.disk = g.disk.CrashClone(vfs.CrashCloneCfg{})
	g.host.FS = host.MemFS(g.disk)
}

func (g *gate) files() string {
	names, err := g.disk.List("/data")
	if err != nil {
		return err.Error()
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (g *gate) refused(err error, kind mail.Kind, words ...string) {
	g.t.Helper()
	for _, w := range words {
		if mail.KindOf(err) != kind || !strings.Contains(err.Error(), w) {
			g.t.Errorf("got %v (%v); want %v and %q", err, mail.KindOf(err), kind, w)
		}
	}
}

func TestANewNodeIsLetIn(t *testing.T) {
	atTheGate(t, func(g *gate) {
		j, err := g.knock()
		if err != nil || j.Already || !j.Identity.Joined || j.Identity.Cluster != gateCluster || len(j.Members) != 1 {
			t.Fatal(j, err)
		}
		g.powerFails()
		if got := g.files(); got != "identity.json node.pem" {
			t.Error("in the directory: " + got)
		}
		text, err := host.ReadFile(g.host.FS, "/data/node.pem", pki.MaxPEM)
		if err != nil {
			t.Fatal(err)
		}
		if id, err := pki.ParseIdentity(text); err != nil || id.Node != "n2" {
			t.Error(id, err)
		}
		if member, err := bootstrap.IsMember(g.host, "/data", "n2"); !member || err != nil {
			t.Error(member, err)
		}
		// A service that always starts with --join: nobody is asked again, though the
		// token has long expired.
		g.later = 48 * time.Hour
		if j, err := g.knock(); err != nil || !j.Already || g.asked != 1 {
			t.Error(j, err, g.asked)
		}
	})
}

// The member has recorded all, and its answer does not come; then the power fails. The
// token is for one, and lets the same node in all the same.
func TestALostAnswerCostsNoToken(t *testing.T) {
	atTheGate(t, func(g *gate) {
		g.lose = true
		if member, err := bootstrap.IsMember(g.host, "/data", "n2"); member || err != nil {
			t.Error(member, err)
		}
		if _, err := g.knock(); err == nil {
			t.Fatal("let in without an answer")
		}
		g.powerFails()
		if got := g.files(); got != "identity.json join.pem" {
			t.Error("in the directory: " + got)
		}
		o := cluster.Options{Dir: "/data", Node: "n2", Log: slog.New(slog.DiscardHandler), Registry: metric.New()}
		_, err := cluster.Open(g.host, o)
		g.refused(err, mail.Denied, "has not finished joining cluster "+gateCluster, "--join")
		g.lose = false
		if _, err := g.knock(); err != nil {
			t.Fatal(err)
		}
		if len(g.record.Used) != 1 || g.asked != 2 {
			t.Error(g.record.Used, g.asked)
		}
	})
}

// When a member is asked, the key is on the disk: whatever happens from here on, the
// node can ask again.
func TestTheKeyIsDurableBeforeAnybodyIsAsked(t *testing.T) {
	atTheGate(t, func(g *gate) {
		var then *vfs.MemFS
		g.seen = func() { then = g.disk.CrashClone(vfs.CrashCloneCfg{}) }
		if _, err := g.knock(); err != nil {
			t.Fatal(err)
		}
		g.seen, g.disk, g.host.FS = nil, then, host.MemFS(then)
		if got := g.files(); got != "identity.json join.pem" {
			t.Fatal("after a power cut in the directory: " + got)
		}
		if j, err := g.knock(); err != nil || j.Already || len(g.record.Used) != 1 {
			t.Error(j, err)
		}
	})
}

func TestADirectoryOfSomebodyElseIsRefused(t *testing.T) {
	atTheGate(t, func(g *gate) {
		if _, err := bootstrap.Init(g.host, "/data", "n2", time.Now()); err != nil {
			t.Fatal(err)
		}
		_, err := g.knock()
		g.refused(err, mail.Denied, "of cluster", "the token is for cluster "+gateCluster, "--data")
		_, err = g.knock(func(o *bootstrap.JoinOptions) { o.Node = "n3" })
		g.refused(err, mail.Denied, `belongs to node "n2"`)
		if err := g.host.FS.MkdirAll("/other", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := host.WriteFile(g.host.FS, "/other/photo.jpg", []byte("x")); err != nil {
			t.Fatal(err)
		}
		_, err = g.knock(func(o *bootstrap.JoinOptions) { o.Dir = "/other" })
		g.refused(err, mail.Denied, "photo.jpg")
		if g.asked != 0 {
			t.Error("the member was asked")
		}
		_, err = bootstrap.Init(g.host, "/data", "n2", time.Now())
		g.refused(err, mail.Exists, "already belongs to node n2 of cluster")
	})
}

func TestWhatCannotJoinSaysWhy(t *testing.T) {
	atTheGate(t, func(g *gate) {
		for words, change := range map[string]func(*bootstrap.JoinOptions){
			"bsmtpd cluster token":      func(o *bootstrap.JoinOptions) { o.Token = "secret" },
			"node name":                 func(o *bootstrap.JoinOptions) { o.Node = "n 2" },
			"node.cluster.listen":       func(o *bootstrap.JoinOptions) { o.Advertise = "" },
			"wildcard address":          func(o *bootstrap.JoinOptions) { o.Advertise = "[::]:2600" },
			"member address":            func(o *bootstrap.JoinOptions) { o.Address = "n1" },
			"site":                      func(o *bootstrap.JoinOptions) { o.Site = "a\nb" },
			"expired at":                func(*bootstrap.JoinOptions) { g.later = 2 * time.Hour },
			"the local time is 1999-12": func(*bootstrap.JoinOptions) { g.later = -3 * time.Hour },
		} {
			_, err := g.knock(change)
			g.later = 0
			if err == nil || !strings.Contains(err.Error(), words) {
				t.Errorf("got %v; want %q", err, words)
			}
		}
		g.net.Refuse(netip.MustParseAddr("10.0.0.1"), true)
		if _, err := g.knock(); err == nil || mail.KindOf(err) == mail.Denied || !strings.Contains(err.Error(), "10.0.0.1:2600") {
			t.Error(err)
		}
		g.net.Refuse(netip.MustParseAddr("10.0.0.1"), false)
		if _, err := g.knock(); err != nil {
			t.Error(err)
		}
	})
}

// A node that took part, and lost its certificate, must not ask with a new key.
func TestALostCertificateIsNotMadeAnew(t *testing.T) {
	atTheGate(t, func(g *gate) {
		if _, err := g.knock(); err != nil {
			t.Fatal(err)
		}
		text, err := host.ReadFile(g.host.FS, "/data/identity.json", 1<<16)
		if err != nil {
			t.Fatal(err)
		}
		ready := strings.Replace(string(text), `"ready": false`, `"ready": true`, 1)
		if err := host.WriteFile(g.host.FS, "/data/identity.json", []byte(ready)); err != nil {
			t.Fatal(err)
		}
		for _, sub := range []string{"log", "state", "snapshots"} {
			if err := g.host.FS.MkdirAll("/data/"+sub, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := g.host.FS.Remove("/data/node.pem"); err != nil {
			t.Fatal(err)
		}
		_, err = g.knock()
		g.refused(err, mail.Broken, "lacks its key and certificate file node.pem", "cluster remove n2")
		if g.asked != 1 {
			t.Error("asked with a new key")
		}
	})
}
