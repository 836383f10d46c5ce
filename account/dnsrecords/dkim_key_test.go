package dnsrecords_test

import (
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"testing"
	"testing/cryptotest"

	"bsmtpd/account/dnsrecords"
)

func TestNewKeyIsUniqueAndSigns(t *testing.T) {
	cryptotest.SetGlobalRandom(t, 1)
	first, err := dnsrecords.NewRSA()
	if err != nil {
		t.Fatal(err)
	}
	if other, _ := dnsrecords.NewRSA(); string(first) == string(other) {
		t.Error("two keys are the same")
	}
	cryptotest.SetGlobalRandom(t, 1)
	if again, _ := dnsrecords.NewRSA(); string(first) != string(again) {
		t.Error("a key is not drawn by package rsa alone")
	}
	s, err := dnsrecords.NewSigner(first)
	if err != nil {
		t.Fatal(err)
	}
	public := s.Public().(*rsa.PublicKey)
	if public.N.BitLen() != 2048 {
		t.Errorf("the key has %d bits", public.N.BitLen())
	}
	sum := sha256.Sum256([]byte("text"))
	sig, err := s.Sign(nil, sum[:], crypto.SHA256)
	if err != nil {
		t.Fatal(err)
	}
	if err := rsa.VerifyPKCS1v15(public, crypto.SHA256, sum[:], sig); err != nil {
		t.Error(err)
	}
}

func BenchmarkNewKey(b *testing.B) {
	for b.Loop() {
		if _, err := dnsrecords.NewRSA(); err != nil {
			b.Fatal(err)
		}
	}
}
