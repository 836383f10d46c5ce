package link_test

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"bsmtpd/cluster/members/link"
	"bsmtpd/cluster/members/pki"
	"bsmtpd/mail"
)

// joinServer admits nodes as a cluster does, tracking token records and member keys.
type joinServer struct {
	f *fixture

	mu         sync.Mutex // guards the fields below
	records    map[string]pki.TokenRecord
	memberKeys map[string]pki.Fingerprint
	requests   int
	dropReply  bool // fail the request after recording the admission
}

func (s *joinServer) join(_ context.Context, q pki.JoinRequest, _ netip.Addr) (pki.JoinReply, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	t, err := pki.ParseToken(q.Token)
	if err != nil {
		return pki.JoinReply{}, err
	}
	record, ok := s.records[t.ID]
	next, cert, err := s.f.ca.Admit(randReader(q.Node), q, record, ok, s.memberKeys[q.Node], mail.At(time.Now()))
	if err != nil {
		return pki.JoinReply{}, err
	}
	s.records[t.ID] = next
	if s.memberKeys[q.Node], err = q.KeyFingerprint(); err != nil {
		return pki.JoinReply{}, err
	}
	if s.dropReply {
		return pki.JoinReply{}, errors.New("a secret of the inside")
	}
	return pki.JoinReply{Certificate: cert.Raw, CA: s.f.ca.Cert.Raw, Members: []pki.Member{{Node: "a", Address: "10.0.0.1:7000", Voter: true}}}, nil
}

func (s *joinServer) isKnownToken(t pki.Token) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.records[t.ID].Matches(t)
}

// startJoinServer starts a member that handles join requests, and creates a token for it.
func (f *fixture) startJoinServer(uses int) (*joinServer, *node, pki.Token) {
	s := &joinServer{f: f, records: map[string]pki.TokenRecord{}, memberKeys: map[string]pki.Fingerprint{}}
	a := f.start("a", func(_ *node, o *link.Options) { o.Join, o.IsKnownToken = s.join, s.isKnownToken })
	return s, a, s.token(uses, "t")
}

func (s *joinServer) token(uses int, seed string) pki.Token {
	tok, rec, err := pki.NewToken(randReader(seed), cluster, pki.FingerprintOf(s.f.ca.Cert), uses, time.Now().Add(time.Hour))
	s.f.must(err)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[tok.ID] = rec
	return tok
}

// requestJoin sends a join request from a new machine.
func (f *fixture) requestJoin(a *node, tok pki.Token, name string, change ...func(*link.JoinOptions)) (*pki.Identity, pki.JoinReply, error) {
	h, _, _ := f.newMachine()
	key, err := pki.NewKey(randReader("key of " + name))
	f.must(err)
	o := link.JoinOptions{Address: a.Addr().String(), Token: tok, Key: key, Node: name, Advertise: "10.0.0.99:7000"}
	for _, apply := range change {
		apply(&o)
	}
	return link.Join(f.t.Context(), h, o)
}

func TestANewNodeJoins(t *testing.T) {
	withFixture(t, func(f *fixture) {
		_, a, tok := f.startJoinServer(1)
		id, reply, err := f.requestJoin(a, tok, "b")
		f.must(err)
		if id.Node != "b" || len(reply.Members) != 1 || reply.Members[0].Node != "a" {
			t.Errorf("%+v, %+v", id, reply)
		}
		b := &node{f: f, name: "b", id: id}
		b.host, b.machine, b.addr = f.newMachine()
		b.run()
		local, remote := b.openStream(a)
		f.must(checkRoundTrip(local, remote))
	})
}

func TestAnAnswerThatWasLostCanBeAskedForAgain(t *testing.T) {
	withFixture(t, func(f *fixture) {
		s, a, tok := f.startJoinServer(1)
		s.dropReply = true
		_, _, err := f.requestJoin(a, tok, "b")
		if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "check its log") || !strings.Contains(a.log.String(), "a secret of the inside") {
			t.Errorf("got %v; a's log: %s", err, a.log)
		}
		s.dropReply = false
		if _, _, err = f.requestJoin(a, tok, "b"); err != nil {
			t.Errorf("again: %v", err)
		}
	})
}

func TestJoinRejections(t *testing.T) {
	withFixture(t, func(f *fixture) {
		s, a, tok := f.startJoinServer(1)
		_, _, err := f.requestJoin(a, tok, "b")
		f.must(err)
		tests := []struct {
			name     string
			reason   pki.Reason
			wantText string
			tok      func() pki.Token
			node     string
			change   func(*link.JoinOptions)
		}{
			{"with a used token", pki.TokenExhausted, "was already used by node b", nil, "c", nil},
			{"with a name that is taken", pki.NameTaken, "already has a member named b", func() pki.Token { return s.token(1, "u") }, "b",
				func(o *link.JoinOptions) { o.Key, _ = pki.NewKey(randReader("other")) }},
			{"with a forged token", pki.BadToken, "does not recognize token", func() pki.Token { bad := tok; bad.Secret[0] ^= 1; return bad }, "c", nil},
			{"another cluster", pki.ForeignCA, "the connection is not intercepted", func() pki.Token { bad := tok; bad.CA[0] ^= 1; return bad }, "c", nil},
			{"with a clock far behind", pki.CertNotYetValid, "too early); check NTP on this node", func() pki.Token { return s.token(1, "v") }, "c",
				func(o *link.JoinOptions) { o.Wall = func() time.Time { return time.Now().Add(-3 * time.Hour) } }},
			{"with an expired token", pki.TokenExpired, "expired at", func() pki.Token {
				bad := s.token(1, "w")
				time.Sleep(2 * time.Hour)
				return bad
			}, "c", nil},
		}
		for _, test := range tests {
			token := tok
			if test.tok != nil {
				token = test.tok()
			}
			change := test.change
			if change == nil {
				change = func(*link.JoinOptions) {}
			}
			id, _, err := f.requestJoin(a, token, test.node, change)
			if id != nil {
				t.Errorf("%s: let in", test.name)
			}
			wantReason(t, err, test.reason, test.wantText)
			time.Sleep(time.Minute) // stay below the join rate limit
		}
		silent := f.start("d")
		if _, _, err := f.requestJoin(silent, tok, "c"); mail.KindOf(err) != mail.Unavailable {
			t.Errorf("a node that rejects all joins: %v", err)
		}
		if _, _, err := f.requestJoin(a, tok, "c", func(o *link.JoinOptions) { o.Advertise = "0.0.0.0:1" }); mail.KindOf(err) != mail.Invalid {
			t.Errorf("an address that is none: %v", err)
		}
	})
}

// sendRawJoin sends raw bytes on a join connection and returns the rejection.
func (f *fixture) sendRawJoin(a *node, text string) (*tls.Conn, string) {
	tc, err := f.dialTLS(a, &tls.Config{NextProtos: []string{joinProto}})
	f.must(err)
	io.WriteString(tc, text)
	b, _ := io.ReadAll(tc)
	var v struct{ Refused, Kind string }
	if len(b) > 4 {
		json.Unmarshal(b[4:], &v)
	}
	return tc, v.Kind + ": " + v.Refused
}

func TestUnauthenticatedJoinRequestsAreLimited(t *testing.T) {
	withFixture(t, func(f *fixture) {
		s, a, tok := f.startJoinServer(1)
		frame := func(n uint32, text string) string { return string(binary.BigEndian.AppendUint32(nil, n)) + text }
		for text, want := range map[string]string{
			frame(1<<31, strings.Repeat("x", 200<<10)):    "invalid: the peer does not use the bsmtpd cluster protocol: frame of 2147483648 bytes (limit 16384)",
			frame(16385, strings.Repeat("x", 16385)):      "(limit 16384)",
			frame(0, ""):                                  "0 bytes",
			frame(2, "{}"):                                "the token is empty",
			frame(16384, strings.Repeat("[", 16384)):      "cannot parse",
			"GET / HTTP/1.1\r\nHost: example.com\r\n\r\n": "(limit 16384)",
		} {
			if _, got := f.sendRawJoin(a, text); !strings.Contains(got, want) {
				t.Errorf("%.30q: got %q, want %q", text, got, want)
			}
			time.Sleep(time.Minute)
		}
		// Silent clients do not block others, and time out.
		start := time.Now()
		var silent *tls.Conn
		for range 12 {
			tc, err := f.dialTLS(a, &tls.Config{NextProtos: []string{joinProto}})
			f.must(err)
			silent = tc
		}
		time.Sleep(time.Second)
		if _, got := f.sendRawJoin(a, frame(2, "{}")); !strings.Contains(got, "the token is empty") {
			t.Errorf("beside silent ones: %q", got)
		}
		silent.Read(make([]byte, 1))
		if took := time.Since(start); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("a silent one was closed after %s", took)
		}
		// Rapid requests are rate-limited.
		time.Sleep(time.Minute)
		answered := 0
		for range 100 {
			if _, got := f.sendRawJoin(a, frame(2, "{}")); strings.Contains(got, "the token is empty") {
				answered++
			}
		}
		if answered < 10 || answered > 12 {
			t.Errorf("%d of 100 were answered", answered)
		}
		if s.requests != 0 {
			t.Errorf("%d bad requests came through", s.requests)
		}
		if _, _, err := f.requestJoin(a, tok, "b"); err != nil {
			t.Errorf("behind them, a node with a token of the cluster: %v", err)
		}
		if n := strings.Count(a.log.String(), "\n"); n > 60 {
			t.Errorf("%d lines of log", n)
		}
	})
}
