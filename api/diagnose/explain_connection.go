package diagnose

import (
	"crypto/x509"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
)

// causeRemedies holds the advice for each cause of a failed connection. {set} is the command that sets the route,
// and {fixed} is the result of correctRoute.
var causeRemedies = map[fault.Cause]string{
	fault.PinMismatch:   "another machine may have the server's address; if the customer confirms that the certificate was replaced: {set} {fixed}",
	fault.Unverified:    "the customer must install a valid certificate for the route's host name; or, if they confirm this one, pin it: {set} {fixed}",
	fault.NoStartTLS:    "the customer must enable STARTTLS on the server; then test it: {set} {route} --dry-run",
	fault.PlainPort:     "use STARTTLS on this port: {set} {fixed}",
	fault.TLSPort:       "use implicit TLS on this port: {set} {fixed}",
	fault.CertUnknown:   "add the certificate to delivery.client_certificates on every node, or correct the name in the route; then test it: {set} {route} --dry-run",
	fault.CertRefused:   "the server must trust the client certificate that the route selects with /cert=NAME; after correcting either, test it: {set} {route} --dry-run",
	fault.CertUsage:     "select a client certificate with the extended key usage clientAuth; test it: {set} {route} --dry-run",
	fault.TLSFailed:     "the customer must check the server's certificate, key and log; then test it: {set} {route} --dry-run",
	fault.LoginDeferred: "the customer must check the server's authentication service; then test it: {set} {route} --dry-run",
	fault.NoPassword:    "enter the password: {set} {route} --route-password-file -",
	fault.NoAuth:        "the customer must enable AUTH PLAIN or LOGIN; or remove the login: {set} {fixed}",
	fault.LoginRefused:  "check the user name with the customer, and enter the current password: {set} {route} --route-password-file -",
	fault.NotLMTP:       "correct the port; or, if the server speaks SMTP: {set} {fixed}",
}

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

// lastFaultAdvice returns the advice for a last attempt that failed with a known cause, and "" otherwise.
func (e *inboundExplainer) lastFaultAdvice() string {
	last := e.queue.Fault()
	cause := last.Cause
	current, _ := e.connectionFault()
	switch {
	case cause == fault.CertUnknown: // the probe may have run on a node that has the certificate
		return "any node may deliver the mail, so the certificate must be in delivery.client_certificates on every node; add it, or correct the name in the route"
	case e.isRouteFault(cause) && cause == current:
		return "retries fail until the route or its server is corrected; see the port 25 check for the remedy"
	case e.isRouteFault(cause):
		return "unless this has been corrected since, " + e.causeRemedy(cause)
	case last.Fallback.NeedsRepair():
		return "the fallback route fails until it or its server is corrected; see the routing check for its effective TLS policy, and the route and port 25 checks for the route"
	}
	return ""
}

// checkConnectionFault reports the result of connectionFault, if there is one.
func (e *inboundExplainer) checkConnectionFault() (_ wire.Check, found bool) {
	cause, text := e.connectionFault()
	if cause == fault.None {
		return wire.Check{}, false
	}
	effect := "the mail stays queued"
	if directory.FallbackOf(e.acct, e.routeDomain).Host != "" {
		effect += " unless the fallback route accepts it"
	}
	if e.probe == nil { // the attempt may have used another domain's route
		return endpoint.NewCheck("port25", wire.Bad, e.causeRemedy(cause), "the last attempt could not use its route, so %s: %s", effect, text), true
	}
	return endpoint.NewCheck("port25", wire.Bad, e.causeRemedy(cause), "%s cannot be used, so %s: %s", e.route, effect, text), true
}

// causeRemedy returns the operator's advice for a cause. Without a probe that confirms the cause, it advises a test.
func (e *inboundExplainer) causeRemedy(cause fault.Cause) string {
	set := "bsmtpd account route " + string(e.acct.Login)
	if e.routeAddress != "" {
		set = "bsmtpd domain route add " + e.routeAddress + " --to"
	} else if d := e.routeDomain; d != nil && d.Route != (nexthop.Route{}) {
		set = "bsmtpd domain route " + string(d.Name)
	}
	if e.probe == nil || e.probe.fault.Cause != cause {
		return "a route test shows what to correct: " + set + " " + routeArg(e.route) + " --dry-run"
	}
	return strings.NewReplacer("{set}", set, "{route}", routeArg(e.route), "{fixed}", routeArg(correctRoute(e.route, cause, e.probe.cert))).Replace(causeRemedies[cause])
}
