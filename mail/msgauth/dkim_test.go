package msgauth

import (
	"bytes"
	"crypto"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"fmt"
	"io"
	"math/big"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/iotest"

	"bsmtpd/test/external"

	"github.com/emersion/go-msgauth/dkim"
)

// Keys are made once for all tests.
var (
	rsaKey = sync.OnceValue(func() *rsa.PrivateKey {
		k, err := rsa.GenerateKey(rand.Reader, 2048)
		if err != nil {
			panic(err)
		}
		return k
	})
	edKey = sync.OnceValue(func() ed25519.PrivateKey {
		_, k, err := ed25519.GenerateKey(rand.Reader)
		if err != nil {
			panic(err)
		}
		return k
	})
)

func rsaRecord(k *rsa.PublicKey) string {
	b, err := x509.MarshalPKIXPublicKey(k)
	if err != nil {
		panic(err)
	}
	return "v=DKIM1; k=rsa; p=" + base64.StdEncoding.EncodeToString(b)
}

func edRecord(k ed25519.PublicKey) string {
	return "v=DKIM1; k=ed25519; p=" + base64.StdEncoding.EncodeToString(k)
}

// sampleMessage contains the edge cases of canonicalization.
const sampleMessage = "From: Anna <anna@shop.example>\r\nTo: info@jansen.example\r\nReceived: from a\r\n  by  b\r\n" +
	"Subject:  A  long\r\n\tsubject \r\nX-Empty:\r\n\r\nDear  Mr Jansen, \r\n\r\n two\ttabs\t\r\n \r\n\r\n\r\n"

func signWith(t testing.TB, message string, o dkim.SignOptions) string {
	t.Helper()
	if o.Domain == "" {
		o.Domain = "shop.example"
	}
	if o.Selector == "" {
		o.Selector = "s1"
	}
	if o.Signer == nil {
		o.Signer = rsaKey()
	}
	if o.HeaderKeys == nil {
		o.HeaderKeys = []string{"From", "To", "Subject", "X-Empty", "Received", "Cc"}
	}
	o.Hash = crypto.SHA256
	var out bytes.Buffer
	if err := dkim.Sign(&out, strings.NewReader(message), &o); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// shopZone returns a zone with shop.example's SPF and DMARC records and its keys s1 (RSA) and s2 (Ed25519).
func shopZone() *zone {
	return newZone(
		"s1._domainkey.shop.example "+rsaRecord(&rsaKey().PublicKey),
		"s2._domainkey.shop.example "+edRecord(edKey().Public().(ed25519.PublicKey)),
		"_dmarc.shop.example v=DMARC1; p=reject",
		"shop.example v=spf1 ip4:192.0.2.1 -all",
	)
}

func message(s string) Message {
	return Message{Open: func() io.Reader { return strings.NewReader(s) }}
}

func TestASignatureHoldsForWhatWasSignedAndNothingElse(t *testing.T) {
	v := New(shopZone(), Settings{AuthservID: "mx.example.net"})
	for _, signer := range []struct {
		selector string
		key      crypto.Signer
	}{{"s1", rsaKey()}, {"s2", edKey()}} {
		for _, c := range []string{"simple/simple", "simple/relaxed", "relaxed/simple", "relaxed/relaxed"} {
			head, body, _ := strings.Cut(c, "/")
			signed := signWith(t, sampleMessage, dkim.SignOptions{Selector: signer.selector, Signer: signer.key,
				HeaderCanonicalization: dkim.Canonicalization(head), BodyCanonicalization: dkim.Canonicalization(body)})
			for _, change := range []struct {
				from, to string
				simple   Result // expected if the changed part uses simple canonicalization
				relaxed  Result
				part     int
			}{
				{"", "", Pass, Pass, 0},
				{"\r\n", "\n", Pass, Pass, 0}, // a file with converted line endings
				{"Anna", "Anne", Fail, Fail, 0},
				{"To: info", "To:  info", Fail, Pass, 0},
				{"\r\n\tsubject", " subject", Fail, Pass, 0},
				{"Subject: ", "SUBJECT : ", Fail, Pass, 0},
				{"To: ", "Cc: x@y.example\r\nTo: ", Fail, Fail, 0}, // Cc was signed as absent
				{"To: ", "Received: later\r\nTo: ", Pass, Pass, 0}, // only the bottommost Received was signed
				{"Dear  Mr", "Dear Mr", Fail, Pass, 1},
				{"\r\n \r\n", "\r\n\r\n", Fail, Pass, 1},
				{"tabs\t\r\n", "tabs\r\n", Fail, Pass, 1},
				{"\r\n\r\n\r\n", "\r\n", Pass, Pass, 1},
				{"\r\n\r\n\r\n", "\r\n\r\n.", Fail, Fail, 1},
				{"Dear", "dear", Fail, Fail, 1},
			} {
				at := strings.Index(signed, "\r\n\r\n") + 2
				parts := []string{signed[:at], signed[at:]}
				want := change.relaxed
				if []string{head, body}[change.part] == "simple" {
					want = change.simple
				}
				if change.from == "\r\n" {
					parts[1] = strings.ReplaceAll(parts[1], "\r\n", "\n")
				}
				if change.part == 1 && strings.HasPrefix(change.from, "\r\n\r\n\r\n") {
					parts[1] = strings.TrimSuffix(parts[1], change.from) + change.to
				} else {
					parts[change.part] = strings.ReplaceAll(parts[change.part], change.from, change.to)
				}
				if change.from == "" {
					parts = []string{signed}
				}
				p := v.Verify(t.Context(), message(strings.Join(parts, "")))
				if len(p.DKIM) != 1 || p.DKIM[0].Result != want {
					t.Errorf("%s %s with %q for %q: %+v, want %s", signer.selector, c, change.to, change.from, p.DKIM, want)
				}
			}
		}
	}
}

// This server's Received header is added after all signatures, and must not break a signature that oversigns
// Received.
func TestOurOwnFieldsBreakNoSignature(t *testing.T) {
	v := New(shopZone(), Settings{})
	m := "Received: from client.example\r\n by mx.example.net\r\n" +
		signWith(t, sampleMessage, dkim.SignOptions{HeaderKeys: []string{"From", "Received", "Received"}})
	for prepended, want := range []Result{Fail, Pass} {
		p := v.Verify(t.Context(), Message{Open: message(m).Open, PrependedHeaders: prepended})
		if p.DKIM[0].Result != want {
			t.Errorf("with %d fields of ours: %+v, want %s", prepended, p.DKIM, want)
		}
	}
	h := ReadHeader(strings.NewReader(m), 1)
	if p := v.Verify(t.Context(), Message{Open: message(m).Open, Header: h}); p.DKIM[0].Result != Pass {
		t.Errorf("with a header that was read before: %+v", p.DKIM)
	}
}

func TestBodyLengthMustCoverTheWholeBody(t *testing.T) {
	const from, body = "From: anna@shop.example\r\n", "See  you \r\n\r\n"
	v := New(shopZone(), Settings{})
	for canon, canonical := range map[string]string{"simple": "See  you \r\n", "relaxed": "See you\r\n"} {
		exact := strconv.Itoa(len(canonical))
		for _, c := range []struct {
			name, length, body string
			want               Result
		}{
			{"whole body", exact, body, Pass},
			{"appended empty lines", exact, body + "\r\n\r\n", Pass},
			{"appended text", exact, body + "Pay here\r\n", Policy},
			{"changed text", exact, strings.Replace(body, "you", "him", 1), Fail},
			{"length beyond the body", "100", body, Fail},
			{"zero length", "0", body, Policy},
			{"negative length", "-1", body, PermError},
			{"length out of range", strings.Repeat("9", 76), body, PermError},
		} {
			bodySum := sha256.Sum256([]byte(canonical))
			field := fmt.Sprintf("DKIM-Signature: v=1; a=ed25519-sha256; c=simple/%s; d=shop.example; s=s2; h=from; l=%s; bh=%s; b=",
				canon, c.length, base64.StdEncoding.EncodeToString(bodySum[:]))
			sum := sha256.Sum256([]byte(from + field))
			field += base64.StdEncoding.EncodeToString(ed25519.Sign(edKey(), sum[:]))
			if got := v.Verify(t.Context(), message(field+"\r\n"+from+"\r\n"+c.body)).DKIM[0]; got.Result != c.want {
				t.Errorf("%s, %s: %+v, want %s", canon, c.name, got, c.want)
			}
		}
	}
}

func TestWeakSignaturesAreAMatterOfPolicy(t *testing.T) {
	t.Setenv("GODEBUG", "rsa1024min=0")
	short, err := rsa.GenerateKey(rand.Reader, 512)
	if err != nil {
		t.Fatal(err)
	}
	z := shopZone()
	z.txt["giant._domainkey.shop.example"] = []string{rsaRecord(&rsa.PublicKey{N: new(big.Int).SetBit(big.NewInt(1), maxRSABits, 1), E: 65537})}
	z.txt["loose._domainkey.shop.example"] = []string{"v=DKIM1;; " + rsaRecord(&rsaKey().PublicKey)[len("v=DKIM1; "):] + ";;"}
	z.txt["short._domainkey.shop.example"] = []string{rsaRecord(&short.PublicKey)}
	z.txt["gone._domainkey.shop.example"] = []string{"v=DKIM1; p="}
	z.txt["barf._domainkey.shop.example"] = []string{"v=DKIM1; k=rsa; p=BARF"}
	z.txt["web._domainkey.shop.example"] = []string{rsaRecord(&rsaKey().PublicKey) + "; s=web"}
	z.txt["sha1._domainkey.shop.example"] = []string{rsaRecord(&rsaKey().PublicKey) + "; h=sha1"}
	z.txt["exact._domainkey.shop.example"] = []string{rsaRecord(&rsaKey().PublicKey) + "; t=y:s"}
	z.txt["wild._domainkey.shop.example"] = []string{"v=spf1 -all", rsaRecord(&rsaKey().PublicKey)}
	z.txt["down._domainkey.shop.example"] = []string{"!"}
	v := New(z, Settings{})
	good := signWith(t, sampleMessage, dkim.SignOptions{})
	for _, c := range []struct {
		name, from, to string
		want           Result
	}{
		{"as it is", "", "", Pass},
		{"a part of the text", "v=1;", "v=1; l=10;", Policy},
		{"sha1", "a=rsa-sha256", "a=rsa-sha1", Policy},
		{"a short key", "s=s1", "s=short", Policy},
		{"a giant key", "s=s1", "s=giant", Policy},
		{"a key with an empty part", "s=s1", "s=loose", Fail}, // the key parses, but changing s= breaks the signature
		{"no key", "s=s1", "s=none", PermError},
		{"a key that was withdrawn", "s=s1", "s=gone", PermError},
		{"a key that cannot be read", "s=s1", "s=barf", PermError},
		{"a key for something else", "s=s1", "s=web", PermError},
		{"a key for other sums", "s=s1", "s=sha1", PermError},
		{"DNS that fails", "s=s1", "s=down", TempError},
		{"a key of another kind", "s=s1", "s=s2", PermError},
		{"a key among other records", "s=s1", "s=wild", Fail}, // the key is found, but changing s= breaks the signature
		{"an identity below a domain with an exact key", "s=s1", "s=exact; i=a@x.shop.example", PermError},
		{"an identity elsewhere", "v=1;", "v=1; i=a@bank.example;", PermError},
		{"another version", "v=1;", "v=2;", PermError},
		{"no version", "v=1;", "", PermError},
		{"a tag twice", "v=1;", "v=1; v=1;", PermError},
		{"too old", "v=1;", "v=1; x=1000;", Fail},
		{"a time that is none", "v=1;", "v=1; x=-1;", PermError},
		{"an unknown form", "c=simple", "c=nowsp", PermError},
		{"another way to the key", "v=1;", "v=1; q=http;", PermError},
		{"no From", "h=From", "h=Frog", PermError},
		{"a domain that is none", "d=shop.example", "d=..", PermError},
		{"an endless list", "h=From", "h=From" + strings.Repeat(":a", maxSignedHeaders), Policy},
	} {
		if c.from != "" && !strings.Contains(good, c.from) {
			t.Fatalf("%s: %q is not in %s", c.name, c.from, good)
		}
		p := v.Verify(t.Context(), message(strings.Replace(good, c.from, c.to, 1)))
		if len(p.DKIM) != 1 || p.DKIM[0].Result != c.want || (c.want == Pass) != (p.DKIM[0].Reason == "") {
			t.Errorf("%s: %+v, want %s", c.name, p.DKIM, c.want)
		}
	}
}

// corpusKeys are the keys that were in DNS when the corpus messages were signed, taken from the test suites that
// supplied the messages.
var corpusKeys = []string{
	"dkim._domainkey.highsecure.ru p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDK4ZQYky30GH0Ak9OQ1fv3IdFNbpOtpa4S/PR20ZLgPXfd/FCA//ztUmu7kHlELI+/+4f8W+xX0oZlOc/cFxhopRjXZMlSsQqmWOZ40/GxWFBtcqafKu78FCqO7URqZUmMCM5Jlp4zt/yzH3dbYNG3i5PVlB5QtQnZvY+dvBL3dwIDAQAB",
	"dkim._domainkey.cacophony.za.org v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDXtxBE5IiNRMcq2/lc2zErfdCvDFyQNBnMjbOjBQrPST2k4fdGbtpe5Iu5uS01Met+dAEf94XL8I0hwmYw+n70PP834zfJGi2egwGqrakpaWsCDPvIJZLkxJCJKQRA/zrQ622uEXdvYixVbsEGVw7U4wAGSmT5rU2eU1y63AlOlQIDAQAB",
	"dkim._domainkey.rspamd.com v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQCd/XhZBEGGAss48lEuMmwZv9lOFf6FTllBiQ3sPhdTpDdIPaW9TInW7iYnYD/bXHeVxYAyD/sKhYk6+qGBRu10rEi+iyPvLCIED+Boq0tEQosuKuV6Fjoomb+QhZY9KdjyZTjsrFPZ+wCkUY/30uTmpX2SwSqyxxlK0pUIsRgMAQIDAQAB",
	"testdkim._domainkey.mom.za.org v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQC3v4VPE1QMHUzsMRbC8VzXNq82mDjiv9Gi1NB/YYC+vIYZT+sE/Uxnr0Clk8C2jgzEr3jcxgQEWZfMtEEg/EfEJvh4SrXWv9c0gw1EEfxKxX9i+r8yBQtc/EWospWVDkhF2lAvQAK1lV1ZiU7psJ6fh1CI39uZyWdAktZzWLf0zQIDAQAB",
	"testdkim1._domainkey.yoni.za.org v=DKIM1; k=rsa; p=BARF",
	"brisbane._domainkey.football.example.com v=DKIM1; k=ed25519; p=11qYAYKxCrfVS/7TyWQHOg7hcvPapiMlrwIaaPcHURo=",
	"test._domainkey.football.example.com v=DKIM1; k=rsa; p=MIGfMA0GCSqGSIb3DQEBAQUAA4GNADCBiQKBgQDkHlOQoBTzWRiGs5V6NpP3idY6Wk08a5qhdR6wy5bdOKb2jLQiY/J16JYi0Qvx/byYzCNb3W91y3FutACDfzwQ/BC/e/8uBsCR+yz1Lxj+PL6lHvqMKrM3rG4hstT5QjvHO9PzoxZyVYLzBfO2EeC3Ip3G+2kryOTIKT+l/K4w3QIDAQAB",
}

func TestRealMailIsJudgedAsByOthers(t *testing.T) {
	corpus := external.Path(t, "corpus")
	z := newZone(corpusKeys...)
	v := New(z, Settings{AuthservID: "mx.example.net"})
	results := map[string]string{}
	for _, dir := range []string{"ham", "spam", "mime-rspamd", "mime-enmime"} {
		err := filepath.WalkDir(filepath.Join(corpus, dir), func(path string, e os.DirEntry, err error) error {
			if err != nil || e.IsDir() {
				return err
			}
			b, err := os.ReadFile(path)
			if err != nil {
				return err
			}
			p := v.Verify(t.Context(), Message{Open: func() io.Reader { return iotest.HalfReader(bytes.NewReader(b)) }})
			if !strings.HasPrefix(p.Header, "Authentication-Results: mx.example.net;") {
				t.Errorf("%s: %s", path, p.Header)
			}
			all := ""
			for _, s := range p.DKIM {
				all += " " + string(s.Result)
			}
			if all != "" {
				results[filepath.Base(path)] = all[1:]
			}
			compareWithGoMsgauth(t, path, b, z, p)
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for name, want := range map[string]string{
		"good_dkim_highsecure.eml": "pass",
		"invalid_mid_allowed.eml":  "pass",
		"ed25519-broken.eml":       "fail fail",
		"bad_dkim1.eml":            "permerror",
	} {
		if results[name] != want {
			t.Errorf("%s: %q, want %q", name, results[name], want)
		}
	}
	t.Log(results)
}

// compareWithGoMsgauth cross-checks the DKIM results against go-msgauth, skipping messages that it rejects
// entirely.
func compareWithGoMsgauth(t *testing.T, path string, b []byte, z *zone, p Report) {
	list, err := dkim.VerifyWithOptions(bytes.NewReader(b), &dkim.VerifyOptions{MaxVerifications: maxSignatures,
		LookupTXT: func(name string) ([]string, error) { return z.TXT(t.Context(), name) }})
	if err != nil && len(list) == 0 {
		return
	}
	if len(list) != len(p.DKIM) {
		t.Errorf("%s: %d signatures, the other sees %d", path, len(p.DKIM), len(list))
		return
	}
	for i, v := range list {
		if (v.Err == nil) != (p.DKIM[i].Result == Pass) {
			t.Errorf("%s: %+v, the other says %v", path, p.DKIM[i], fmt.Sprint(v.Err))
		}
	}
}
