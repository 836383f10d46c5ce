package pki

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
)

func newTestToken(t testing.TB, a *Authority, uses int, lifetime time.Duration) (Token, TokenRecord) {
	t.Helper()
	tok, rec, err := NewToken(seededRand(5), a.Cluster, FingerprintOf(a.Cert), uses, day0.Add(lifetime))
	if err != nil {
		t.Fatal(err)
	}
	return tok, rec
}

func TestATokenIsReadAsItWasPrinted(t *testing.T) {
	tok, _ := newTestToken(t, newTestCA(t, 1), 1, time.Hour)
	got, err := ParseToken("  " + tok.Text() + "\n")
	if err != nil || got != tok {
		t.Errorf("%+v, %v; want %+v", got, err, tok)
	}
	for _, printed := range []string{fmt.Sprint(tok), fmt.Sprintf("%+v", tok), fmt.Sprintf("%#v", tok)} {
		if printed != "token "+tok.ID+" of cluster "+cluster {
			t.Errorf("printed as %s", printed)
		}
	}
	if n := len(tok.Text()); n > maxTokenLen {
		t.Errorf("%d characters, limit %d", n, maxTokenLen)
	}
	long := tok
	long.Cluster = strings.Repeat("c", maxName)
	if got, err := ParseToken(long.Text()); err != nil || got != long {
		t.Errorf("of the longest cluster name: %v", err)
	}
}

func TestGarbageIsNoToken(t *testing.T) {
	tok, _ := newTestToken(t, newTestCA(t, 1), 1, time.Hour)
	text := tok.Text()
	for name, test := range map[string]struct{ text, wantText string }{
		"empty":                 {" ", "is empty"},
		"a word":                {"secret", "does not begin with"},
		"the next form":         {"bsmtpd2_AAAA", "has an unsupported format"},
		"cut off":               {text[:len(text)-4], "truncated"},
		"one character changed": {text[:20] + flip(text[20]) + text[21:], "checksum"},
		"spaces inside":         {text[:30] + " " + text[30:], "is mistyped"},
		"a broken line":         {text[:30] + "\n" + text[30:], "is mistyped"},
		"too long":              {text + strings.Repeat("A", 400), "is too long"},
		"a bad cluster":         {Token{Cluster: "a/b", ID: tok.ID, Expires: tok.Expires}.Text(), "has invalid contents"},
		"for ever":              {Token{Cluster: "ab", ID: tok.ID, Expires: mail.At(time.Unix(maxUnixSeconds+1, 0))}.Text(), "has invalid contents"},
	} {
		_, err := ParseToken(test.text)
		wantReason(t, err, BadToken, test.wantText)
		if err != nil && strings.Contains(err.Error(), text[40:]) {
			t.Errorf("%s: the message gives the token away: %v", name, err)
		}
	}
}

func flip(c byte) string {
	if c == 'A' {
		return "B"
	}
	return "A"
}

func TestATokenIsUsedOnce(t *testing.T) {
	tok, rec := newTestToken(t, newTestCA(t, 1), 1, time.Hour)
	key := Fingerprint{1}
	now := mail.At(day0)
	used, err := rec.Redeem(tok, true, cluster, "b", key, now)
	if err != nil || !used.UsedBy("b") || used.UsedBy("c") || rec.UsedBy("b") {
		t.Fatalf("%+v, %v", used, err)
	}
	again, err := used.Redeem(tok, true, cluster, "b", key, now.Add(time.Minute))
	if err != nil || len(again.Used) != 1 {
		t.Errorf("the same node, whose answer was lost: %+v, %v", again, err)
	}
	_, err = used.Redeem(tok, true, cluster, "b", Fingerprint{2}, now)
	wantReason(t, err, TokenExhausted, "already used by node b at 2026-11-29T12:00:00Z")
	_, err = used.Redeem(tok, true, cluster, "c", key, now)
	wantReason(t, err, TokenExhausted, "already used")
	_, err = used.Redeem(tok, true, cluster, "b", key, now.Add(time.Hour))
	wantReason(t, err, TokenExpired, "expired at 2026-11-29T13:00:00Z")
}

func TestATokenForThree(t *testing.T) {
	tok, rec := newTestToken(t, newTestCA(t, 1), 3, time.Hour)
	var err error
	for i, name := range []string{"b", "c", "d", "e"} {
		rec, err = rec.Redeem(tok, true, cluster, name, Fingerprint{byte(i)}, mail.At(day0))
		if (err == nil) != (i < 3) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if len(rec.Used) != 3 {
		t.Errorf("%d uses", len(rec.Used))
	}
	for _, n := range []int{0, -1, MaxUses + 1} {
		if _, _, err := NewToken(seededRand(5), cluster, Fingerprint{}, n, day0); mail.KindOf(err) != mail.Invalid {
			t.Errorf("a token for %d: %v", n, err)
		}
	}
}

// For an altered or forged token, the error reveals only that the token is unknown.
func TestOnlyTheGenuineTokenIsKnown(t *testing.T) {
	tok, rec := newTestToken(t, newTestCA(t, 1), 1, time.Hour)
	now := mail.At(day0)
	for name, change := range map[string]func(*Token){
		"secret":  func(t *Token) { t.Secret[31] ^= 1 },
		"expiry":  func(t *Token) { t.Expires = t.Expires.Add(time.Hour) },
		"CA":      func(t *Token) { t.CA[0] ^= 1 },
		"nothing": func(*Token) {},
	} {
		forged := tok
		change(&forged)
		parsed, err := ParseToken(forged.Text())
		if err != nil {
			t.Fatal(err)
		}
		for _, at := range []mail.Time{now, now.Add(48 * time.Hour)} {
			_, err = rec.Redeem(parsed, name != "nothing", cluster, "b", Fingerprint{1}, at)
			wantReason(t, err, BadToken, "does not recognize token")
		}
	}
	// A token without a record is always rejected.
	_, err := TokenRecord{}.Redeem(tok, false, cluster, "b", Fingerprint{1}, now)
	wantReason(t, err, BadToken, "does not recognize token")
	_, err = rec.Redeem(tok, true, "beef", "b", Fingerprint{1}, now)
	wantReason(t, err, BadToken, "for cluster "+cluster+", but this is cluster beef")
	if err := tok.Check(day0.Add(2 * time.Hour)); err == nil {
		t.Error("an expired token passes Check")
	}
}

func FuzzToken(f *testing.F) {
	tok, _ := newTestToken(f, newTestCA(f, 1), 1, time.Hour)
	for _, s := range []string{tok.Text(), "", tokenPrefix, tokenPrefix + "AAAA", "bsmtpd2_"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		tok, err := ParseToken(text)
		if err != nil {
			if tok != (Token{}) {
				t.Errorf("an error and a token")
			}
			return
		}
		if again, err := ParseToken(tok.Text()); err != nil || again != tok {
			t.Errorf("%q became %v, %v", text, again, err)
		}
		if tok.Text() != strings.TrimSpace(text) {
			t.Errorf("one token has two forms: %q and %q", text, tok.Text())
		}
	})
}
