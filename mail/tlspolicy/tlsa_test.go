package tlspolicy

import (
	"crypto/x509"
	"testing"
	"time"

	"bsmtpd/host"
)

func TestWhatTLSARecordsAllow(t *testing.T) {
	ours, other := newAuthority(t), newAuthority(t)
	good := ours.server(time.Hour, "mx.example.com")
	expired := ours.server(-time.Hour, "mx.example.com")
	misnamed := ours.server(time.Hour, "www.example.org")
	forDomain := ours.server(time.Hour, "example.com")
	alone := good[:1] // without its authority
	sha1 := host.TLSA{Usage: 3, Selector: 1, Matching: 1, Data: make([]byte, 20)}
	for _, c := range []struct {
		what  string
		keys  []host.TLSA
		shown []*x509.Certificate
		want  string // result of the fault; "": none
	}{
		{"the server's key", []host.TLSA{key(3, 1, 1, good[0])}, good, ""},
		{"its certificate, whole", []host.TLSA{key(3, 0, 0, good[0])}, good, ""},
		{"its certificate by SHA-512", []host.TLSA{key(3, 0, 2, good[0])}, good, ""},
		{"an expired certificate with the right key: DANE-EE ignores the date", []host.TLSA{key(3, 1, 1, expired[0])}, expired, ""},
		{"and the name", []host.TLSA{key(3, 1, 1, misnamed[0])}, misnamed, ""},
		{"another key", []host.TLSA{key(3, 1, 1, other.cert)}, good, Failure},
		{"one of two keys, for the next one is there already", []host.TLSA{key(3, 1, 1, other.cert), key(3, 1, 1, good[0])}, good, ""},
		{"the authority", []host.TLSA{key(2, 0, 1, ours.cert)}, good, ""},
		{"the authority, which the server does not show", []host.TLSA{key(2, 0, 1, ours.cert)}, alone, Failure},
		{"the same, but it stands whole in the record", []host.TLSA{key(2, 0, 0, ours.cert)}, alone, ""},
		{"below an authority the date counts", []host.TLSA{key(2, 0, 1, ours.cert)}, expired, Expired},
		{"and the name", []host.TLSA{key(2, 0, 1, ours.cert)}, misnamed, HostMismatch},
		{"that may be the recipient's domain", []host.TLSA{key(2, 0, 1, ours.cert)}, forDomain, ""},
		{"another authority", []host.TLSA{key(2, 0, 1, other.cert)}, good, Failure},
		{"the authority is shown, but has not signed it", []host.TLSA{key(2, 0, 1, other.cert)}, []*x509.Certificate{good[0], other.cert}, NotTrusted},
		{"the server's own certificate as its authority", []host.TLSA{key(2, 0, 1, good[0])}, good, Failure},
		{"usages 0 and 1 ask for nothing but TLS", []host.TLSA{key(0, 0, 1, other.cert), key(1, 1, 1, other.cert)}, good, ""},
		{"beside a usable record they do not count", []host.TLSA{key(1, 1, 1, good[0]), key(3, 1, 1, other.cert)}, good, Failure},
		{"a digest of the wrong length is none", []host.TLSA{sha1}, good, ""},
		{"an unknown selector", []host.TLSA{{Usage: 3, Selector: 2, Matching: 1, Data: make([]byte, 32)}}, good, ""},
		{"the stronger digest counts", []host.TLSA{key(3, 1, 1, good[0]), key(3, 1, 2, other.cert)}, good, Failure},
		{"no certificate", []host.TLSA{key(3, 1, 1, good[0])}, nil, Failure},
	} {
		w := ByTLSA("mx.example.com", c.keys, []string{"mx.example.com", "example.com"})
		fault := w.Check(c.shown, nil, now)
		if got := result(fault); got != c.want {
			t.Errorf("%s: %q (%v), want %q", c.what, got, fault, c.want)
		}
		if !w.Strict() {
			t.Errorf("%s: it may go in clear text", c.what)
		}
	}
}

func result(f *Fault) string {
	if f == nil {
		return ""
	}
	return f.Result
}

func FuzzTLSA(f *testing.F) {
	f.Add(uint8(3), uint8(1), uint8(1), make([]byte, 32))
	f.Add(uint8(2), uint8(0), uint8(0), []byte{0x30, 0x82})
	a := newAuthority(f)
	shown := a.server(time.Hour, "mx.example.com")
	f.Fuzz(func(t *testing.T, usage, selector, matching uint8, data []byte) {
		w := ByTLSA("mx.example.com", []host.TLSA{{Usage: usage, Selector: selector, Matching: matching, Data: data}}, nil)
		if fault := w.Check(shown, nil, now); fault == nil && len(w.Keys) > 0 && !fits(w.Keys[0], shown[0]) && !fits(w.Keys[0], a.cert) {
			t.Fatalf("%d %d %d %x lets anybody in", usage, selector, matching, data)
		}
	})
}
