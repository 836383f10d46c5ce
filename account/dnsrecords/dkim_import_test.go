package dnsrecords

import (
	"bytes"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"strings"
	"testing"
)

func encodePEM(kind string, der []byte) string {
	return string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

func TestImportRSA(t *testing.T) {
	want, err := NewRSA()
	if err != nil {
		t.Fatal(err)
	}
	key, _ := x509.ParsePKCS1PrivateKey(want)
	pkcs8, _ := x509.MarshalPKCS8PrivateKey(key)
	file := encodePEM("PRIVATE KEY", pkcs8)
	for name, text := range map[string]string{
		"PKCS #1":          encodePEM("RSA PRIVATE KEY", want),
		"PKCS #8":          file,
		"CRLF and indents": strings.ReplaceAll(file, "\n", "\r\n  "),
		"one line":         strings.ReplaceAll(file, "\n", ""),
		"other blocks":     encodePEM("PUBLIC KEY", []byte("x")) + file,
		"base64 DER":       base64.StdEncoding.EncodeToString(want) + "\n",
	} {
		if got, err := ImportRSA(text); err != nil || !bytes.Equal(got, want) {
			t.Errorf("%s: got a different key or error %v", name, err)
		}
	}
	edKey := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	edDER, _ := x509.MarshalPKCS8PrivateKey(edKey)
	record, _ := DKIMRecordText(want)
	for text, reason := range map[string]string{
		"":                                       "not a private key",
		record:                                   "not the DNS record",
		file[:500]:                               "not a private key",
		file + file:                              "several",
		strings.Repeat("A", maxKeyText+1):        "larger than",
		encodePEM("ENCRYPTED PRIVATE KEY", want): "encrypted",
		encodePEM("PRIVATE KEY", edDER):          "only RSA",
		base64.StdEncoding.EncodeToString(edKey): "only RSA",
	} {
		if _, err := ImportRSA(text); err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%.40q: got %v, want %q", text, err, reason)
		}
	}
}

func TestParseSelector(t *testing.T) {
	for text, want := range map[string]string{"Mail": "mail", "2024.k_1": "2024.k_1", "": "", "a b": "", "a;b": "", "a.": "",
		"mail._domainkey": "", "a\n": "", strings.Repeat("a", 64): "", strings.Repeat("abc.", 60) + "a": ""} {
		if got, err := ParseSelector(text, "a.example"); got != want || (err != nil) != (want == "") {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
}

func FuzzImportRSA(f *testing.F) {
	f.Add(encodePEM("RSA PRIVATE KEY", []byte{0x30, 0}))
	f.Add(base64.StdEncoding.EncodeToString(make([]byte, ed25519.SeedSize)))
	f.Fuzz(func(t *testing.T, text string) {
		if der, err := ImportRSA(text); err == nil {
			if _, err := DKIMRecordText(der); err != nil {
				t.Errorf("the imported key is unusable: %v", err)
			}
		}
	})
}
