package pki

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

func newJoiner(t testing.TB, tok Token, name string, seed byte) (JoinRequest, *Identity) {
	t.Helper()
	key, err := NewKey(seededRand(seed))
	if err != nil {
		t.Fatal(err)
	}
	r, err := NewJoinRequest(tok, key, name, "192.0.2.7:7000")
	if err != nil {
		t.Fatal(err)
	}
	return r, &Identity{key: key}
}

func TestANodeJoins(t *testing.T) {
	a := newTestCA(t, 1)
	tok, rec := newTestToken(t, a, 2, time.Hour)
	r, b := newJoiner(t, tok, "b", 3)
	text, err := json.Marshal(r)
	if err != nil {
		t.Fatal(err)
	}
	got, _, err := ParseJoinRequest(text)
	if err != nil {
		t.Fatal(err)
	}
	now := mail.At(day0)
	rec, cert, err := a.Admit(seededRand(7), got, rec, true, Fingerprint{}, now)
	if err != nil {
		t.Fatal(err)
	}
	reply := JoinReply{Certificate: cert.Raw, CA: a.Cert.Raw, Members: []Member{{Node: "a", Address: "192.0.2.1:7000", Voter: true}}}
	id, err := reply.Accept(tok, b.key, "b", day0)
	if err != nil || id.Node != "b" || id.Cluster != cluster {
		t.Fatalf("%+v, %v", id, err)
	}

	// The name b is now taken. A request with the same key succeeds, and a request with another key fails.
	key, _ := r.KeyFingerprint()
	if _, _, err := a.Admit(seededRand(7), got, rec, true, key, now); err != nil {
		t.Errorf("asked again: %v", err)
	}
	second, _ := newJoiner(t, tok, "b", 4)
	same, none, err := a.Admit(seededRand(7), second, rec, true, key, now)
	wantReason(t, err, NameTaken, "cluster "+cluster+" already has a member named b")
	if none != nil || len(same.Used) != 1 {
		t.Errorf("a refused node used the token up: %+v", same)
	}
}

func TestJoinReplyIsVerified(t *testing.T) {
	a, evil := newTestCA(t, 1), newTestCA(t, 2)
	tok, rec := newTestToken(t, a, 1, time.Hour)
	r, b := newJoiner(t, tok, "b", 3)
	_, cert, err := a.Admit(seededRand(7), r, rec, true, Fingerprint{}, mail.At(day0))
	if err != nil {
		t.Fatal(err)
	}
	other := newTestIdentity(t, a, "c", 4, day0)
	good := JoinReply{Certificate: cert.Raw, CA: a.Cert.Raw}
	for name, test := range map[string]struct {
		reply    JoinReply
		now      time.Time
		wantText string
	}{
		"another authority": {JoinReply{Certificate: newTestIdentity(t, evil, "b", 3, day0).Cert().Raw, CA: evil.Cert.Raw}, day0, "the connection is not intercepted"},
		"signed elsewhere":  {JoinReply{Certificate: newTestIdentity(t, evil, "b", 3, day0).Cert().Raw, CA: a.Cert.Raw}, day0, "not issued by the CA"},
		"another name":      {JoinReply{Certificate: other.Cert().Raw, CA: a.Cert.Raw}, day0, "node c answered"},
		"another key":       {JoinReply{Certificate: newTestIdentity(t, a, "b", 9, day0).Cert().Raw, CA: a.Cert.Raw}, day0, "does not match its private key"},
		"garbage":           {JoinReply{Certificate: []byte("x"), CA: a.Cert.Raw}, day0, "cannot parse"},
		"no authority":      {JoinReply{Certificate: cert.Raw}, day0, "cannot parse"},
		"a clock behind":    {good, day0.Add(-3 * time.Hour), "too early); check NTP on this node"},
		"many members":      {JoinReply{Certificate: cert.Raw, CA: a.Cert.Raw, Members: make([]Member, MaxMembers+1)}, day0, "too many members: 65"},
		"a bad member":      {JoinReply{Certificate: cert.Raw, CA: a.Cert.Raw, Members: []Member{{Node: "a", Address: "nowhere", Voter: true}}}, day0, "HOST:PORT"},
	} {
		if _, err := test.reply.Accept(tok, b.key, "b", test.now); err == nil || !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("%s: got %v, want %q", name, err, test.wantText)
		}
	}
	if _, err := good.Accept(tok, b.key, "b", day0.Add(-time.Hour)); err != nil {
		t.Errorf("a clock one hour behind: %v", err)
	}
}

func TestBadRequestsToJoin(t *testing.T) {
	a := newTestCA(t, 1)
	tok, _ := newTestToken(t, a, 1, time.Hour)
	good, _ := newJoiner(t, tok, "b", 3)
	change := func(f func(*JoinRequest)) string {
		r := good
		f(&r)
		b, _ := json.Marshal(r)
		return string(b)
	}
	for name, test := range map[string]struct{ text, wantText string }{
		"empty":        {"", "cannot parse"},
		"not JSON":     {"GET / HTTP/1.1", "cannot parse"},
		"too large":    {change(func(r *JoinRequest) { r.Version = strings.Repeat("v", MaxJoinRequestBytes) }), "limit"},
		"no token":     {change(func(r *JoinRequest) { r.Token = "" }), "is empty"},
		"no name":      {change(func(r *JoinRequest) { r.Node = "" }), "invalid node name"},
		"another name": {change(func(r *JoinRequest) { r.Node = "c" }), "not for node c"},
		"no address":   {change(func(r *JoinRequest) { r.Address = "" }), "HOST:PORT"},
		"no port":      {change(func(r *JoinRequest) { r.Address = "192.0.2.1" }), "HOST:PORT"},
		"port 0":       {change(func(r *JoinRequest) { r.Address = "192.0.2.1:0" }), "HOST:PORT"},
		"everywhere":   {change(func(r *JoinRequest) { r.Address = "[::]:7000" }), "wildcard address"},
		"no request":   {change(func(r *JoinRequest) { r.CSR = nil }), "cannot be read"},
		"a version":    {change(func(r *JoinRequest) { r.Version = strings.Repeat("v", maxVersion+1) }), "version"},
	} {
		if _, _, err := ParseJoinRequest([]byte(test.text)); err == nil || !strings.Contains(err.Error(), test.wantText) {
			t.Errorf("%s: got %v, want %q", name, err, test.wantText)
		}
	}
	if _, _, err := ParseJoinRequest([]byte(change(func(*JoinRequest) {})[:10])); err == nil {
		t.Error("half a request was taken")
	}
}

func FuzzJoin(f *testing.F) {
	a := newTestCA(f, 1)
	genuine, rec := newTestToken(f, a, 1, time.Hour)
	r, _ := newJoiner(f, genuine, "b", 3)
	text, err := json.Marshal(r)
	if err != nil {
		f.Fatal(err)
	}
	for _, s := range []string{string(text), "", "{}", "null", `{"token":1}`, `{"request":"AAAA"}`} {
		f.Add([]byte(s))
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		r, tok, err := ParseJoinRequest(b)
		if err != nil {
			return
		}
		if CheckNode(r.Node) != nil || tok.Cluster == "" || len(r.Address) > maxAddress {
			t.Errorf("taken: %+v", r)
		}
		// Only the genuine token gets a certificate.
		if _, cert, err := a.Admit(seededRand(7), r, rec, true, Fingerprint{}, mail.At(day0)); err == nil && (cert == nil || tok != genuine) {
			t.Errorf("let in: %+v", r)
		}
	})
}
