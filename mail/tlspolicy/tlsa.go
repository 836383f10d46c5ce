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
	usageTA = 2 // an authority of the domain's own choice
	usageEE = 3 // the server itself

	selectCert = 0
	selectKey  = 1

	matchWhole  = 0
	matchSHA256 = 1
	matchSHA512 = 2
)

// maxKeys is how many records of a server are looked at.
const maxKeys = 64

// usable leaves out what cannot be obeyed. Usages 0 and 1 need authorities that both sides trust,
// and for mail there is no list of these (RFC 7672 section 3.1.3). Of two digests of the same kind
// the stronger one counts (RFC 7671 section 9).
func usable(all []host.TLSA) []host.TLSA {
	best := map[[2]uint8]uint8{}
	var out []host.TLSA
	for _, k := range all[:min(len(all), maxKeys)] {
		if sound(k) {
			out = append(out, k)
			kind := [2]uint8{k.Usage, k.Selector}
			best[kind] = max(best[kind], k.Matching)
		}
	}
	return slices.DeleteFunc(out, func(k host.TLSA) bool {
		return k.Matching != matchWhole && k.Matching < best[[2]uint8{k.Usage, k.Selector}]
	})
}

func sound(k host.TLSA) bool {
	if k.Usage != usageTA && k.Usage != usageEE || k.Selector > selectKey {
		return false
	}
	switch k.Matching {
	case matchSHA256:
		return len(k.Data) == sha256.Size
	case matchSHA512:
		return len(k.Data) == sha512.Size
	case matchWhole:
		var err error
		if k.Selector == selectCert {
			_, err = x509.ParseCertificate(k.Data)
		} else {
			_, err = x509.ParsePKIXPublicKey(k.Data)
		}
		return err == nil
	}
	return false
}

// ByTLSA is the way to a server whose keys are in DNS, signed. base is the name that has them;
// names are the others by which the server may be known: its own, and the recipient's domain.
// Records of which none is usable still say that there is TLS (RFC 7672 section 2.2).
func ByTLSA(base string, all []host.TLSA, names []string) Way {
	w := Way{Kind: ByKeys, Domain: base, Server: base, Must: true, Known: true, Keys: usable(all), Names: []string{base}}
	for _, n := range names {
		if n != "" && !slices.Contains(w.Names, n) {
			w.Names = append(w.Names, n)
		}
	}
	for _, k := range all[:min(len(all), maxKeys)] {
		w.Text = append(w.Text, fmt.Sprintf("%d %d %d %x", k.Usage, k.Selector, k.Matching, k.Data))
	}
	return w
}

// matches looks for a record that the certificates fulfil.
func matches(keys []host.TLSA, shown []*x509.Certificate, names []string, now time.Time) *Fault {
	fault := &Fault{Failure, fmt.Sprintf("the certificate matches none of the %d TLSA records of %s; either the records were not updated after a renewal or this is the wrong server", len(keys), names[0])}
	anchors := x509.NewCertPool()
	found := false
	for _, k := range keys {
		if k.Usage == usageEE {
			// "the expiration date ... MUST NOT be checked", nor the names (RFC 7672 section 3.1.1).
			if fits(k, shown[0]) {
				return nil
			}
			continue
		}
		for _, c := range shown[1:] {
			if fits(k, c) {
				anchors.AddCert(c)
				found = true
			}
		}
		if k.Selector == selectCert && k.Matching == matchWhole { // need not be shown
			if c, err := x509.ParseCertificate(k.Data); err == nil {
				anchors.AddCert(c)
				found = true
			}
		}
	}
	if !found {
		return fault
	}
	_, err := shown[0].Verify(x509.VerifyOptions{Roots: anchors, Intermediates: pool(shown[1:]), CurrentTime: now})
	if err == nil { // the names are only asked below an authority (RFC 7672 section 3.1.2)
		for _, n := range names {
			if err = shown[0].VerifyHostname(n); err == nil {
				return nil
			}
		}
	}
	return untrusted(err, shown[0])
}

// fits reports whether a record is about a certificate.
func fits(k host.TLSA, c *x509.Certificate) bool {
	data := c.Raw
	if k.Selector == selectKey {
		data = c.RawSubjectPublicKeyInfo
	}
	switch k.Matching {
	case matchSHA256:
		sum := sha256.Sum256(data)
		data = sum[:]
	case matchSHA512:
		sum := sha512.Sum512(data)
		data = sum[:]
	}
	return bytes.Equal(k.Data, data)
}
