package smtpclient

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// PolicyResolver provides the TLS policies of remote domains. It is implemented by resolver.Resolver.
type PolicyResolver interface {
	// Resolve returns the policy for one server. After an error, the server must not be used in this attempt.
	Resolve(context.Context, tlspolicy.MXHost) (tlspolicy.HostPolicy, error)
	// RecordSession receives the TLS result of each connection. It must not block.
	RecordSession(tlspolicy.SessionResult)
}

// verifyCertificates checks the server's certificates against policy and sets c.TLSFailure. If the policy is
// enforced, it returns the failure, which aborts the handshake.
func (c *Conn) verifyCertificates(self *Identity, policy *tlspolicy.HostPolicy) error {
	if c.TLSFailure = policy.Verify(c.Certificates, self.Roots, time.Now()); c.TLSFailure != nil && policy.Enforce {
		return c.TLSFailure
	}
	return nil
}

// requireTLSProblem returns why the connection does not meet the requirements of REQUIRETLS, or "" if it does.
func (c *Conn) requireTLSProblem(self *Identity) string {
	switch {
	case c.policy == nil || !c.policy.MXValidated:
		return "its host name is not validated by DNSSEC or an MTA-STS policy"
	case !c.Secure:
		return "it does not support TLS"
	case !c.Ext.RequireTLS:
		return "it does not support REQUIRETLS"
	case c.policy.Kind == tlspolicy.KindDANE && len(c.policy.TLSA) > 0 && c.TLSFailure == nil:
		return ""
	}
	if f := tlspolicy.VerifyPKIX(c.Certificates, c.policy.ServerName, self.Roots, time.Now()); f != nil {
		return f.Text
	}
	return ""
}

// recordSession reports the final TLS result for one address to c.Policies.
func (c *Client) recordSession(t Target, h server, conn *Conn, cerr *ConnectError) {
	retrying := cerr != nil && (cerr.retryCleartext || cerr.retryLegacyTLS)
	if h.policy == nil || retrying || cerr != nil && !cerr.PolicyFailed {
		return
	}
	c.Policies.RecordSession(tlspolicy.SessionResult{Policy: h.policy, Server: h.dnsInfo, Remote: conn.Remote, Local: localAddr(conn.raw), Helo: conn.ServerName,
		Failure: conn.TLSFailure, Cleartext: cerr == nil && !conn.Secure, NoReport: t.NoReport})
}
