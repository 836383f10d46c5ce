package tlspolicy

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"slices"
	"testing"
	"time"

	"bsmtpd/host"
)

func TestWhatTLSARecordsAllow(t *testing.T) {
	ca, other := newTestCA(t), newTestCA(t)
	good := ca.issueChain(time.Hour, "mx.example.com")
	expired := ca.issueChain(-time.Hour, "mx.example.com")
	misnamed := ca.issueChain(time.Hour, "www.example.org")
	forDomain := ca.issueChain(time.Hour, "example.com")
	leafOnly := good[:1] // without the CA certificate
	named := func(ca testCA, commonName string, names ...string) []*x509.Certificate {
		c, _ := ca.sign(&x509.Certificate{Subject: pkix.Name{CommonName: commonName}, DNSNames: names}, time.Hour)
		return []*x509.Certificate{c, ca.cert}
	}
	limited := testCA{t: t} // an intermediate CA for another domain
	limited.cert, limited.key = ca.sign(&x509.Certificate{Subject: pkix.Name{CommonName: "limited"}, IsCA: true, BasicConstraintsValid: true, PermittedDNSDomains: []string{"example.org"}}, time.Hour)
	sha1 := host.TLSA{Usage: 3, Selector: 1, Matching: 1, Data: make([]byte, 20)}
	for _, c := range []struct {
		name  string
		keys  []host.TLSA
		chain []*x509.Certificate
		want  string // Failure.Result; empty for success
	}{
		{"the server's key", []host.TLSA{tlsaRecord(3, 1, 1, good[0])}, good, ""},
		{"its certificate, whole", []host.TLSA{tlsaRecord(3, 0, 0, good[0])}, good, ""},
		{"its certificate by SHA-512", []host.TLSA{tlsaRecord(3, 0, 2, good[0])}, good, ""},
		{"an expired certificate with the right key: DANE-EE ignores the date", []host.TLSA{tlsaRecord(3, 1, 1, expired[0])}, expired, ""},
		{"and the name", []host.TLSA{tlsaRecord(3, 1, 1, misnamed[0])}, misnamed, ""},
		{"another key", []host.TLSA{tlsaRecord(3, 1, 1, other.cert)}, good, ValidationFailure},
		{"one of two keys, for the next one is there already", []host.TLSA{tlsaRecord(3, 1, 1, other.cert), tlsaRecord(3, 1, 1, good[0])}, good, ""},
		{"the authority", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, good, ""},
		{"the authority, which the server does not show", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, leafOnly, ValidationFailure},
		{"the same, but it stands whole in the record", []host.TLSA{tlsaRecord(2, 0, 0, ca.cert)}, leafOnly, ""},
		{"below an authority the date counts", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, expired, CertExpired},
		{"and the name", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, misnamed, HostMismatch},
		{"that may be the recipient's domain", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, forDomain, ""},
		{"the common name counts without DNS names", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, named(ca, "mx.example.com"), ""},
		{"as a wildcard too", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, named(ca, "*.example.com"), ""},
		{"another common name", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, named(ca, "mx.example.org"), HostMismatch},
		{"DNS names override the common name", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, named(ca, "mx.example.com", "www.example.org"), HostMismatch},
		{"name constraints apply to the common name", []host.TLSA{tlsaRecord(2, 0, 1, ca.cert)}, append(named(limited, "mx.example.com"), ca.cert), CertNotTrusted},
		{"the authority's bare key", []host.TLSA{tlsaRecord(2, 1, 0, ca.cert)}, leafOnly, ""},
		{"another authority's bare key", []host.TLSA{tlsaRecord(2, 1, 0, other.cert)}, leafOnly, CertNotTrusted},
		{"below a bare key the date counts", []host.TLSA{tlsaRecord(2, 1, 0, ca.cert)}, expired[:1], CertExpired},
		{"many unusable records do not hide a usable one", append(slices.Repeat([]host.TLSA{sha1}, maxTLSARecords), tlsaRecord(3, 1, 1, other.cert)), good, ValidationFailure},
		{"another authority", []host.TLSA{tlsaRecord(2, 0, 1, other.cert)}, good, ValidationFailure},
		{"the authority is shown, but has not signed it", []host.TLSA{tlsaRecord(2, 0, 1, other.cert)}, []*x509.Certificate{good[0], other.cert}, CertNotTrusted},
		{"the server's own certificate as its authority", []host.TLSA{tlsaRecord(2, 0, 1, good[0])}, good, ValidationFailure},
		{"usages 0 and 1 ask for nothing but TLS", []host.TLSA{tlsaRecord(0, 0, 1, other.cert), tlsaRecord(1, 1, 1, other.cert)}, good, ""},
		{"beside a usable record they do not count", []host.TLSA{tlsaRecord(1, 1, 1, good[0]), tlsaRecord(3, 1, 1, other.cert)}, good, ValidationFailure},
		{"a digest of the wrong length is none", []host.TLSA{sha1}, good, ""},
		{"an unknown selector", []host.TLSA{{Usage: 3, Selector: 2, Matching: 1, Data: make([]byte, 32)}}, good, ""},
		{"the stronger digest counts", []host.TLSA{tlsaRecord(3, 1, 1, good[0]), tlsaRecord(3, 1, 2, other.cert)}, good, ValidationFailure},
		{"no certificate", []host.TLSA{tlsaRecord(3, 1, 1, good[0])}, nil, ValidationFailure},
	} {
		p := FromTLSA("mx.example.com", c.keys, []string{"mx.example.com", "example.com"})
		failure := p.Verify(c.chain, nil, now)
		if got := resultType(failure); got != c.want {
			t.Errorf("%s: %q (%v), want %q", c.name, got, failure, c.want)
		}
		if !p.RequiresTLS() {
			t.Errorf("%s: it may go in clear text", c.name)
		}
	}
}

func resultType(f *Failure) string {
	if f == nil {
		return ""
	}
	return f.Result
}

func FuzzTLSA(f *testing.F) {
	f.Add(uint8(3), uint8(1), uint8(1), make([]byte, 32))
	f.Add(uint8(2), uint8(0), uint8(0), []byte{0x30, 0x82})
	a := newTestCA(f)
	chain := a.issueChain(time.Hour, "mx.example.com")
	f.Fuzz(func(t *testing.T, usage, selector, matching uint8, data []byte) {
		p := FromTLSA("mx.example.com", []host.TLSA{{Usage: usage, Selector: selector, Matching: matching, Data: data}}, nil)
		if failure := p.Verify(chain, nil, now); failure == nil && len(p.TLSA) > 0 && !matchesCert(p.TLSA[0], chain[0]) && !matchesCert(p.TLSA[0], a.cert) {
			t.Fatalf("TLSA record %d %d %d %x accepts a certificate that it does not match", usage, selector, matching, data)
		}
	})
}
