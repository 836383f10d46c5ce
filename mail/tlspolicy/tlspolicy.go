// Package tlspolicy decides whether outbound mail requires TLS and which certificates are acceptable. A HostPolicy
// is derived from the recipient domain's DANE records (dane.go, RFC 7672) or its STSPolicy (mtasts.go, RFC 8461),
// which package resolver fetches. DailyStats collects each SessionResult for the domain's TLS Report (report.go,
// RFC 8460).
package tlspolicy

import (
	"crypto/x509"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/host"
)

// Kind is a policy type, as named in TLS reports (RFC 8460 section 4.4).
type Kind string

// The policy types.
const (
	KindNone Kind = "no-policy-found"
	KindDANE Kind = "tlsa"
	KindSTS  Kind = "sts"
)

// HostPolicy is the TLS policy for delivering one domain's mail to one of its MX hosts. Another domain may have a
// different policy for the same host.
type HostPolicy struct {
	Kind       Kind
	Domain     string // the recipient domain, or the TLSA base domain for KindDANE
	ServerName string // the name sent in SNI

	Enforce     bool // deliver only over verified TLS; otherwise failures are only reported
	TLSA        []host.TLSA
	CertNames   []string // acceptable names for a certificate issued by a DANE-TA anchor
	MXValidated bool     // DNSSEC or MTA-STS confirms that the host is an MX of the domain
	Text        []string // the published policy, for reports
	MXPatterns  []string // MX patterns of the MTA-STS policy
	MXListed    bool     // the host matches MXPatterns

	FetchFailure *Failure // why an advertised MTA-STS policy could not be fetched

	CleartextReason string // if set, a recent TLS failure because of which TLS is skipped
	AlwaysTLS       bool   // require TLS even without a policy (delivery.always_tls)
	UnusableTLSA    bool   // require TLS whatever the MTA-STS mode, because the host has TLSA records
}

// RequiresTLS reports whether mail must be deferred rather than sent in cleartext.
func (p *HostPolicy) RequiresTLS() bool { return p.Enforce || p.AlwaysTLS || p.UnusableTLSA }

// CheckMX returns a failure if the policy forbids even connecting to the host, and nil otherwise.
func (p *HostPolicy) CheckMX() *Failure {
	if p.Kind == KindSTS && p.Enforce && !p.MXListed {
		return p.unlistedFailure()
	}
	return nil
}

func (p *HostPolicy) unlistedFailure() *Failure {
	return &Failure{ValidationFailure, fmt.Sprintf("the MTA-STS policy of %s does not list MX host %s", p.Domain, p.ServerName)}
}

// RequiredBy describes the policy that requires TLS, as the final clause of an error message.
func (p *HostPolicy) RequiredBy() string {
	switch {
	case p.Kind == KindDANE, p.UnusableTLSA && !p.Enforce:
		return "its TLSA records are enforced (DANE)"
	case p.Kind == KindSTS && p.Enforce:
		return fmt.Sprintf("the MTA-STS policy of %s is enforced", p.Domain)
	}
	return "TLS is mandatory for this server (delivery.always_tls)"
}

// Failure describes a TLS problem with a server. Result is a result type from RFC 8460 section 4.3.
type Failure struct {
	Result string
	Text   string
}

// Error returns f.Text.
func (f *Failure) Error() string { return f.Text }

// The values of Failure.Result.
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

// Verify checks a server's certificate chain, leaf first, against the policy. roots are the trusted CAs; nil means
// the system roots.
func (p *HostPolicy) Verify(chain []*x509.Certificate, roots *x509.CertPool, now time.Time) *Failure {
	switch {
	case len(chain) == 0:
		return &Failure{ValidationFailure, "the server presented no certificate"}
	case p.Kind == KindDANE && len(p.TLSA) == 0:
		return nil // without usable records, only encryption is required (RFC 7672 section 2.2)
	case p.Kind == KindDANE:
		return verifyDANE(p.TLSA, chain, p.CertNames, now)
	case p.Kind == KindSTS && !p.MXListed:
		return p.unlistedFailure()
	case p.Kind == KindSTS:
		return VerifyPKIX(chain, p.ServerName, roots, now)
	}
	return nil
}

// VerifyPKIX verifies a certificate as a web browser does: its chain of trust, host name and validity period.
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

// classifyCertError converts an x509 verification error to a Failure. It returns nil if err is nil.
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
	detail := strings.TrimPrefix(err.Error(), "x509: ") //textmatch: layout
	return &Failure{CertNotTrusted, "the certificate is not signed by a trusted CA: " + detail}
}

// formatNames lists the first few DNS names of a certificate for an error message.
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
