package auth

import (
	"context"
	"crypto/hmac"
	"crypto/md5"
	"encoding/base64"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/xdg-go/scram"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// saslProvider is an *Authenticator or an ATRNAuthenticator.
type saslProvider interface {
	Mechanisms(secure bool) []string
	Begin(context.Context, string, netip.Addr) (Exchange, error)
}

// runExchange sends inputs as the client's responses and returns the challenges followed by the outcome.
func (f *fixture) runExchange(provider saslProvider, mechanism string, inputs ...any) string {
	f.t.Helper()
	x, err := provider.Begin(f.t.Context(), mechanism, customerAddr)
	if err != nil {
		return "begin " + mail.KindOf(err).String()
	}
	var transcript []string
	for _, input := range inputs {
		var response []byte
		if s, ok := input.(string); ok {
			response = []byte(s)
		}
		challenge, done, err := x.Next(response)
		switch {
		case err != nil:
			return strings.Join(append(transcript, mail.KindOf(err).String()), " ")
		case done:
			return strings.Join(append(transcript, "signed in as "+x.Client().String()), " ")
		}
		transcript = append(transcript, fmt.Sprintf("%q", challenge))
	}
	return strings.Join(transcript, " ")
}

func TestPlainAndLogin(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.putAccount("piet")
		f.setPassword("piet", "goed ook")
		for _, c := range []struct {
			mechanism string
			inputs    []any
			want      string
		}{
			{"PLAIN", []any{"\x00jansen\x00goed zo"}, "signed in as jansen"},
			{"plain", []any{nil, "\x00jansen\x00goed zo"}, `"" signed in as jansen`},
			{"PLAIN", []any{"Jansen\x00jansen@provider.example\x00goed zo"}, "signed in as jansen"},
			{"PLAIN", []any{"piet\x00jansen\x00goed zo"}, "denied"},
			{"PLAIN", []any{"\x00jansen\x00fout"}, "denied"},
			{"PLAIN", []any{"jansen goed zo"}, "invalid"},
			{"PLAIN", []any{""}, "invalid"},
			{"PLAIN", []any{"\x00jansen\x00goed\x00zo"}, "invalid"},
			{"LOGIN", []any{nil, "jansen", "goed zo"}, `"Username:" "Password:" signed in as jansen`},
			{"LOGIN", []any{"jansen", "goed zo"}, `"Password:" signed in as jansen`},
			{"LOGIN", []any{nil, "jansen", ""}, `"Username:" "Password:" denied`},
			{"LOGIN", []any{nil, "", ""}, `"Username:" "Password:" denied`},
			{"CRAM-MD5", nil, "begin invalid"},
		} {
			if got := f.runExchange(f.auth, c.mechanism, c.inputs...); got != c.want {
				t.Errorf("%s %q: %s; want %s", c.mechanism, c.inputs, got, c.want)
			}
		}
	})
}

func TestScram(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(f *fixture) {
		f.setPassword("jansen", "goed zo")
		f.putAccount("piet")
		f.putSecret("piet", pwhash.New("goed ook", []byte("0123456789abcdef")), "")
		if got := fmt.Sprint(f.auth.Mechanisms(true), f.auth.Mechanisms(false)); got != "[PLAIN LOGIN] []" {
			t.Errorf("offered: %s", got)
		}
		f.cfg.Scram = true
		f.auth.SetConfig(f.cfg)
		if got := fmt.Sprint(f.auth.Mechanisms(true), f.auth.Mechanisms(false)); got != "[SCRAM-SHA-256 PLAIN LOGIN] []" {
			t.Errorf("offered with SCRAM: %s", got)
		}
		for _, c := range []struct{ name, password, want string }{
			{"jansen", "goed zo", "signed in as jansen"},
			{"jansen@provider.example", "goed zo", "signed in as jansen"},
			{"jansen", "fout", "denied"},
			{"piet", "goed ook", "denied"}, // piet has no SCRAM keys
			{"nobody", "goed zo", "denied"},
		} {
			if got := f.runScram(c.name, c.password); got != c.want {
				t.Errorf("%s with %q: %s; want %s", c.name, c.password, got, c.want)
			}
		}
		if got := f.runExchange(f.auth, "SCRAM-SHA-256", nil, "nonsense"); got != `"" invalid` {
			t.Errorf("nonsense: %s", got)
		}
		// An unknown name gets the same salt each time, as a known name does.
		salt := func(name string) string {
			return strings.SplitN(f.runExchange(f.auth, "SCRAM-SHA-256", "n,,n="+name+",r=abc"), ",", 2)[1]
		}
		if a, b := salt("nobody"), salt("nobody"); a != b || a == salt("somebody") {
			t.Errorf("salts of one unknown user: %s, %s; of another: %s", a, b, salt("somebody"))
		}
		for _, name := range []string{"jansen", "nobody"} {
			for _, alias := range []string{name + "@provider.example", name + "@realm.example", `EXAMPLE\` + name} {
				if salt(alias) != salt(name) {
					t.Errorf("%s and %s get different salts", name, alias)
				}
			}
		}
	})
}

// Cyrus SASL refuses keys with more than 65,536 iterations, which earlier releases and imports have stored.
func TestExpensiveScramKeysAreReplacedAtLogin(t *testing.T) {
	tier.LongUnderRace(t)
	withFixture(t, func(f *fixture) {
		client, err := scram.SHA256.NewClient("jansen", "goed zo", "")
		if err != nil {
			t.Fatal(err)
		}
		keys, err := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: "salt", Iters: 65_537})
		if err != nil {
			t.Fatal(err)
		}
		b64 := base64.StdEncoding.EncodeToString
		f.putSecret("jansen", pwhash.Hash("SCRAM-SHA-256$65537:c2FsdA==$"+b64(keys.StoredKey)+":"+b64(keys.ServerKey)), "")
		challenge := func(wantSuffix string, wantExpensive bool) Exchange {
			t.Helper()
			x, _ := f.auth.Begin(f.t.Context(), "SCRAM-SHA-256", customerAddr)
			got, _, err := x.Next([]byte("n,,n=jansen,r=abc"))
			if err != nil || !strings.HasSuffix(string(got), wantSuffix) || x.TooExpensive() != wantExpensive {
				t.Fatalf("the challenge is %q (%v); too expensive: %t", got, err, x.TooExpensive())
			}
			return x
		}
		x := challenge(",i=65537", true)
		if x.Next([]byte("c=biws,r=abc,p=AAAA")); x.TooExpensive() {
			t.Error("a wrong proof counts as an abandoned exchange")
		}
		if got := f.runScram("jansen", "goed zo"); got != "signed in as jansen" {
			t.Errorf("with the old keys: %s", got)
		}
		f.wantLogin("jansen", "goed zo", customerAddr, "jansen")
		challenge(",i=65536", false)
		if got := f.runScram("jansen", "goed zo"); got != "signed in as jansen" {
			t.Errorf("with the new keys: %s", got)
		}
	})
}

func (f *fixture) runScram(name, password string) string {
	client, err := scram.SHA256.NewClient(name, password, "")
	if err != nil {
		f.t.Fatal(err)
	}
	x, err := f.auth.Begin(f.t.Context(), "SCRAM-SHA-256", customerAddr)
	if err != nil {
		f.t.Fatal(err)
	}
	msg, c := "", client.NewConversation()
	for {
		if !c.Done() {
			if msg, err = c.Step(msg); err != nil {
				f.t.Fatal(err)
			}
		}
		challenge, done, err := x.Next([]byte(msg))
		if err != nil {
			return mail.KindOf(err).String()
		}
		if done {
			if !c.Valid() {
				return "signed in, but the client does not trust the server"
			}
			return "signed in as " + x.Client().String()
		}
		msg = string(challenge)
	}
}

// The secret is from the example in RFC 2195.
func TestASecretForATRNOpensNothingElse(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.putSecret("jansen", "", "tanstaaftanstaaf")
		atrn := f.auth.ForATRN()
		cram := func(name, secret string) string {
			x, err := atrn.Begin(f.t.Context(), "CRAM-MD5", customerAddr)
			if err != nil {
				t.Fatal(err)
			}
			challenge, _, err := x.Next(nil)
			if err != nil || !strings.HasSuffix(string(challenge), "@mx.example>") {
				t.Fatalf("challenge %q, %v", challenge, err)
			}
			m := hmac.New(md5.New, []byte(secret))
			m.Write(challenge)
			_, done, err := x.Next(fmt.Appendf(nil, "%s %x", name, m.Sum(nil)))
			if err != nil || !done {
				return mail.KindOf(err).String()
			}
			return x.Client().String()
		}
		for _, c := range []struct{ name, secret, want string }{
			{"jansen", "tanstaaftanstaaf", "jansen"}, {"jansen", "fout", "denied"}, {"piet", "", "denied"}, {"jansen", "", "denied"},
		} {
			if got := cram(c.name, c.secret); got != c.want {
				t.Errorf("%s with %q: %s; want %s", c.name, c.secret, got, c.want)
			}
		}
		if got := f.runExchange(atrn, "PLAIN", "\x00jansen\x00tanstaaftanstaaf"); got != "signed in as jansen" {
			t.Errorf("by PLAIN for ATRN: %s", got)
		}
		if got := f.runExchange(f.auth, "PLAIN", "\x00jansen\x00tanstaaftanstaaf"); got != "denied" {
			t.Errorf("to send mail: %s", got)
		}
		if got := fmt.Sprint(atrn.Mechanisms(false), atrn.Mechanisms(true)); got != "[CRAM-MD5] [CRAM-MD5 PLAIN LOGIN]" {
			t.Errorf("offered: %s", got)
		}
	})
}

// For any client input, errors have a specific kind and only the correct password authenticates.
func FuzzExchange(f *testing.F) {
	fx := newFixture(f)
	fx.setPassword("jansen", "goed zo")
	fx.cfg.Scram, fx.cfg.Trusted = true, []string{"192.0.2.0/24"}
	fx.auth.SetConfig(fx.cfg)
	ctx, cancel := context.WithCancel(context.Background())
	cancel() // skip the failure delay
	f.Add(uint8(0), []byte("\x00jansen\x00goed zo"), []byte(""))
	f.Add(uint8(1), []byte("jansen"), []byte("goed zo"))
	f.Add(uint8(2), []byte("n,,n=jansen,r=fyko+d2lbbFgONRv9qkxdawL"), []byte("c=biws,r=x,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="))
	f.Add(uint8(3), []byte("jansen 00"), []byte("jansen b913a602c7eda7a495b4e6e7334d3890"))
	f.Fuzz(func(t *testing.T, which uint8, first, second []byte) {
		atrn := fx.auth.ForATRN()
		mechanism := []string{"PLAIN", "LOGIN", "SCRAM-SHA-256", "CRAM-MD5"}[which%4]
		x, err := atrn.Begin(ctx, mechanism, customerAddr)
		if err != nil {
			t.Fatal(err)
		}
		for _, input := range [][]byte{first, second, nil} {
			_, done, err := x.Next(input)
			if err != nil && mail.KindOf(err) == mail.Other {
				t.Fatalf("an error without a kind: %v", err)
			}
			if done && err == nil && !strings.Contains(string(first)+string(second), "goed zo") {
				t.Fatalf("%s %q %q signed in as %s", mechanism, first, second, x.Client())
			}
			if done || err != nil {
				break
			}
		}
	})
}
