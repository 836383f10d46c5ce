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
	"bsmtpd/cluster/members/bootstrap"
	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/simtest/simnet"
	"bsmtpd/test/crashfs"
)

// fixture is a member that handles join requests, and the machine of a new node.
type fixture struct {
	t         *testing.T
	net       *simnet.Net
	ca        *pki.Authority
	token     string
	record    pki.TokenRecord
	memberKey pki.Fingerprint
	requests  int
	dropReply bool          // fail the request after recording the admission
	onRequest func()        // called for each join request
	disk      *crashfs.FS   // the new node's disk
	host      host.Host     // the new node's host
	addr      string        // the member's address
	clockSkew time.Duration // how far the new node's clock is ahead
	issued    int
}

const testCluster = "00c0ffee00c0ffee"

// withFixture runs a test in simulated time.
func withFixture(t *testing.T, test func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &fixture{t: t, net: simnet.New(), disk: crashfs.New()}
		random := rand.NewChaCha8([32]byte{1})
		var err error
		if f.ca, err = pki.NewAuthority(random, testCluster, time.Now()); err != nil {
			t.Fatal(err)
		}
		tok, rec, err := pki.NewToken(random, testCluster, pki.FingerprintOf(f.ca.Cert), 1, time.Now().Add(time.Hour))
		if err != nil {
			t.Fatal(err)
		}
		f.token, f.record = tok.Text(), rec
		f.host = host.Host{Net: f.net.AddMachine(netip.MustParseAddr("10.0.0.9")), FS: host.MemFS(f.disk), Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(9, 9)) }}
		l := f.startMember(random)
		defer l.Close()
		test(f)
	})
}

func (f *fixture) startMember(random *rand.ChaCha8) *link.Link {
	key, err := pki.NewKey(random)
	csr, cerr := pki.NewCSR(key, testCluster, "n1")
	if err := errors.Join(err, cerr); err != nil {
		f.t.Fatal(err)
	}
	cert, err := f.ca.Sign(random, csr, "n1", time.Now())
	if err != nil {
		f.t.Fatal(err)
	}
	id, err := pki.NewIdentity(key, cert, f.ca.Cert)
	if err != nil {
		f.t.Fatal(err)
	}
	l, err := link.Open(host.Host{Net: f.net.AddMachine(netip.MustParseAddr("10.0.0.1")), Rand: f.host.Rand}, link.Options{Listen: "10.0.0.1:2600",
		Identity: func() *pki.Identity { return id }, Address: func(string) (string, bool) { return "", false }, Join: f.handleJoin,
		Log: slog.New(slog.DiscardHandler), Registry: metric.New()})
	if err != nil {
		f.t.Fatal(err)
	}
	f.addr = l.Addr().String()
	return l
}

func (f *fixture) handleJoin(_ context.Context, r pki.JoinRequest, _ netip.Addr) (pki.JoinReply, error) {
	f.requests++
	if f.onRequest != nil {
		f.onRequest()
	}
	if r.Protocol == 0 || r.Site != "east" || r.Version != "1.0" {
		f.t.Errorf("the node does not say what it is: %+v", r)
	}
	f.issued++
	next, cert, err := f.ca.Admit(rand.NewChaCha8([32]byte{byte(f.issued), 3}), r, f.record, true, f.memberKey, mail.At(time.Now()))
	if err != nil {
		return pki.JoinReply{}, err
	}
	f.record = next
	if f.memberKey, err = r.KeyFingerprint(); err != nil {
		return pki.JoinReply{}, err
	}
	if f.dropReply {
		return pki.JoinReply{}, errors.New("lost")
	}
	return pki.JoinReply{Certificate: cert.Raw, CA: f.ca.Cert.Raw, Members: []pki.Member{{Node: "n1", Address: "10.0.0.1:2600", Voter: true}}}, nil
}

func (f *fixture) options(change ...func(*bootstrap.JoinOptions)) bootstrap.JoinOptions {
	o := bootstrap.JoinOptions{Dir: "/data", Node: "n2", Address: f.addr, Token: f.token, Advertise: "10.0.0.9:2600", Site: "east", Version: "1.0",
		Wall: func() time.Time { return time.Now().Add(f.clockSkew) }}
	for _, apply := range change {
		apply(&o)
	}
	return o
}

func (f *fixture) requestJoin(change ...func(*bootstrap.JoinOptions)) (bootstrap.JoinResult, error) {
	return bootstrap.Join(f.t.Context(), f.host, f.options(change...))
}

// crash simulates a power cut that loses all unsynced data.
func (f *fixture) crash() {
	f.disk = f.disk.CrashClone(vfs.CrashCloneCfg{})
	f.host.FS = host.MemFS(f.disk)
}

func (f *fixture) files() string {
	names, err := f.disk.List("/data")
	if err != nil {
		return err.Error()
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (f *fixture) wantError(err error, kind mail.Kind, want ...string) {
	f.t.Helper()
	for _, w := range want {
		if mail.KindOf(err) != kind || !strings.Contains(err.Error(), w) {
			f.t.Errorf("got %v (%v); want %v and %q", err, mail.KindOf(err), kind, w)
		}
	}
}

func TestNewNodeIsAdmitted(t *testing.T) {
	withFixture(t, func(f *fixture) {
		j, err := f.requestJoin()
		if err != nil || j.AlreadyMember || !j.Identity.Joined || j.Identity.Cluster != testCluster || len(j.Members) != 1 {
			t.Fatal(j, err)
		}
		f.crash()
		if got := f.files(); got != "identity.json node.pem" {
			t.Error("in the directory: " + got)
		}
		text, err := host.ReadFile(f.host.FS, "/data/node.pem", pki.MaxPEM)
		if err != nil {
			t.Fatal(err)
		}
		if id, err := pki.ParseIdentity(text); err != nil || id.Node != "n2" {
			t.Error(id, err)
		}
		if member, err := bootstrap.IsMember(f.host, "/data", "n2"); !member || err != nil {
			t.Error(member, err)
		}
		// A service may always start with --join. No new request is sent, so the expired token does not matter.
		f.clockSkew = 48 * time.Hour
		if j, err := f.requestJoin(); err != nil || !j.AlreadyMember || f.requests != 1 {
			t.Error(j, err, f.requests)
		}
	})
}

// The member records the admission, but the reply is lost and the power fails. The single-use token still admits
// the same node again.
func TestALostAnswerCostsNoToken(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.dropReply = true
		if member, err := bootstrap.IsMember(f.host, "/data", "n2"); member || err != nil {
			t.Error(member, err)
		}
		if _, err := f.requestJoin(); err == nil {
			t.Fatal("let in without an answer")
		}
		f.crash()
		if got := f.files(); got != "identity.json join.pem" {
			t.Error("in the directory: " + got)
		}
		o := cluster.Options{Dir: "/data", Node: "n2", Log: slog.New(slog.DiscardHandler), Registry: metric.New()}
		_, err := cluster.Open(f.host, o)
		f.wantError(err, mail.Denied, "has not finished joining cluster "+testCluster, "--join")
		f.dropReply = false
		if _, err := f.requestJoin(); err != nil {
			t.Fatal(err)
		}
		if len(f.record.Used) != 1 || f.requests != 2 {
			t.Error(f.record.Used, f.requests)
		}
	})
}

// The key is on disk when the request arrives, so the node can retry after any later failure.
func TestTheKeyIsDurableBeforeTheJoinRequest(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var crashed *crashfs.FS
		f.onRequest = func() { crashed = f.disk.CrashClone(vfs.CrashCloneCfg{}) }
		if _, err := f.requestJoin(); err != nil {
			t.Fatal(err)
		}
		f.onRequest, f.disk, f.host.FS = nil, crashed, host.MemFS(crashed)
		if got := f.files(); got != "identity.json join.pem" {
			t.Fatal("after a power cut in the directory: " + got)
		}
		if j, err := f.requestJoin(); err != nil || j.AlreadyMember || len(f.record.Used) != 1 {
			t.Error(j, err)
		}
	})
}

func TestForeignDataDirectoryIsRefused(t *testing.T) {
	withFixture(t, func(f *fixture) {
		if _, err := bootstrap.Init(f.host, "/data", "n2", time.Now()); err != nil {
			t.Fatal(err)
		}
		_, err := f.requestJoin()
		f.wantError(err, mail.Denied, "of cluster", "the token is for cluster "+testCluster, "--data")
		_, err = f.requestJoin(func(o *bootstrap.JoinOptions) { o.Node = "n3" })
		f.wantError(err, mail.Denied, `belongs to node "n2"`)
		if err := f.host.FS.MkdirAll("/other", 0o755); err != nil {
			t.Fatal(err)
		}
		if err := host.WriteFile(f.host.FS, "/other/photo.jpg", []byte("x")); err != nil {
			t.Fatal(err)
		}
		_, err = f.requestJoin(func(o *bootstrap.JoinOptions) { o.Dir = "/other" })
		f.wantError(err, mail.Denied, "photo.jpg")
		if f.requests != 0 {
			t.Error("the member was asked")
		}
		_, err = bootstrap.Init(f.host, "/data", "n2", time.Now())
		f.wantError(err, mail.Exists, "already belongs to node n2 of cluster")
	})
}

func TestWhatCannotJoinSaysWhy(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for want, change := range map[string]func(*bootstrap.JoinOptions){
			"bsmtpd cluster token":      func(o *bootstrap.JoinOptions) { o.Token = "secret" },
			"node name":                 func(o *bootstrap.JoinOptions) { o.Node = "n 2" },
			"node.cluster.listen":       func(o *bootstrap.JoinOptions) { o.Advertise = "" },
			"wildcard address":          func(o *bootstrap.JoinOptions) { o.Advertise = "[::]:2600" },
			"member address":            func(o *bootstrap.JoinOptions) { o.Address = "n1" },
			"site":                      func(o *bootstrap.JoinOptions) { o.Site = "a\nb" },
			"expired at":                func(*bootstrap.JoinOptions) { f.clockSkew = 2 * time.Hour },
			"the local time is 1999-12": func(*bootstrap.JoinOptions) { f.clockSkew = -3 * time.Hour },
		} {
			_, err := f.requestJoin(change)
			f.clockSkew = 0
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v; want %q", err, want)
			}
		}
		f.net.SetRefusing(netip.MustParseAddr("10.0.0.1"), true)
		if _, err := f.requestJoin(); err == nil || mail.KindOf(err) == mail.Denied || !strings.Contains(err.Error(), "10.0.0.1:2600") {
			t.Error(err)
		}
		f.net.SetRefusing(netip.MustParseAddr("10.0.0.1"), false)
		if _, err := f.requestJoin(); err != nil {
			t.Error(err)
		}
	})
}

// A node that has been an active member and lost its certificate must not rejoin with a new key.
func TestALostCertificateIsNotMadeAnew(t *testing.T) {
	withFixture(t, func(f *fixture) {
		if _, err := f.requestJoin(); err != nil {
			t.Fatal(err)
		}
		text, err := host.ReadFile(f.host.FS, "/data/identity.json", 1<<16)
		if err != nil {
			t.Fatal(err)
		}
		ready := strings.Replace(string(text), `"ready": false`, `"ready": true`, 1)
		if err := host.WriteFile(f.host.FS, "/data/identity.json", []byte(ready)); err != nil {
			t.Fatal(err)
		}
		for _, sub := range []string{"log", "state", "snapshots"} {
			if err := f.host.FS.MkdirAll("/data/"+sub, 0o700); err != nil {
				t.Fatal(err)
			}
		}
		if err := f.host.FS.Remove("/data/node.pem"); err != nil {
			t.Fatal(err)
		}
		_, err = f.requestJoin()
		f.wantError(err, mail.Broken, "lacks its key and certificate file node.pem", "cluster remove n2")
		if f.requests != 1 {
			t.Error("asked with a new key")
		}
	})
}
