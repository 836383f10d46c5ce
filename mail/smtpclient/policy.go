package smtpclient

import (
	"context"
	"time"

	"bsmtpd/mail/tlspolicy"
)

// PolicyResolver knows how domains in the world want their mail to travel; resolver.Resolver does.
type PolicyResolver interface {
	// Resolve says it for one server. After an error no mail goes there now.
	Resolve(context.Context, tlspolicy.Server) (tlspolicy.HostPolicy, error)
	// RecordSession is told how each connection began. It must not wait.
	RecordSession(tlspolicy.SessionResult)
}

// verifyCertificates looks at the certificates of a finished handshake. An error ends it.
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

// recordSession tells the guide how the attempts at one address have ended.
func (c *Client) recordSession(t Target, h server, conn *Conn, cerr *ConnectError) {
	retrying := cerr != nil && (cerr.retryCleartext || cerr.retryLegacyTLS)
	if h.policy == nil || retrying || cerr != nil && !cerr.PolicyFailed {
		return
	}
	c.Policies.RecordSession(tlspolicy.SessionResult{Policy: h.policy, Server: h.dnsInfo, Remote: conn.Remote, Local: localAddr(conn.raw), Helo: conn.ServerName,
		Failure: conn.TLSFailure, Cleartext: cerr == nil && !conn.Secure, NoReport: t.NoReport})
}
