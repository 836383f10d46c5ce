// Package tlspolicy decides how mail travels to the world: encrypted or not, and to whose
// certificate. The recipient's domain says it, by DANE (dane.go, RFC 7672) or MTA-STS (mtasts.go,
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
	KindNone Kind = "no-policy-found"
	KindDANE Kind = "tlsa"
	KindSTS  Kind = "sts"
)

// HostPolicy is how mail for one domain travels to one of its servers. It belongs to that domain: another
// one with the same server may want it otherwise.
type HostPolicy struct {
	Kind       Kind
	Domain     string // whose policy it is: the recipient's, or for KindDANE the one that has the keys
	ServerName string // the name that is said in the handshake

	Enforce     bool // TLS with the right certificate, or no mail; otherwise what is wrong is only reported
	TLSA        []host.TLSA
	CertNames   []string // whom a certificate may be for that an authority of Keys has signed
	MXValidated bool     // DNSSEC or a policy says that the server is one of the domain's
	Text        []string // the policy as it was found, for reports
	MXPatterns  []string // that a policy allows
	MXListed    bool     // the policy allows this one

	FetchFailure *Failure // why there is no policy, though the domain says that it has one

	CleartextReason string // why TLS is not tried: it was broken a while ago; "": it is tried
	AlwaysTLS       bool   // clear text is never right, though there is no policy
}

// RequiresTLS reports whether mail waits rather than travel in clear text.
func (p *HostPolicy) RequiresTLS() bool { return p.Enforce || p.AlwaysTLS }

// CheckMX says why a server is not even talked to; nil: it is.
func (p *HostPolicy) CheckMX() *Failure {
	if p.Kind == KindSTS && p.Enforce && !p.MXListed {
		return p.unlistedFailure()
	}
	return nil
}

func (p *HostPolicy) unlistedFailure() *Failure {
	return &Failure{ValidationFailure, fmt.Sprintf("the MTA-STS policy of %s does not list MX host %s", p.Domain, p.ServerName)}
}

// RequiredBy says who demands TLS, and of what kind; it ends a sentence about what is wrong.
func (p *HostPolicy) RequiredBy() string {
	switch {
	case p.Kind == KindDANE:
		return "its TLSA records are enforced (DANE)"
	case p.Kind == KindSTS && p.Enforce:
		return fmt.Sprintf("the MTA-STS policy of %s is enforced", p.Domain)
	}
	return "TLS is mandatory for this server (delivery.always_tls)"
}

// Failure is what is wrong with a server's TLS. Result is a word of RFC 8460 section 4.3.
type Failure struct {
	Result string
	Text   string
}

func (f *Failure) Error() string { return f.Text }

// The results of reports.
const (
	NoStartTLS        = "starttls-not-supported"
	HostMismatch      = "certificate-host-mismatch"
	CertExpired       = "certificate-expired"
	CertNotTrusted    = "certificate-not-trusted"
	ValidationFailure = "validation-failure"
	TLSAInvalid       = "tlsa-invalid"
	DNSSECInvalid     = "dnssec-invalid"
	PolicyFetchError  = "sts-policy-fetch-error"
	PolicyInvalid     = "sts-policy-invalid"
	WebPKIInvalid     = "sts-webpki-invalid"
)

// Verify looks at the certificates that a server has shown, its own first. roots are the authorities
// that the world trusts; nil: the system's.
func (p *HostPolicy) Verify(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) *Failure {
	switch {
	case len(chain) == 0:
		return &Failure{ValidationFailure, "the server presented no certificate"}
	case p.Kind == KindDANE && len(p.TLSA) == 0:
		return nil // encrypted is all that can be asked for (RFC 7672 section 2.2)
	case p.Kind == KindDANE:
		return verifyDANE(p.TLSA, chain, p.CertNames, now)
	case p.Kind == KindSTS && !p.MXListed:
		return p.unlistedFailure()
	case p.Kind == KindSTS:
		return VerifyPKIX(chain, p.ServerName, roots, now)
	}
	return nil
}

// VerifyPKIX checks a certificate as browsers do: who has signed it, for whom, and until when.
func VerifyPKIX(chain []*x509.Certificate, name string, roots *x509.CertPool, now time.Time) *Failure {
	if len(chain) == 0 {
		return &Failure{ValidationFailure, "the server presented no certificate"}
	}
	_, err := chain[0].Verify(x509.VerifyOptions{Roots: roots, Intermediates: newCertPool(chain[1:]), CurrentTime: now, DNSName: name})
	return classifyCertError(err, chain[0])
}

func newCertPool(list []*x509.Certificate) *x509.CertPool {
	p := x509.NewCertPool()
	for _, c := range list {
		p.AddCert(c)
	}
	return p
}

// classifyCertError says what an error of Verify is about; nil: nothing.
func classifyCertError(err error, leaf *x509.Certificate) *Failure {
	var hostErr x509.HostnameError
	var invalid x509.CertificateInvalidError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &hostErr):
		return &Failure{HostMismatch, fmt.Sprintf("the certificate is valid for %s, not %s", formatNames(leaf), hostErr.Host)}
	case errors.As(err, &invalid) && invalid.Reason == x509.Expired:
		return &Failure{CertExpired, fmt.Sprintf("a certificate in the chain is expired or not yet valid; the server certificate is valid from %s to %s",
			leaf.NotBefore.UTC().Format(time.DateOnly), leaf.NotAfter.UTC().Format(time.DateOnly))}
	}
	return &Failure{CertNotTrusted, "the certificate is not signed by a trusted CA: " + strings.TrimPrefix(err.Error(), "x509: ")}
}

// formatNames are those that a certificate is for, as far as people want to read them.
func formatNames(c *x509.Certificate) string {
	const maxNames = 3
	list := c.DNSNames
	switch {
	case len(list) == 0:
		return "no host name"
	case len(list) > maxNames:
		return strings.Join(list[:maxNames], ", ") + fmt.Sprintf(" and %d more", len(list)-maxNames)
	}
	return strings.Join(list, ", ")
}
