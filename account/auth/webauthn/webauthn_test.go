package webauthn

import (
	"bytes"
	"crypto/sha256"
	"encoding/hex"
	"os"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

var relyingParty = RelyingParty{Origin: "https://mail.provider.example", Host: "mail.provider.example"}

func TestPasskeyRegistersAndLogsIn(t *testing.T) {
	p := harness.NewPasskey(relyingParty.Origin, relyingParty.Host)
	client, authData, key := p.Register([]byte("one"))
	id, err := relyingParty.VerifyRegistration(Registration{client, authData, key}, []byte("one"))
	if err != nil || !bytes.Equal(id, p.ID) {
		t.Fatalf("%x, %v", id, err)
	}
	p.SignCount = 7
	client, authData, signature := p.Authenticate([]byte("two"))
	if n, err := relyingParty.VerifyAssertion(Assertion{client, authData, signature}, []byte("two"), key); n != 7 || err != nil {
		t.Errorf("%d, %v", n, err)
	}
	// A registration response is not a valid assertion.
	client, authData, _ = p.Register([]byte("two"))
	if _, err := relyingParty.VerifyAssertion(Assertion{client, authData, signature}, []byte("two"), key); mail.KindOf(err) != mail.Denied {
		t.Error(err)
	}
}

func TestMismatchedResponsesAreRejected(t *testing.T) {
	for name, change := range map[string]func(*harness.Passkey){
		"another site":          func(p *harness.Passkey) { p.Origin = "https://mail.provider.example.evil.example" },
		"without TLS":           func(p *harness.Passkey) { p.Origin = "http://mail.provider.example" },
		"another host":          func(p *harness.Passkey) { p.Host = "provider.example" },
		"who it is, not asked":  func(p *harness.Passkey) { p.Flags = 1 },
		"user not present":      func(p *harness.Passkey) { p.Flags = 4 },
		"somebody else's":       func(p *harness.Passkey) { *p = *harness.NewPasskey(relyingParty.Origin, relyingParty.Host) },
		"what is as it must be": nil,
	} {
		p := harness.NewPasskey(relyingParty.Origin, relyingParty.Host)
		_, _, key := p.Register([]byte("q"))
		if change != nil {
			change(p)
		}
		client, authData, signature := p.Authenticate([]byte("q"))
		if _, err := relyingParty.VerifyAssertion(Assertion{client, authData, signature}, []byte("q"), key); (err == nil) != (change == nil) {
			t.Errorf("%s: %v", name, err)
		}
		if _, err := relyingParty.VerifyAssertion(Assertion{client, authData, signature}, []byte("another question"), key); err == nil {
			t.Errorf("%s: accepted an unissued challenge", name)
		}
		if change == nil || name == "somebody else's" {
			continue
		}
		client, authData, key = p.Register([]byte("q"))
		if _, err := relyingParty.VerifyRegistration(Registration{client, authData, key}, []byte("q")); err == nil {
			t.Errorf("%s: it is taken as a new one", name)
		}
	}
}

func TestSignaturesAreThoseOfTheStandard(t *testing.T) {
	text, err := os.ReadFile("testdata/vectors.txt")
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if f[0] == "#" {
			continue
		}
		var b [4][]byte
		for i := range b {
			if b[i], err = hex.DecodeString(f[i+1]); err != nil {
				t.Fatal(err)
			}
		}
		k, err := parsePublicKey(b[0])
		if err != nil {
			t.Errorf("%s: %v", f[0], err)
			continue
		}
		sum := sha256.Sum256(b[2])
		if message := append(b[1], sum[:]...); !k.verify(message, b[3]) {
			t.Errorf("%s: the signature is said to be wrong", f[0])
		} else if message[33]++; k.verify(message, b[3]) {
			t.Errorf("%s: a changed text is said to be signed", f[0])
		}
		n++
	}
	if n != 3 {
		t.Errorf("%d were checked", n)
	}
}

func TestChallengeExpiresAndIsBoundToPurpose(t *testing.T) {
	now := mail.At(time.Date(2026, 12, 1, 9, 0, 0, 0, time.UTC))
	old, secret := []byte("the secret of last month"), []byte("the secret of this month")
	challenge := NewChallenge(old, "enter", [RandomBytes]byte{1}, now)
	for name, c := range map[string]struct {
		purpose string
		keys    [][]byte
		after   time.Duration
		valid   bool
	}{
		"at once":                 {"enter", [][]byte{secret, old}, 0, true},
		"a clock that is behind":  {"enter", [][]byte{old}, -20 * time.Second, true},
		"after five minutes":      {"enter", [][]byte{old}, ChallengeLifetime + time.Second, false},
		"from a day that is none": {"enter", [][]byte{old}, -time.Hour, false},
		"for something else":      {"add", [][]byte{old}, 0, false},
		"of another cluster":      {"enter", [][]byte{secret}, 0, false},
	} {
		if at, err := VerifyChallenge(c.keys, c.purpose, challenge, now.Add(c.after)); (err == nil) != c.valid || c.valid && at != now {
			t.Errorf("%s: %v, %v", name, at, err)
		}
	}
	for i := range challenge {
		bad := bytes.Clone(challenge)
		bad[i] ^= 1
		if _, err := VerifyChallenge([][]byte{old}, "enter", bad, now); err == nil {
			t.Fatalf("byte %d may be another", i)
		}
	}
}

func FuzzAnswers(f *testing.F) {
	p := harness.NewPasskey(relyingParty.Origin, relyingParty.Host)
	a, b, key := p.Register([]byte("q"))
	f.Add(a, b, key)
	f.Add([]byte("{}"), b[:60], key[:4])
	f.Fuzz(func(t *testing.T, client, authData, key []byte) {
		id, err := relyingParty.VerifyRegistration(Registration{client, authData, key}, ChallengeOf(client))
		if err == nil && (len(id) == 0 || len(id) > MaxCredentialIDBytes) {
			t.Errorf("%x", id)
		}
		relyingParty.VerifyAssertion(Assertion{client, authData, key}, ChallengeOf(client), key)
	})
}
