package pwhash

import (
	"strings"
	"testing"
)

func TestEncodingSuffixesAreDecoded(t *testing.T) {
	for _, text := range []string{"{PLAIN.HEX}70617373776f7264", "{plain.b64}cGFzc3dvcmQ=", "{SHA.BASE64}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
		"{CRYPT.B64}JDEkc2FsdHNhbHQkcWpYTXZiRXc4b2FMLkN6ZmxEdGFLLw=="} {
		h, cleartext, err := Import(text)
		if matches, _ := h.Verify("password"); err != nil || cleartext != "password" && !matches {
			t.Errorf("%s: cleartext %q, %v", text, cleartext, err)
		}
	}
	for _, text := range []string{"{PLAIN.HEX}secret", "{PLAIN.B64}c2VjcmV0Cg==", "{secret", "{secret}1", "{PLAIN}" + strings.Repeat("secret", 50)} {
		if _, _, err := Import(text); err == nil || strings.Contains(strings.ToLower(err.Error()), "secret") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestPasswordLinesAreReadOrRefused(t *testing.T) {
	for file, want := range map[string]string{
		"anna:{PLAIN}secret:1:1::/home/anna::userdb_mail=maildir:~/mail": "anna {PLAIN}secret 0001",
		"anna:{PLAIN}secret:19000:0:99999:7::19500:":                     "anna {PLAIN}secret 2023",
		"anna:{PLAIN}secret:1:1::/home/anna::nologin=y":                  "line 1: extra fields",
		"anna:{PLAIN}secret:19000:0:30:7:5:19500:":                       "anna {PLAIN}secret 2022",
		"anna:{PLAIN}secret:19000:0:30:7:::":                             "anna {PLAIN}secret 0001",
		"user,password,Status\nanna,{PLAIN}secret,disabled":              `line 1: column "status" may disable`,
		"user,password,valid_until\nanna,{PLAIN}secret,2020-01-01":       `line 1: column "valid_until" may disable`,
		"user,password,#expires\nanna,{PLAIN}secret,2020-01-01":          "anna {PLAIN}secret",
		"anna:{PLAIN}secret:more":                                        "line 1: the password may contain a colon",
		"anna:{PLAIN}secret ":                                            "line 1: the line ends in white space",
		"dn: uid=anna\nuserPassword:: secret":                            "line 1: LDIF and FreeRADIUS",
		"anna Cleartext-Password := \"secret\"":                          "line 1: LDIF and FreeRADIUS",
		"name,email,password\nJansen,anna@b.example,{PLAIN}secret":       "anna@b.example {PLAIN}secret",
		"user,domain,password,active\nanna,b.example,{PLAIN}secret,1":    "anna@b.example {PLAIN}secret",
		"user,password,active\nanna,{PLAIN}secret,0":                     "line 2: column active marks the login as disabled",
		"user,password\nanna,{PLAIN}secret\xf6":                          "line 2: column password: a value is not UTF-8",
		"user,password\nanna,#VALUE!":                                    "line 2: column 2: a spreadsheet has damaged",
	} {
		got := ""
		for line, err := range ReadFile(strings.NewReader(file), nil) {
			if got = line.Name + " " + line.Hash + " " + line.Expires.Format("2006"); err != nil {
				got = err.Error()
			}
			if err != nil && strings.Contains(got, "secret") {
				t.Errorf("the error shows the password: %s", got)
			}
		}
		if !strings.HasPrefix(got, want) {
			t.Errorf("%q: %s; want %s", file, got, want)
		}
	}
}

func FuzzReadFile(f *testing.F) {
	f.Add("anna:{PLAIN}x:1:1::/home/anna::nologin\nbob:!:1:0:9:7::1:\n")
	f.Add("user;domain;hash;active\nanna;b.example;{SHA.HEX}00;1\n")
	f.Fuzz(func(t *testing.T, file string) {
		last := 0
		for line, err := range ReadFile(strings.NewReader(file), nil) {
			if err != nil {
				continue
			}
			if line.Number <= last {
				t.Fatalf("line %d after line %d", line.Number, last)
			}
			last = line.Number
		}
	})
}
