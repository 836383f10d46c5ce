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

	"bsmtpd/cluster/link"
	"bsmtpd/cluster/pki"
	"bsmtpd/mail"
)

// registrar lets nodes in as a cluster does: it keeps the records of tokens and the
// keys of members.
type registrar struct {
	w *world

	mu      sync.Mutex // guards what follows
	records map[string]pki.TokenRecord
	holders map[string]pki.Fingerprint
	asked   int
	lose    bool // the answer gets lost, after everything is recorded
}

func (r *registrar) join(_ context.Context, q pki.JoinRequest, _ netip.Addr) (pki.JoinReply, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.asked++
	t, err := pki.ParseToken(q.Token)
	if err != nil {
		return pki.JoinReply{}, err
	}
	record, ok := r.records[t.ID]
	next, cert, err := r.w.ca.Admit(chanceReader(q.Node), q, record, ok, r.holders[q.Node], mail.At(time.Now()))
	if err != nil {
		return pki.JoinReply{}, err
	}
	r.records[t.ID] = next
	if r.holders[q.Node], err = q.KeyOf(); err != nil {
		return pki.JoinReply{}, err
	}
	if r.lose {
		return pki.JoinReply{}, errors.New("a secret of the inside")
	}
	return pki.JoinReply{Certificate: cert.Raw, CA: r.w.ca.Cert.Raw, Members: []pki.Member{{Node: "a", Address: "10.0.0.1:7000", Voter: true}}}, nil
}

func (r *registrar) knows(t pki.Token) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.records[t.ID].Of(t)
}

// town is a member that lets nodes in, and a token.
func (w *world) town(uses int) (*registrar, *node, pki.Token) {
	r := &registrar{w: w, records: map[string]pki.TokenRecord{}, holders: map[string]pki.Fingerprint{}}
	a := w.start("a", func(_ *node, o *link.Options) { o.Join, o.Knows = r.join, r.knows })
	return r, a, r.token(uses, "t")
}

func (r *registrar) token(uses int, seed string) pki.Token {
	tok, rec, err := pki.NewToken(chanceReader(seed), cluster, pki.FingerprintOf(r.w.ca.Cert), uses, time.Now().Add(time.Hour))
	r.w.must(err)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.records[tok.ID] = rec
	return tok
}

// ask lets a new machine ask to join.
func (w *world) ask(a *node, tok pki.Token, name string, change ...func(*link.JoinOptions)) (*pki.Identity, pki.JoinReply, error) {
	h, _, _ := w.machine()
	key, err := pki.NewKey(chanceReader("key of " + name))
	w.must(err)
	o := link.JoinOptions{Address: a.Addr().String(), Token: tok, Key: key, Node: name, Advertise: "10.0.0.99:7000"}
	for _, f := range change {
		f(&o)
	}
	return link.Join(w.t.Context(), h, o)
}

func TestANewNodeJoins(t *testing.T) {
	bubble(t, func(w *world) {
		_, a, tok := w.town(1)
		id, reply, err := w.ask(a, tok, "b")
		w.must(err)
		if id.Node != "b" || len(reply.Members) != 1 || reply.Members[0].Node != "a" {
			t.Errorf("%+v, %+v", id, reply)
		}
		b := &node{w: w, name: "b", id: id}
		b.host, b.machine, b.addr = w.machine()
		b.run()
		mine, theirs := b.stream(a)
		w.must(works(mine, theirs))
	})
}

func TestAnAnswerThatWasLostCanBeAskedForAgain(t *testing.T) {
	bubble(t, func(w *world) {
		r, a, tok := w.town(1)
		r.lose = true
		_, _, err := w.ask(a, tok, "b")
		if err == nil || strings.Contains(err.Error(), "secret") || !strings.Contains(err.Error(), "check its log") || !strings.Contains(a.words.String(), "a secret of the inside") {
			t.Errorf("got %v; a's log: %s", err, a.words)
		}
		r.lose = false
		if _, _, err = w.ask(a, tok, "b"); err != nil {
			t.Errorf("again: %v", err)
		}
	})
}

func TestWhoMayNotJoin(t *testing.T) {
	bubble(t, func(w *world) {
		r, a, tok := w.town(1)
		_, _, err := w.ask(a, tok, "b")
		w.must(err)
		tests := []struct {
			name   string
			reason pki.Reason
			words  string
			tok    func() pki.Token
			node   string
			change func(*link.JoinOptions)
		}{
			{"with a used token", pki.Spent, "was already used by node b", nil, "c", nil},
			{"with a name that is taken", pki.Taken, "already has a member named b", func() pki.Token { return r.token(1, "u") }, "b",
				func(o *link.JoinOptions) { o.Key, _ = pki.NewKey(chanceReader("other")) }},
			{"with a forged token", pki.BadToken, "does not recognize token", func() pki.Token { f := tok; f.Secret[0] ^= 1; return f }, "c", nil},
			{"another cluster", pki.Foreign, "the connection is not intercepted", func() pki.Token { f := tok; f.CA[0] ^= 1; return f }, "c", nil},
			{"with a clock far behind", pki.Early, "too early); check NTP on this node", func() pki.Token { return r.token(1, "v") }, "c",
				func(o *link.JoinOptions) { o.Wall = func() time.Time { return time.Now().Add(-3 * time.Hour) } }},
			{"with an expired token", pki.Expired, "expired at", func() pki.Token {
				f := r.token(1, "w")
				time.Sleep(2 * time.Hour)
				return f
			}, "c", nil},
		}
		for _, test := range tests {
			use := tok
			if test.tok != nil {
				use = test.tok()
			}
			change := test.change
			if change == nil {
				change = func(*link.JoinOptions) {}
			}
			id, _, err := w.ask(a, use, test.node, change)
			if id != nil {
				t.Errorf("%s: let in", test.name)
			}
			wantReason(t, err, test.reason, test.words)
			time.Sleep(time.Minute) // not too many at a time
		}
		silent := w.start("d")
		if _, _, err := w.ask(silent, tok, "c"); mail.KindOf(err) != mail.Unavailable {
			t.Errorf("a node that lets nobody in: %v", err)
		}
		if _, _, err := w.ask(a, tok, "c", func(o *link.JoinOptions) { o.Advertise = "0.0.0.0:1" }); mail.KindOf(err) != mail.Invalid {
			t.Errorf("an address that is none: %v", err)
		}
	})
}

// stranger opens a connection for joining and says something.
func (w *world) stranger(a *node, text string) (*tls.Conn, string) {
	tc, err := w.raw(a, &tls.Config{NextProtos: []string{joinProto}})
	w.must(err)
	io.WriteString(tc, text)
	b, _ := io.ReadAll(tc)
	var v struct{ Refused, Kind string }
	if len(b) > 4 {
		json.Unmarshal(b[4:], &v)
	}
	return tc, v.Kind + ": " + v.Refused
}

func TestWhatStrangersMaySayIsBounded(t *testing.T) {
	bubble(t, func(w *world) {
		r, a, tok := w.town(1)
		frame := func(n uint32, text string) string { return string(binary.BigEndian.AppendUint32(nil, n)) + text }
		for text, want := range map[string]string{
			frame(1<<31, strings.Repeat("x", 200<<10)):    "invalid: the peer does not use the bsmtpd cluster protocol: frame of 2147483648 bytes (limit 16384)",
			frame(16385, strings.Repeat("x", 16385)):      "(limit 16384)",
			frame(0, ""):                                  "0 bytes",
			frame(2, "{}"):                                "the token is empty",
			frame(16384, strings.Repeat("[", 16384)):      "cannot parse",
			"GET / HTTP/1.1\r\nHost: example.com\r\n\r\n": "(limit 16384)",
		} {
			if _, got := w.stranger(a, text); !strings.Contains(got, want) {
				t.Errorf("%.30q: got %q, want %q", text, got, want)
			}
			time.Sleep(time.Minute)
		}
		// Silent ones keep nobody out, and have not long.
		began := time.Now()
		var silent *tls.Conn
		for range 12 {
			tc, err := w.raw(a, &tls.Config{NextProtos: []string{joinProto}})
			w.must(err)
			silent = tc
		}
		time.Sleep(time.Second)
		if _, got := w.stranger(a, frame(2, "{}")); !strings.Contains(got, "the token is empty") {
			t.Errorf("beside silent ones: %q", got)
		}
		silent.Read(make([]byte, 1))
		if took := time.Since(began); took < 9*time.Second || took > 11*time.Second {
			t.Errorf("a silent one was closed after %s", took)
		}
		// Many one after another.
		time.Sleep(time.Minute)
		answered := 0
		for range 100 {
			if _, got := w.stranger(a, frame(2, "{}")); strings.Contains(got, "the token is empty") {
				answered++
			}
		}
		if answered < 10 || answered > 12 {
			t.Errorf("%d of 100 were answered", answered)
		}
		if r.asked != 0 {
			t.Errorf("%d bad requests came through", r.asked)
		}
		if _, _, err := w.ask(a, tok, "b"); err != nil {
			t.Errorf("behind them, a node with a token of the cluster: %v", err)
		}
		if n := strings.Count(a.words.String(), "\n"); n > 60 {
			t.Errorf("%d lines of log", n)
		}
	})
}
