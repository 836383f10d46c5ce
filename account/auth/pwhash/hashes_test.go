package pwhash

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/xdg-go/scram"
)

const longPassword = "geheim wachtwoord, langer dan vierenzestig letters, want dat telt bij sha-crypt mee, ja"

// Hashes produced by openssl passwd, crypt(3) and LDAP tools can be imported and verified.
func TestHashesOfOtherSystemsAreKnown(t *testing.T) {
	for _, c := range []struct{ scheme, text, password string }{
		{"md5-crypt", "$1$saltsalt$qjXMvbEw8oaL.CzflDtaK/", "password"},
		{"md5-crypt", "$1$saltsalt$Hm78HsBqobrczbT3OEZzQ1", "geheim wachtwoord, lang"},
		{"md5-crypt", "$1$ab$e2KlfqG5YBMTjSz7XF.Eu1", "x"},
		{"md5-crypt", "$apr1$saltsalt$KRE60bbymqZ3KiOQps6Rr.", "geheim wachtwoord, lang"},
		{"md5-crypt", "{MD5-CRYPT}$1$ab$e2KlfqG5YBMTjSz7XF.Eu1", "x"},
		{"sha256-crypt", "$5$saltsalt$xueeM1aiE64gpoERqopsuidlWgyKdhWcChnN3IzD3S8", "geheim wachtwoord, lang"},
		{"sha256-crypt", "$5$ab$5ydlOaPxAq0VpamGFK.BZgHF7HlR0erJsH.F7VB19f0", "x"},
		{"sha256-crypt", "$5$rounds=77777$short$OuznfmPWn7iNtKGT4xZD6Dmbo6L2EzHX62WOEDU1.wA", longPassword},
		{"sha512-crypt", "$6$ab$jnZj29NS/hK2GaouP6AGMIBwD6owZFRejcn9QRdlwSjZaVr.fR9dH2TXrKL/PaacUXwtGfI.4O9zxvy2k6fbE1", "x"},
		{"sha512-crypt", "$6$rounds=1400$anotherlongsalts$HdjXfD7fhOAdN4GgPQK6AtP.tpcKwVyQJxQNBMVJ2RceypyCN1j872BA4Lvrxj5hBcJWWPSKxyyCDDkxWu66x.", longPassword},
		{"sha512-crypt", "{CRYPT}$6$0123456789abcdef$WWFvNDpChlB6dF2NSpSNu2639Nk1y2J6bwAxuD6/hpHyRWp5hXs6J86qAPIqzrfmmlc7V3gNu.JS5d9zNKbUz0", longPassword},
		{"yescrypt", "$y$j9T$abcdefgh$79JhsKZwfY/UU2qrk3QcffpHl7EyEEJK0pA5pD1wu73", "password"},
		{"yescrypt", "{CRYPT}$y$j75$PKXc3hCOSyMqdaEQArI62/$kR.a8ddZiSAhnbFg./tQ3gn5koV9eFHXLpulFccBN48", strings.Repeat("x", 90)},
		{"yescrypt", "$y$jBT$abcdefgh$owg3zkgdbLX5fIsQN736X.EV2Z1po9hE6n2p0UCiMUB", "password"}, // at the memory limit
		{"bcrypt", "$2a$05$abcdefghijklmnopqrstuusmWpk6wlPESOoRp0t87YziOELhghc6y", longPassword},
		{"bcrypt", "$2b$05$abcdefghijklmnopqrstuusmWpk6wlPESOoRp0t87YziOELhghc6y", longPassword},
		{"bcrypt", "{BLF-CRYPT}$2y$05$abcdefghijklmnopqrstuusmWpk6wlPESOoRp0t87YziOELhghc6y", longPassword},
		{"digest", "{SSHA}yI6cZwQadOA1e+/f+T+H3eCQQhRzYWx0", "password"},
		{"digest", "{ssha256}eje4XIkY6sGakInA+loqtNzj+QUo3N7sEIsj3fNge5lzYWx0", "password"},
		{"digest", "{SMD5}swXK27O85U86pZxk/sAN6nNhbHQ=", "password"},
		{"digest", "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=", "password"},
		{"digest", "{LDAP-MD5}X03MO1qnZdYdgyfeuILPmQ==", "password"},
		{"digest", "{PLAIN-MD5}5f4dcc3b5aa765d61d8327deb882cf99", "password"},
		{"digest", "{SSHA512.HEX}fa6a2185b3e0a9a85ef41ffb67ef3c1fb6f74980f8ebf970e4e72e353ed9537d593083c201dfd6e43e1c8a7aac2bc8dbb119c7dfb7d4b8f131111395bd70e97f73616c74", "password"},
	} {
		h, cleartext, err := Import(c.text)
		if err != nil || cleartext != "" || h.Scheme() != c.scheme || h.IsCurrent() {
			t.Errorf("%s: form %s, clear %q, %v", c.text, h.Scheme(), cleartext, err)
			continue
		}
		for password, want := range map[string]bool{c.password: true, "x" + c.password: false, "": false} {
			if ok, err := h.Verify(password); ok != want || err != nil {
				t.Errorf("%s is %q: %v, %v; want %v", c.text, password, ok, err, want)
			}
		}
	}
}

func TestImportErrorsGiveReason(t *testing.T) {
	for text, reason := range map[string]string{
		"":                              "locked",
		"!":                             "locked",
		"*":                             "locked",
		"!$1$ab$e2KlfqG5YBMTjSz7XF.Eu1": "locked",
		"x":                             "locked",
		"{PLAIN}":                       "no password",
		"abdNZtQSMCluk":                 "DES",
		"geheim":                        "prefix a cleartext password with {PLAIN}",
		"$gy$j9T$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                  "gost-yescrypt",
		"$y$jCT$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                   "too much time or memory",
		"$y$jkAT$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                  "too much time or memory",
		"$y$j!T$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                   "unsupported parameters",
		"$y$j9T1$abcdefgh$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                  "unsupported parameters",
		"$y$j9T$a$Zm09WF7lysPUrqsE0Tey/tspS2d7s9yxquACDuXSlr2":                                                          "invalid salt",
		"{NTLM}0cb6948805f797bf2a82807973b89537":                                                                        "unsupported password scheme {NTLM}",
		"$6$ab$tooshort":                                                                                                "86 characters",
		"$6$rounds=999999999$ab$jnZj29NS/hK2GaouP6AGMIBwD6owZFRejcn9QRdlwSjZaVr.fR9dH2TXrKL/PaacUXwtGfI.4O9zxvy2k6fbE1": "too much time",
		"$2b$31$abcdefghijklmnopqrstuusmWpk6wlPESOoRp0t87YziOELhghc6y":                                                  "too much time",
		"$argon2id$v=19$m=4194304,t=3,p=1$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdA":                                           "too much time or memory",
	} {
		_, cleartext, err := Import(text)
		if err == nil || !strings.Contains(err.Error(), reason) || cleartext != "" {
			t.Errorf("%q: %v, want something with %q", text, err, reason)
		}
	}
	if _, cleartext, err := Import("{PLAIN}ge{he}im"); cleartext != "ge{he}im" || err != nil {
		t.Errorf("a password in clear came as %q, %v", cleartext, err)
	}
}

func TestNewHashIsCurrent(t *testing.T) {
	h := New("geheim", []byte("0123456789abcdef"))
	if yes, err := h.Verify("geheim"); !yes || err != nil || !h.IsCurrent() || h.Scheme() != "argon2id" {
		t.Errorf("%s: %v, %v, lasts %v", string(h), yes, err, h.IsCurrent())
	}
	if no, err := h.Verify("Geheim"); no || err != nil {
		t.Errorf("another password: %v, %v", no, err)
	}
	if shown := fmt.Sprintf("%v %+v %#v %s", h, struct{ H Hash }{h}, h, errors.New(h.String())); strings.Contains(shown, "$") {
		t.Errorf("a hash shows itself: %s", shown)
	}
}

// An iteration count that only real keys have would reveal that the name exists.
func TestFakeScramKeysUseEveryRealIterationCount(t *testing.T) {
	seen := map[int]bool{}
	for name := 'a'; name <= 'z'; name++ {
		seen[FakeScramKeys(string(name), []byte("secret")).Iters] = true
	}
	if len(seen) != 3 || !seen[4096] || !seen[65_536] || !seen[600_000] {
		t.Errorf("the iteration counts are %v", seen)
	}
}

// A SCRAM hash works both with the library's RFC 5802 client and with PLAIN.
func TestScramKeysServeBothWays(t *testing.T) {
	h, err := NewScram("pâsswörd", []byte("0123456789abcdef"), true)
	if err != nil {
		t.Fatal(err)
	}
	keys, ok := h.ScramKeys()
	if matches, err := h.Verify("pâsswörd"); !matches || err != nil || !ok || !h.IsCurrent() {
		t.Fatalf("PLAIN: %v, %v; keys %v", matches, err, ok)
	}
	if matches, _ := h.Verify("passwörd"); matches {
		t.Error("another password is right")
	}
	server, _ := scram.SHA256.NewServer(func(string) (scram.StoredCredentials, error) { return keys, nil })
	client, err := scram.SHA256.NewClient("jansen", "pâsswörd", "")
	if err != nil {
		t.Fatal(err)
	}
	c, s, msg := client.NewConversation(), server.NewConversation(), ""
	for !c.Done() {
		if msg, err = c.Step(msg); err != nil {
			t.Fatal(err)
		}
		if !c.Done() {
			if msg, err = s.Step(msg); err != nil {
				t.Fatal(err)
			}
		}
	}
	if !c.Valid() || !s.Valid() {
		t.Error("client and server do not agree")
	}
	if imported, _, err := Import(string(h)); imported != h || err != nil {
		t.Errorf("the form does not come back: %v", err)
	}
}

func FuzzImport(f *testing.F) {
	for _, s := range []string{"$1$ab$e2KlfqG5YBMTjSz7XF.Eu1", "{SSHA}yI6cZwQadOA1e+/f+T+H3eCQQhRzYWx0", "{PLAIN}x", "!", "{", "}", "{}", "$5$rounds=1000$$",
		"SCRAM-SHA-256$4096:YQ==$YQ==:YQ==", "{SCRAM-SHA-256}4096,YQ==,YQ==,YQ==", "$2b$05$abcdefghijklmnopqrstuusmWpk6wlPESOoRp0t87YziOELhghc6y",
		"$argon2id$v=19$m=64,t=1,p=1$c2FsdHNhbHQ$c2FsdHNhbHRzYWx0c2FsdA", "{MD5}$1$ab$e2KlfqG5YBMTjSz7XF.Eu1",
		"$y$j75$abcdefgh$79JhsKZwfY/UU2qrk3QcffpHl7EyEEJK0pA5pD1wu73"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, text string) {
		h, cleartext, err := Import(text)
		if err != nil {
			if h.Scheme() != "unknown" && cleartext != "" {
				t.Errorf("%q: an error, and a password", text)
			}
			return
		}
		if (h == "") == (cleartext == "") {
			t.Fatalf("%q is both a hash and a password, or neither", text)
		}
		if _, _, err := parse(h); h != "" && err != nil {
			t.Errorf("%q was taken and cannot be read: %v", text, err)
		}
	})
}
