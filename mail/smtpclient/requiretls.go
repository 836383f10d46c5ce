package smtpclient

import (
	"cmp"
	"context"
	"net/netip"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
)

const requireTLSPrefix = "the message may only be sent over validated TLS (REQUIRETLS)"

// CheckRequireTLS returns nil if the connection may carry a REQUIRETLS message (RFC 8689 section 4.2.1). Otherwise
// the error's Reply is the result for the message: 451 if a later connection to the same server may qualify, else
// 550.
func (c *Conn) CheckRequireTLS(self *Identity) *ConnectError {
	reason := c.requireTLSProblem(self)
	switch {
	case c.policy != nil && c.policy.FetchFailure != nil:
		return requireTLSDeferral("cannot fetch the domain's MTA-STS policy: " + c.policy.FetchFailure.Text)
	case reason == "" && c.legacyTLS: // temporary, because a failed handshake is retried with outdated TLS
		return requireTLSDeferral(c.Host + " negotiated outdated TLS: " + c.TLS)
	case reason == "":
		return nil
	case c.policy != nil && c.policy.MXValidated && c.Ext.StartTLS && !c.Secure:
		return requireTLSDeferral(c.Host + " offers STARTTLS, but the TLS negotiation failed")
	}
	return domainError(550, mail.Status{5, 7, 30}, "%s, but %s does not qualify: %s", requireTLSPrefix, c.Host, reason)
}

func requireTLSDeferral(reason string) *ConnectError {
	return domainError(451, mail.Status{4, 7, 5}, "%s: %s", requireTLSPrefix, Printable(reason, MaxReplyText/2))
}

// connectRequireTLS connects to the first MX host that meets the requirements of REQUIRETLS
// (RFC 8689 section 4.2.1). The first address of a host that answers decides for that host.
func (c *Client) connectRequireTLS(ctx context.Context, t Target) (*Conn, *ConnectError) {
	var failures mxFailures
	failedDials := 0
	try := func(h server, dest netip.AddrPort) (*Conn, *ConnectError) {
		conn, cerr := c.connectAddr(ctx, t, h, dest)
		if cerr != nil {
			failedDials++
		}
		return conn, cerr
	}
	for i := range t.Hosts {
		if failedDials >= MaxAddrs {
			return nil, failures.result(false)
		}
		single := t
		single.Hosts, single.Truncated = t.Hosts[i:i+1], false
		conn, cerr := c.tryHosts(ctx, single, try)
		if cerr == nil {
			if cerr = conn.CheckRequireTLS(c.Self); cerr == nil {
				conn.LastServer = conn.LastServer && i == len(t.Hosts)-1
				return conn, nil
			}
			conn.Trace.Note(cerr.Error())
			conn.Quit()
			failures.addNoncompliant(cerr)
			continue
		}
		if ctx.Err() != nil {
			return nil, &ConnectError{Remote: cerr.Remote, Err: errCanceled}
		}
		failures.addUnusable(cerr)
		if cerr.Loop { // hosts after this server must not be tried (RFC 5321 section 5.1)
			return nil, failures.result(true)
		}
	}
	return nil, failures.result(!t.Truncated)
}

// mxFailures collects why the MX hosts of a domain cannot take REQUIRETLS messages.
type mxFailures struct {
	noncompliant *ConnectError // the last host that failed the requirements permanently
	invalid      *ConnectError // the last host that does not exist, or is this server
	temporary    *ConnectError // the last host that may qualify later

	denial *domaincheck.Denial // the hosts that do not exist, any of which might qualify if DNS is wrong

	reached   bool // some host answered
	tlsFailed bool // some host failed the requirements, or the domain's TLS policy
}

// addNoncompliant records an error returned by CheckRequireTLS.
func (f *mxFailures) addNoncompliant(cerr *ConnectError) {
	f.reached, f.tlsFailed = true, true
	if cerr.Reply.Permanent() {
		f.noncompliant = cerr
	} else {
		f.temporary = cerr
	}
}

// addUnusable records a host with which no SMTP session could be established.
func (f *mxFailures) addUnusable(cerr *ConnectError) {
	if cerr.AppliesToAll {
		f.invalid = cerr
		f.addDenial(cerr.Denial)
		return
	}
	f.temporary = moreSevere(f.temporary, cerr)
	f.reached = f.reached || !cerr.Unreachable
	f.tlsFailed = f.tlsFailed || cerr.PolicyFailed
}

func (f *mxFailures) addDenial(d *domaincheck.Denial) {
	switch {
	case d == nil:
	case f.denial == nil:
		f.denial = d
	default:
		f.denial.Hosts = slices.Concat(f.denial.Hosts, d.Hosts)
	}
}

// result returns the error for the whole domain; complete is false if hosts were left untried. The error is
// permanent only if every host failed permanently. After a TLS failure it has AppliesToAll set even if temporary,
// which defers the REQUIRETLS messages without delaying other mail to the domain.
func (f *mxFailures) result(complete bool) *ConnectError {
	switch cerr := f.temporary; {
	case cerr == nil && complete:
		cerr = cmp.Or(f.noncompliant, f.invalid)
		cerr.Denial = f.denial
		return cerr
	case cerr == nil:
		return requireTLSDeferral("the domain has more MX hosts than are tried in one attempt")
	case !f.tlsFailed:
		cerr.Unreachable = !f.reached
		return cerr
	case cerr.AppliesToAll:
		return cerr
	default:
		return requireTLSDeferral(cerr.Error())
	}
}
