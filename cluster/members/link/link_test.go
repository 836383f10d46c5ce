package link_test

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/mail"
)

func TestNodesTalk(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		local, remote := a.openStream(b)
		f.must(checkRoundTrip(local, remote))
		answer, caller, err := b.call("a", "good day")
		if err != nil || answer != "good day" || caller != "b" {
			t.Errorf("%q from %q, %v", answer, caller, err)
		}
		if p := a.Peers(); len(p) != 1 || p[0].Node != "b" || p[0].Conns != 2 || p[0].Version != "test" {
			t.Errorf("a knows %+v", p)
		}
		if got := a.Raft().Addr().String(); got != "a" {
			t.Errorf("raft's address is %s", got)
		}
	})
}

// A rejected peer receives the reason whenever TLS allows it.
func TestPeerRejections(t *testing.T) {
	tests := []struct {
		name     string
		set      func(f *fixture, a, b *node)
		reason   pki.Reason
		wantText string
	}{
		{"of another cluster with the same name", func(f *fixture, _, b *node) { b.id = f.newIdentity(f.newCA(2), "b") },
			pki.ForeignCA, "not issued by the CA of this cluster"},
		{"removed by name", func(f *fixture, _, _ *node) { f.revoked["b"] = true }, pki.Revoked, "node b was removed"},
		{"removed by number", func(f *fixture, _, b *node) { f.revoked[pki.Serial(b.id.Cert())] = true }, pki.Revoked, "node b was removed"},
		{"its clock is three hours behind", func(_ *fixture, _, b *node) { b.clockSkew = -3 * time.Hour },
			pki.CertNotYetValid, "1h0m0s too early); check NTP on this node"},
		{"the other's clock is three hours behind", func(_ *fixture, a, _ *node) { a.clockSkew = -3 * time.Hour },
			pki.CertNotYetValid, "node a rejects this node: the certificate of node b is not valid until"},
		{"off for too long", func(_ *fixture, a, b *node) { a.clockSkew, b.clockSkew = pki.NodeCertLifetime+time.Hour, -time.Minute },
			pki.CertExpired, "node a rejects this node: the certificate of node b expired at"},
		{"a wrong address", func(f *fixture, a, b *node) {
			f.addresses["c"] = f.addresses["a"]
			f.addresses["a"] = f.start("d").Addr().String()
		},
			pki.NameMismatch, "node d answered at the address of node a"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				a, b := f.start("a"), f.start("b")
				test.set(f, a, b)
				_, err := b.Raft().Dial("a", 0)
				wantReason(t, err, test.reason, test.wantText)
				_, _, err = b.call("a", "x")
				wantReason(t, err, test.reason, test.wantText)
				synctest.Wait()
				if n := len(a.Peers()); n != 0 {
					t.Errorf("a has %d peers", n)
				}
			})
		})
	}
}

func TestOneHourClockSkewIsTolerated(t *testing.T) {
	for _, skew := range []time.Duration{-time.Hour, time.Hour} {
		withFixture(t, func(f *fixture) {
			a, b := f.start("a"), f.start("b")
			b.clockSkew = skew
			local, remote := b.openStream(a)
			f.must(checkRoundTrip(local, remote))
		})
	}
}

// Without a cluster certificate, no ALPN offer gives access to Raft or RPCs.
func TestUnauthenticatedClientIsRejected(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a := f.start("a")
		foreignCert := f.newIdentity(f.newCA(2), "b").TLS()
		for _, protos := range [][]string{{raftProto}, {"h2"}, {joinProto, raftProto}, {raftProto, joinProto}, {"http/1.1"}, nil} {
			for _, cert := range []*tls.Certificate{nil, foreignCert} {
				conf := &tls.Config{NextProtos: protos}
				if cert != nil {
					conf.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }
				}
				tc, err := f.dialTLS(a, conf)
				if err == nil {
					fmt.Fprintf(tc, "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
					var n int
					if n, err = tc.Read(make([]byte, 1)); n > 0 {
						t.Errorf("%v: an answer", protos)
					}
				}
				if err == nil || !strings.Contains(err.Error(), "tls: ") {
					t.Errorf("%v, with a certificate: %t: %v", protos, cert != nil, err)
				}
			}
		}
		if _, err := f.dialTLS(a, &tls.Config{NextProtos: []string{joinProto}, MaxVersion: tls.VersionTLS12}); err == nil {
			t.Error("TLS 1.2 was taken")
		}
		select {
		case <-accepted(a):
			t.Error("raft got a stream")
		case <-time.After(time.Minute):
		}
		if len(a.Peers()) != 0 {
			t.Errorf("peers %+v", a.Peers())
		}
		a.Close()
	})
}

func accepted(n *node) <-chan struct{} {
	c := make(chan struct{})
	go func() {
		if _, err := n.Raft().Accept(); err == nil {
			close(c)
		}
	}()
	return c
}

func TestARemovedNodeIsCutOff(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b, c := f.start("a"), f.start("b"), f.start("c")
		fromB, atA := b.openStream(a)
		toB, atB := a.openStream(b)
		fromC, atC := c.openStream(a)
		_, _, err := b.call("a", "x")
		f.must(err)
		f.mu.Lock()
		f.revoked[pki.Serial(b.id.Cert())] = true
		f.mu.Unlock()
		a.DisconnectUnauthorized()
		for i, s := range []io.ReadWriter{fromB, atA, toB, atB} {
			if _, err := s.Read(make([]byte, 1)); err == nil {
				t.Errorf("stream %d is open", i)
			}
		}
		f.must(checkRoundTrip(fromC, atC))
		_, _, err = b.call("a", "x")
		wantReason(t, err, pki.Revoked, "node b was removed")
		_, err = a.Raft().Dial("b", 0)
		wantReason(t, err, pki.Revoked, "node b was removed")
		a.Disconnect("c")
		if !isClosed(fromC) {
			t.Error("c's stream is open")
		}
	})
}

func TestACertificateIsRenewedUnderOpenStreams(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		local, remote := b.openStream(a)
		old := b.identity()
		time.Sleep(time.Until(old.RenewAt()))
		for _, n := range []*node{a, b} {
			csr, err := n.identity().CSR()
			f.must(err)
			cert, err := f.ca.Sign(randReader(n.name), csr, n.name, time.Now())
			f.must(err)
			next, err := n.identity().WithCert(cert, n.identity().CA)
			f.must(err)
			n.mu.Lock()
			n.id = next
			n.mu.Unlock()
		}
		time.Sleep(time.Until(old.Cert().NotAfter) + time.Hour) // the old certificates have expired
		f.must(checkRoundTrip(local, remote))
		newLocal, remote := b.openStream(a)
		f.must(checkRoundTrip(newLocal, remote))
		if p := a.Peers(); len(p) != 1 || p[0].Conns != 2 {
			t.Errorf("a knows %+v", p)
		}
		_, _, err := a.call("b", "x")
		f.must(err)
	})
}

// Two processes with the identity of one node: a copied data directory.
func TestDuplicateNodeIsRejected(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		local, remote := a.openStream(b)
		f.must(checkRoundTrip(local, remote))
		duplicate := &node{f: f, name: "b", id: b.id}
		duplicate.host, duplicate.machine, duplicate.addr = f.newMachine()
		duplicate.run()
		for range 3 {
			_, err := duplicate.Raft().Dial("a", 0)
			wantReason(t, err, pki.DuplicateNode, "another process is already running as node b (at 10.0.0.")
			_, _, err = duplicate.call("a", "x")
			wantReason(t, err, pki.DuplicateNode, "the data directory may have been copied")
		}
		_, err := duplicate.Raft().Dial("b", 0) // dials the original under its own name
		wantReason(t, err, pki.DuplicateNode, "the answering node")
		f.must(checkRoundTrip(local, remote))

		// b's address refuses connections, but b has sent data recently, so the original is kept.
		f.net.SetRefusing(b.addr, true)
		_, err = duplicate.Raft().Dial("a", 0)
		wantReason(t, err, pki.DuplicateNode, "another process is already running as node b (process ")
		// Once b has been silent for InstanceTimeout, the new process replaces it.
		time.Sleep(6 * time.Second)
		newLocal, newRemote := duplicate.openStream(a)
		f.must(checkRoundTrip(newLocal, newRemote))
		if !isClosed(local) {
			t.Error("the old process still has a stream")
		}
	})
}

// A node loses power and restarts immediately. Its old connections still appear alive, but it is accepted because
// it answers at its registered address.
func TestANodeThatWasRestartedIsLetInAtOnce(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		local, remote := a.openStream(b)
		f.must(checkRoundTrip(local, remote))
		addr := b.Addr().String()
		b.machine.Fail(true)
		b.Close()
		b.machine = f.net.AddMachine(b.addr)
		f.net.SetLink(b.addr, nodeLink)
		b.host.Net = b.machine
		b.host.Rand = f.start("x").host.Rand // a different seed gives it a new instance ID
		b.run(func(_ *node, o *link.Options) { o.Listen = addr })
		start := time.Now()
		newLocal, newRemote := b.openStream(a)
		f.must(checkRoundTrip(newLocal, newRemote))
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("it took %s", took)
		}
		if !isClosed(local) {
			t.Error("the stream to the dead process is open")
		}
	})
}

func TestSlowHandshakesDoNotBlockPeers(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a", func(_ *node, o *link.Options) { o.MaxHandshakes = 8 }), f.start("b")
		h, m, _ := f.newMachine()
		start := time.Now()
		var slow []io.Reader
		for range 20 {
			c, err := h.Net.Dial(f.t.Context(), "tcp", netip.Addr{}, a.Addr().String())
			f.must(err)
			slow = append(slow, c)
		}
		synctest.Wait()
		time.Sleep(time.Second)
		if n := m.OpenConns(); n != 20 {
			t.Errorf("%d ends", n)
		}
		local, remote := b.openStream(a)
		f.must(checkRoundTrip(local, remote))
		if took := time.Since(start); took > 2*time.Second {
			t.Errorf("b waited %s", took)
		}
		for i, c := range slow {
			if _, err := c.Read(make([]byte, 1)); err == nil {
				t.Error("an answer to nothing")
			}
			if took := time.Since(start); i < 2 && took < 9*time.Second || took > 11*time.Second {
				t.Errorf("the slow connection %d was closed after %s", i, took)
			}
		}
		// A client completes the TLS handshake but sends no hello.
		cert := b.identity().TLS()
		tc, err := f.dialTLS(a, &tls.Config{NextProtos: []string{raftProto},
			GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return cert, nil }})
		f.must(err)
		start = time.Now()
		tc.Read(make([]byte, 1))
		if took := time.Since(start); took < 9*time.Second || took > 13*time.Second {
			t.Errorf("without a greeting it was closed after %s", took)
		}
	})
}

// Silent clients at many addresses occupy all handshake slots, but a node still connects at once. An IPv6 /64 gets
// no more slots than one IPv4 address.
func TestManySilentAddressesKeepNoNodeOut(t *testing.T) {
	withFixture(t, func(f *fixture) {
		few := func(_ *node, o *link.Options) { o.MaxHandshakes = 8 }
		a, b := f.start("a", few), f.start("b")
		for range 12 {
			h, _, _ := f.newMachine()
			for range 2 {
				_, err := h.Net.Dial(f.t.Context(), "tcp", netip.Addr{}, a.Addr().String())
				f.must(err)
			}
		}
		synctest.Wait()
		start := time.Now()
		local, remote := b.openStream(a)
		f.must(checkRoundTrip(local, remote))
		if took := time.Since(start); took > time.Second {
			t.Errorf("b waited %s", took)
		}
		time.Sleep(time.Minute)
		open := 0
		for i := range 4 {
			m := f.net.AddMachine(netip.MustParseAddr(fmt.Sprintf("2001:db8::%d", i+1)))
			c, err := m.Dial(f.t.Context(), "tcp", netip.Addr{}, a.Addr().String())
			f.must(err)
			c.SetReadDeadline(time.Now().Add(time.Second))
			if _, err := c.Read(make([]byte, 1)); errors.Is(err, os.ErrDeadlineExceeded) {
				open++
			}
		}
		if open != 2 {
			t.Errorf("a /64 has %d connection slots, want 2", open)
		}
	})
}

// Streams that were never closed, as after a network outage, are evicted by new ones.
func TestTheStreamsOfOnePeerAreBounded(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		var all []io.ReadWriteCloser
		for range 40 {
			local, remote := b.openStream(a)
			f.must(checkRoundTrip(local, remote))
			time.Sleep(time.Second)
			all = append(all, local)
		}
		synctest.Wait()
		if p := a.Peers(); len(p) != 1 || p[0].Conns != 16 {
			t.Errorf("a knows %+v", p)
		}
		if _, err := all[0].Read(make([]byte, 1)); err == nil {
			t.Error("the first is open")
		}
	})
}

func TestManyCallsShareAConnection(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		var wg sync.WaitGroup
		for i := range 200 {
			wg.Go(func() {
				body := strings.Repeat(fmt.Sprintf("%03d ", i), 16<<10) // 64 KiB
				if answer, caller, err := b.call("a", body); err != nil || answer != body || caller != "b" {
					t.Errorf("call %d: %d bytes from %q, %v", i, len(answer), caller, err)
				}
			})
		}
		wg.Wait()
		if p := a.Peers(); len(p) != 1 || p[0].Conns != 1 {
			t.Errorf("a knows %+v", p)
		}
		time.Sleep(3 * time.Minute)
		if p := a.Peers(); len(p) != 0 {
			t.Errorf("after minutes without a call a knows %+v", p)
		}
		if _, _, err := b.call("a", "again"); err != nil {
			t.Error(err)
		}
	})
}

// During a network outage an RPC fails after about two ping intervals. RPCs work again when the network is back.
func TestACallToASilentNodeEnds(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a, b := f.start("a"), f.start("b")
		_, _, err := b.call("a", "x")
		f.must(err)
		f.net.SetBlackhole(a.addr, true)
		start := time.Now()
		if _, _, err := b.call("a", "x"); err == nil {
			t.Error("a call through a cut line worked")
		}
		if took := time.Since(start); took < 5*time.Second || took > 25*time.Second {
			t.Errorf("it ended after %s", took)
		}
		// Concurrent RPCs share one dial timeout.
		start = time.Now()
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				if _, _, err := b.call("a", "x"); err == nil {
					t.Error("a call through a cut line worked")
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took > 11*time.Second {
			t.Errorf("50 ended after %s", took)
		}
		f.net.SetBlackhole(a.addr, false)
		time.Sleep(time.Second)
		if _, _, err := b.call("a", "x"); err != nil {
			t.Errorf("after the line is back: %v", err)
		}
		if _, _, err := b.call("nobody", "x"); mail.KindOf(err) != mail.Unavailable {
			t.Errorf("a call to a node without address: %v", err)
		}
	})
}

func TestCloseEndsEverything(t *testing.T) {
	withFixture(t, func(f *fixture) {
		waiting := func(_ *node, o *link.Options) {
			o.RPCHandler = http.HandlerFunc(func(f http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
		}
		a, b := f.start("a", waiting), f.start("b")
		local, remote := b.openStream(a)
		answered := make(chan error)
		go func() {
			_, _, err := b.call("a", "x")
			answered <- err
		}()
		synctest.Wait()
		a.Raft().Close()
		if !isClosed(local) || !isClosed(remote) {
			t.Error("a stream outlived raft's side of the link")
		}
		if _, err := a.Raft().Accept(); err == nil {
			t.Error("raft accepts")
		}
		if _, err := a.Raft().Dial("b", 0); err == nil {
			t.Error("raft dials")
		}
		if _, err := a.Client().Get("https://b/x"); err != nil {
			t.Errorf("calls work on: %v", err)
		}
		a.Close()
		if err := <-answered; err == nil {
			t.Error("the call was answered")
		}
		if _, _, err := a.call("b", "x"); err == nil {
			t.Error("a closed link calls")
		}
		synctest.Wait()
		if n := a.machine.OpenConns(); n != 0 {
			t.Errorf("%d connections are left", n)
		}
		a.Close()
	})
}

func TestWhatIsNotTLSIsClosed(t *testing.T) {
	withFixture(t, func(f *fixture) {
		a := f.start("a")
		h, _, _ := f.newMachine()
		for _, text := range []string{"GET / HTTP/1.1\r\n\r\n", "\x16\x03\x01\xff\xff" + strings.Repeat("x", 1<<16), strings.Repeat("\x00", 100)} {
			c, err := h.Net.Dial(f.t.Context(), "tcp", netip.Addr{}, a.Addr().String())
			f.must(err)
			io.WriteString(c, text)
			if !isClosed(drainingConn{c}) {
				t.Errorf("%.20q: open", text)
			}
			c.Close()
		}
	})
}

// The removal happens after the certificate check and before the connection is registered, so Recheck would miss
// it.
func TestANodeIsRemovedWhileItComesIn(t *testing.T) {
	withFixture(t, func(f *fixture) {
		var checks atomic.Int32
		a := f.start("a", func(_ *node, o *link.Options) {
			o.Authorize = pki.RevokedFunc(func(pki.Peer) bool { return checks.Add(1) > 1 }).Authorize
		})
		b := f.start("b")
		_, err := b.Raft().Dial("a", 0)
		wantReason(t, err, pki.Revoked, "node b was removed")
		time.Sleep(5 * time.Second)
		if len(a.Peers()) != 0 {
			t.Errorf("a knows %+v", a.Peers())
		}
	})
}
