// Package tlspolicy decides how mail travels to the world: encrypted or not, and to whose
// certificate. The recipient's domain says it, by DANE (tlsa.go, RFC 7672) or MTA-STS (policy.go,
// RFC 8461); who asks for that is package resolver. What came of it is told to the domain
// (report.go, RFC 8460).
package tlspolicy

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/host"
)

// Kind is a sort of policy, in the words of reports (RFC 8460 section 4.4).
type Kind string

// The kinds.
const (
	ByNone Kind = "no-policy-found"
	ByKeys Kind = "tlsa"
	BySTS  Kind = "sts"
)

// Way is how mail for one domain travels to one of its servers. It belongs to that domain: another
// one with the same server may want it otherwise.
type Way struct {
	Kind   Kind
	Domain string // whose policy it is: the recipient's, or for ByKeys the one that has the keys
	Server string // the name that is said in the handshake

	Must   bool // TLS with the right certificate, or no mail; otherwise what is wrong is only reported
	Keys   []host.TLSA
	Names  []string // whom a certificate may be for that an authority of Keys has signed
	Known  bool     // DNSSEC or a policy says that the server is one of the domain's
	Text   []string // the policy as it was found, for reports
	Hosts  []string // that a policy allows
	Listed bool     // the policy allows this one

	Missing *Fault // why there is no policy, though the domain says that it has one

	Clear string // why TLS is not tried: it was broken a while ago; "": it is tried
	Never bool   // clear text is never right, though there is no policy
}

// Strict reports whether mail waits rather than travel in clear text.
func (w *Way) Strict() bool { return w.Must || w.Never }

// Barred says why a server is not even talked to; nil: it is.
func (w *Way) Barred() *Fault {
	if w.Kind == BySTS && w.Must && !w.Listed {
		return w.unlisted()
	}
	return nil
}

func (w *Way) unlisted() *Fault {
	return &Fault{Failure, fmt.Sprintf("the MTA-STS policy of %s does not list MX host %s", w.Domain, w.Server)}
}

// Wants says who demands TLS, and of what kind; it ends a sentence about what is wrong.
func (w *Way) Wants() string {
	switch {
	case w.Kind == ByKeys:
		return "its TLSA records are enforced (DANE)"
	case w.Kind == BySTS && w.Must:
		return fmt.Sprintf("the MTA-STS policy of %s is enforced", w.Domain)
	}
	return "TLS is mandatory for this server (delivery.always_tls)"
}

// Fault is what is wrong with a server's TLS. Result is a word of RFC 8460 section 4.3.
type Fault struct {
	Result string
	Text   string
}

func (f *Fault) Error() string { return f.Text }

// The results of reports.
const (
	NoStartTLS    = "starttls-not-supported"
	HostMismatch  = "certificate-host-mismatch"
	Expired       = "certificate-expired"
	NotTrusted    = "certificate-not-trusted"
	Failure       = "validation-failure"
	UnusableKeys  = "tlsa-invalid"
	BrokenDNSSEC  = "dnssec-invalid"
	PolicyFetch   = "sts-policy-fetch-error"
	PolicyInvalid = "sts-policy-invalid"
	BrokenWebPKI  = "sts-webpki-invalid"
)

// Check looks at the certificates that a server has shown, its own first. roots are the authorities
// that the world trusts; nil: the system's.
func (w *Way) Check(shown []*x509.Certificate, roots *x509.CertPool, now time.Time) *Fault {
	switch {
	case len(shown) == 0:
		return &Fault{Failure, "the server presented no certificate"}
	case w.Kind == ByKeys && len(w.Keys) == 0:
		return nil // encrypted is all that can be asked for (RFC 7672 section 2.2)
	case w.Kind == ByKeys:
		return matches(w.Keys, shown, w.Names, now)
	case w.Kind == BySTS && !w.Listed:
		return w.unlisted()
	case w.Kind == BySTS:
		return Trusted(shown, w.Server, roots, now)
	}
	return nil
}

// Trusted checks a certificate as browsers do: who has signed it, for whom, and until when.
func Trusted(shown []*x509.Certificate, name string, roots *x509.CertPool, now time.Time) *Fault {
	if len(shown) == 0 {
		return &Fault{Failure, "the server presented no certificate"}
	}
	_, err := shown[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: pool(shown[1:]), CurrentTime: now, DNSName: name})
	return untrusted(err, shown[0])
}

func pool(list []*x509.Certificate) *x509.CertPool {
	p := x509.NewCertPool()
	for _, c := range list {
		p.AddCert(c)
	}
	return p
}

// untrusted says what an error of Verify is about; nil: nothing.
func untrusted(err error, leaf *x509.Certificate) *Fault {
	var name x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &name):
		return &Fault{HostMismatch, fmt.Sprintf("the certificate is valid for %s, not %s", names(leaf), name.Host)}
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return &Fault{Expired, fmt.Sprintf("a certificate in the chain is expired or not yet valid; the server certificate is valid from %s to %s",
			leaf.NotBefore.UTC().Format(time.DateOnly), leaf.NotAfter.UTC().Format(time.DateOnly))}
	}
	return &Fault{NotTrusted, "the certificate is not signed by a trusted CA: " + strings.TrimPrefix(err.Error(), "x509: ")}
}

// names are those that a certificate is for, as far as people want to read them.
func names(c *x509.Certificate) string {
	const enough = 3
	list := c.DNSNames
	switch {
	case len(list) == 0:
		return "no host name"
	case len(list) > enough:
		return strings.Join(list[:enough], ", ") + fmt.Sprintf(" and %d more", len(list)-enough)
	}
	return strings.Join(list, ", ")
}
