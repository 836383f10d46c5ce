package diagnose

import (
	"crypto/x509"
	"errors"

	"bsmtpd/account/directory"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// correctRoute returns the route that avoids a cause, or r if no change of the route does. cert is the server's
// certificate, and may be nil.
func correctRoute(r nexthop.Route, cause fault.Cause, cert *x509.Certificate) nexthop.Route {
	switch cause {
	case fault.PinMismatch, fault.Unverified:
		if cert == nil {
			break
		}
		if cause == fault.Unverified || r.TLS != nexthop.TLSVerify {
			r.TLS = nexthop.TLSDefault
		}
		r.Pins = smtpclient.PinOf(cert)
	case fault.PlainPort:
		if r.ImplicitTLS = false; r.Policy() == nexthop.TLSOpportunistic {
			r.TLS = nexthop.TLSRequire
		}
	case fault.TLSPort:
		if r.ImplicitTLS = true; r.TLS == nexthop.TLSNone || r.TLS == nexthop.TLSOpportunistic {
			r.TLS = nexthop.TLSRequire
		}
	case fault.NoAuth:
		if r.Policy() == nexthop.TLSVerify {
			r.TLS = nexthop.TLSVerify
		}
		r.User, r.Password = "", ""
	case fault.NotLMTP:
		r.LMTP = false
	}
	return r
}

// connectionFault returns why the route cannot be used as it is configured, and the error text. The evidence is the
// probe or, if there was none, the last attempt. The cause is fault.None if there is no such fault.
func (e *inboundExplainer) connectionFault() (cause fault.Cause, text string) {
	changed := e.acct.Changed
	if e.routeDomain != nil {
		changed = max(changed, e.routeDomain.Changed)
	}
	switch {
	case e.probe != nil && e.probe.Err != nil:
		cause, text = e.probe.fault.RepairCause(), e.probe.Err.Error()
	case e.probe == nil && e.lastAttemptFailed() && e.queue.LastAttempt >= changed:
		cause, text = e.queue.Fault().RepairCause(), e.queue.LastReason
	}
	if !e.isRouteFault(cause) {
		return fault.None, ""
	}
	return cause, text
}

// isRouteFault reports whether a cause shows a fault in the route or its server. While the customer is offline,
// another machine may have answered.
func (e *inboundExplainer) isRouteFault(cause fault.Cause) bool {
	if cause.IsLogin() || cause == fault.CertUnknown {
		return true
	}
	return cause.NeedsRepair() && !e.isOffline()
}

// checkPort25 reports whether a push can connect to the customer's server.
func (e *inboundExplainer) checkPort25() finding.Finding {
	f := e.checkConnection()
	key := e.probeFailure()
	if e.probe == nil && f.Verdict == wire.Bad { // the evidence is the last attempt
		key = e.lastFailure()
	}
	f.FailureID = e.failureID(key)
	return f
}

func (e *inboundExplainer) checkConnection() finding.Finding {
	p := e.probe
	switch cause, text := e.connectionFault(); {
	case cause != fault.None:
		return e.checkConnectionFault(cause, text)
	case e.origin.Fault != "" && !e.forCustomer:
		return finding.Warn("port25/degraded", "node", e.origin.Node, "error", e.origin.Fault)
	case e.isReceiving():
		return finding.OK("port25/ok/receiving")
	case p == nil:
		return finding.Skipped("port25/skipped")
	case p.Err == nil:
		return finding.OK("port25/ok", "remote", p.remote, "banner", p.banner)
	case p.refused:
		return finding.Bad("port25/refused", "remote", p.remote, "error", p.Err).QuotingResult(p.Err.Error(), queues.FailureToWire(p.fault))
	case p.fault.Cause.IsDynamicAddress():
		return finding.Skipped("port25/skipped", "error", p.Err)
	case e.isOffline():
		return finding.Skipped("port25/skipped/offline", "error", p.Err)
	}
	return e.checkUnreachable()
}

// checkUnreachable reports a probe that could not connect.
func (e *inboundExplainer) checkUnreachable() finding.Finding {
	err := e.probe.Err
	code := unreachableCode(err)
	switch {
	case e.failedRoute != nil:
		code = "port25/unreachable/moved"
	case e.presence.LastEvent != 0 && !e.presence.Online: // any refusal came from another host
		code += "/offline"
	}
	if e.origin.Node == "" || errors.Is(err, smtpclient.ErrInternalRoute) {
		return finding.Bad(code, "error", err)
	}
	return finding.Bad(code, "error", err, "node", e.origin.Node).Wrap("node") // other nodes may still reach the server
}

// unreachableCode returns the code for a failed connection.
func unreachableCode(err error) string {
	switch info := smtpclient.FaultOf(err); {
	case errors.Is(err, smtpclient.ErrInternalRoute):
		return "port25/unreachable/internal"
	case info.Cause == fault.DNS:
		return "port25/unreachable/dns"
	case info.TimedOut:
		return "port25/unreachable/timeout"
	case info.Cause == fault.Closed:
		return "port25/unreachable/closed"
	}
	return "port25/unreachable"
}

// checkConnectionFault reports the result of connectionFault.
func (e *inboundExplainer) checkConnectionFault(cause fault.Cause, text string) finding.Finding {
	unusable := "unusable"
	if e.probe == nil { // the attempt may have used another domain's route
		unusable += "/attempt"
	}
	fallback := i18n.If(directory.FallbackOf(e.acct, e.routeDomain).Host != "", i18n.T("unless-fallback"))
	f := finding.Bad("port25/fault/"+cause.String(), "unusable", i18n.T(unusable), "fallback", fallback, "error", text, "remedy", e.repair(cause))
	return f.QuotingResult(text, queues.FailureToWire(fault.Info{Cause: cause}))
}

func (e *inboundExplainer) checkBanner() finding.Finding {
	failure := e.lastFailure()
	if e.probe != nil && e.probe.banner != "" {
		e.out.Banner = e.probe.banner
		failure = e.probeFailure()
	}
	f := finding.OK("banner/ok", "banner", e.out.Banner)
	switch {
	case e.out.Banner == "":
		return finding.Skipped("banner/none")
	case smtpclient.IsPIX(e.out.Banner):
		return finding.Warn("banner/masked", f.Args...)
	case e.probe == nil:
		f = f.Case("last")
	}
	if failure.cause == fault.Banner { // the banner is that failure's reply
		f.FailureID = e.failureID(failure)
	}
	return f
}

// repair returns the advice for a cause. Without a probe that confirms the cause, it advises staff to test the route.
func (e *inboundExplainer) repair(cause fault.Cause) i18n.Text {
	set := "bsmtpd account route " + string(e.acct.Login)
	if e.routeAddress != "" {
		set = "bsmtpd domain route add " + e.routeAddress + " --to"
	} else if d := e.routeDomain; d != nil && d.Route != (nexthop.Route{}) {
		set = "bsmtpd domain route " + string(d.Name)
	}
	key := "repair/" + cause.String()
	if e.probe == nil || e.probe.fault.Cause != cause {
		return i18n.T("repair-unconfirmed", "set", set, "current", routeArg(e.route), "repair", i18n.T(key))
	}
	return i18n.T(key, "set", set, "current", routeArg(e.route), "fixed", routeArg(correctRoute(e.route, cause, e.probe.cert)))
}
