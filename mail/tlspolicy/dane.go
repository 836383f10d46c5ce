package tlspolicy

import (
	"bytes"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/x509"
	"fmt"
	"slices"
	"time"

	"bsmtpd/host"
)

// Fields of a TLSA record (RFC 7218).
const (
	usageTA = 2 // DANE-TA: a trust anchor chosen by the domain
	usageEE = 3 // DANE-EE: the server's own certificate

	selectorCert = 0
	selectorSPKI = 1

	matchFull   = 0
	matchSHA256 = 1
	matchSHA512 = 2
)

// maxTLSARecords is the maximum number of TLSA records considered per server.
const maxTLSARecords = 64

// usableRecords returns the TLSA records that can be applied. Usages 0 and 1 are unusable, because SMTP has no
// agreed list of trusted CAs (RFC 7672 section 3.1.3). For each usage and selector, only the strongest digest is
// kept (RFC 7671 section 9).
func usableRecords(records []host.TLSA) []host.TLSA {
	best := map[[2]uint8]uint8{}
	var out []host.TLSA
	for _, rec := range records[:min(len(records), maxTLSARecords)] {
		if isUsable(rec) {
			out = append(out, rec)
			kind := [2]uint8{rec.Usage, rec.Selector}
			best[kind] = max(best[kind], rec.Matching)
		}
	}
	return slices.DeleteFunc(out, func(rec host.TLSA) bool {
		return rec.Matching != matchFull && rec.Matching < best[[2]uint8{rec.Usage, rec.Selector}]
	})
}

func isUsable(rec host.TLSA) bool {
	if rec.Usage != usageTA && rec.Usage != usageEE || rec.Selector > selectorSPKI {
		return false
	}
	switch rec.Matching {
	case matchSHA256:
		return len(rec.Data) == sha256.Size
	case matchSHA512:
		return len(rec.Data) == sha512.Size
	case matchFull:
		var err error
		if rec.Selector == selectorCert {
			_, err = x509.ParseCertificate(rec.Data)
		} else {
			_, err = x509.ParsePKIXPublicKey(rec.Data)
		}
		return err == nil
	}
	return false
}

// FromTLSA returns the policy for a server with DNSSEC-validated TLSA records. base is the TLSA base domain. names
// are the other names that its certificate may match: the MX host and the recipient domain. TLS is required even if
// no record is usable (RFC 7672 section 2.2).
func FromTLSA(base string, records []host.TLSA, names []string) HostPolicy {
	p := HostPolicy{Kind: KindDANE, Domain: base, ServerName: base, Enforce: true, MXValidated: true, TLSA: usableRecords(records), CertNames: []string{base}}
	for _, n := range names {
		if n != "" && !slices.Contains(p.CertNames, n) {
			p.CertNames = append(p.CertNames, n)
		}
	}
	for _, rec := range records[:min(len(records), maxTLSARecords)] {
		p.Text = append(p.Text, fmt.Sprintf("%d %d %d %x", rec.Usage, rec.Selector, rec.Matching, rec.Data))
	}
	return p
}

// verifyDANE returns nil if the certificate chain satisfies one of the TLSA records.
func verifyDANE(records []host.TLSA, chain []*x509.Certificate, names []string, now time.Time) *Failure {
	failure := &Failure{ValidationFailure, fmt.Sprintf("the certificate matches none of the %d TLSA records of %s; either the records were not updated after a renewal or this is the wrong server", len(records), names[0])}
	anchors := x509.NewCertPool()
	found := false
	for _, rec := range records {
		if rec.Usage == usageEE {
			// "the expiration date ... MUST NOT be checked", nor the names (RFC 7672 section 3.1.1).
			if matchesCert(rec, chain[0]) {
				return nil
			}
			continue
		}
		for _, c := range chain[1:] {
			if matchesCert(rec, c) {
				anchors.AddCert(c)
				found = true
			}
		}
		if rec.Selector == selectorCert && rec.Matching == matchFull { // the server need not present this anchor
			if c, err := x509.ParseCertificate(rec.Data); err == nil {
				anchors.AddCert(c)
				found = true
			}
		}
	}
	if !found {
		return failure
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: anchors, Intermediates: newCertPool(chain[1:]), CurrentTime: now})
	if err == nil { // names are checked only for DANE-TA (RFC 7672 section 3.1.2)
		for _, n := range names {
			if err = chain[0].VerifyHostname(n); err == nil {
				return nil
			}
		}
	}
	return classifyCertError(err, chain[0])
}

// matchesCert reports whether a TLSA record matches a certificate.
func matchesCert(rec host.TLSA, c *x509.Certificate) bool {
	data := c.Raw
	if rec.Selector == selectorSPKI {
		data = c.RawSubjectPublicKeyInfo
	}
	switch rec.Matching {
	case matchSHA256:
		sum := sha256.Sum256(data)
		data = sum[:]
	case matchSHA512:
		sum := sha512.Sum512(data)
		data = sum[:]
	}
	return bytes.Equal(rec.Data, data)
}
