package session

import (
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// recordConnectError records a permanent rejection of the connection, or a login that cannot succeed, as a confirmed
// server fault.
func (rp *refusalPolicy) recordConnectError(connErr *smtpclient.ConnectError) {
	reply, isLogin := connErr.Reply, connErr.Cause().IsLogin()
	if isLogin && reply.Code == 0 {
		reply = mail.Reply{Code: 530, Status: mail.Status{5, 7, 0}, Text: smtpclient.Printable(connErr.Error(), spool.MaxReplyTextBytes)}
	}
	if !rp.isEnabled() || !reply.Permanent() || connErr.AppliesToAll {
		return
	}
	st := &rp.serverState
	st.mu.Lock()
	defer st.mu.Unlock()
	st.faultClass, _ = replyclass.Rejection{Stage: replyclass.Connect, Reply: reply}.Classify()
	if isLogin {
		st.faultClass = replyclass.AuthRequired
	}
	st.fault, st.faultConfirmed = &refusal{result: spool.RecipientResult{Reply: reply}, server: connErr.Remote}, true
}
