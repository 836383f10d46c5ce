package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// The number of failed attempts after which a TLS or login failure that may be transient is a delivery problem. A
// problem ends the fast retries, which a server that is still starting needs.
const (
	lastingFailures         = 7 // about ten minutes of fast retries
	lastingOutboundFailures = 2
)

// recordConnectError records a permanent rejection of the connection, or a lasting TLS or login failure, as a
// confirmed server fault.
func (st *serverState) recordConnectError(connErr *smtpclient.ConnectError) {
	st.mu.Lock()
	defer st.mu.Unlock()
	if !st.a.doubtsRejections() || connErr.AppliesToAll || !st.needsRepair(connErr) {
		return
	}
	reply := connErr.AsReply()
	cause := connErr.RepairCause()
	switch {
	case cause.IsLogin():
		st.faultClass = replyclass.AuthRequired
	case cause == fault.None, cause == fault.NotLMTP:
		st.faultClass = replyclass.Classify(replyclass.Connect, reply).Class
	default:
		st.faultClass = replyclass.TLSRequired
	}
	st.fault = &refusal{result: spool.RecipientResult{Reply: reply}, server: connErr.Remote, connectFault: connErr.Fault()}
	st.faultConfirmed = true
	if p := st.problem; p != nil && p.Rejection.Fault().RepairCause() != cause {
		p.Rejection.Reply = mail.Reply{} // forces an update, because different causes share a class and a reply code
	}
}

// needsRepair reports whether a connection failure will probably last until the route or its server is corrected.
// The caller must hold st.mu.
func (st *serverState) needsRepair(connErr *smtpclient.ConnectError) bool {
	route := &st.a.state
	hasLasted := route.Failures >= lastingFailures && route.Fault().RepairCause() == connErr.RepairCause()
	if st.a.queue.IsOutbound() {
		hasLasted = route.Failures >= lastingOutboundFailures || st.a.plan.isSplit // which counts no failures
	}
	switch cause := connErr.RepairCause(); {
	case cause == fault.None, cause == fault.NotLMTP:
		return connErr.Reply.Permanent()
	case cause.IsLogin() && !connErr.Reply.Temporary(): // by default, a login follows the check of the server's certificate
		return true
	case st.mayBeOtherHost(connErr):
		return false
	case connErr.Reply.Permanent():
		return true
	case cause == fault.TLSFailed, cause == fault.TLSPort, cause == fault.LoginDeferred:
		return hasLasted
	case cause == fault.CertUnknown: // another node may have the certificate
		return hasLasted
	}
	return true
}

// mayBeOtherHost reports whether the customer is offline, and another host may have their IP address.
func (st *serverState) mayBeOtherHost(connErr *smtpclient.ConnectError) bool {
	return connErr.MaybeOtherHost && !st.a.state.WorksOffline
}
