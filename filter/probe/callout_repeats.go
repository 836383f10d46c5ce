package probe

import (
	"strings"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// Many servers ban a client that has too many recipients rejected. Callouts therefore remember every 5xx reply to
// RCPT, whatever its text, and cause at most two repeated ones per server and day. That is what
// spool.AddressRefusals leaves of a route's 20.
//
// The exception is a callout that will probably reject the sender's mail. An old reply must not do that, because the
// user may exist by now. Accepting the mail instead would cost a rejection and a bounce for each message.

const (
	// RepeatInterval is the minimum time between two rejections that are charged to one allowance.
	RepeatInterval = 24 * time.Hour

	rejectionTTL    = 7 * 24 * time.Hour // how long a rejection is remembered
	maxRejections   = 20_000
	maxRejectionLen = 500 // bytes of its text
)

// rejection is a server's latest 5xx reply for an address.
type rejection struct {
	server *server // a changed route or the end of a hold leads to another one
	reply  mail.Reply
}

// allowance permits one repeated rejection per RepeatInterval. Only the serving goroutine uses it.
type allowance struct{ usedAt time.Time }

func rejectionKey(to mail.Address) string { return strings.ToLower(string(to)) }

// ForgetRejection lifts the limit on callouts for an address that its server has accepted.
func (v *Verifier) ForgetRejection(to mail.Address) { v.rejections.Delete(rejectionKey(to)) }

// lastRejection returns the server's remembered reply for an address, and reports whether there is one.
func (sess *session) lastRejection(to mail.Address) (mail.Reply, bool) {
	r, ok := sess.verifier.rejections.Get(rejectionKey(to))
	return r.reply, ok && r.server == sess.server
}

// mayProbe reports whether an address has no remembered rejection, or a permits another one.
func (sess *session) mayProbe(to mail.Address, a *allowance) bool {
	if _, isRepeat := sess.lastRejection(to); !isRepeat {
		return true
	}
	if time.Since(a.usedAt) < RepeatInterval {
		return false
	}
	hasTurn := sess.verifier.deps.HasTurn
	return hasTurn == nil || hasTurn()
}

// recordReply remembers a rejection, and charges it to a if it is a repeated one.
func (sess *session) recordReply(to mail.Address, reply mail.Reply, a *allowance) {
	if reply.Positive() {
		sess.verifier.ForgetRejection(to)
	}
	if !reply.Permanent() {
		return
	}
	if _, isRepeat := sess.lastRejection(to); isRepeat {
		a.usedAt = time.Now()
	}
	reply.Text = smtpclient.Printable(reply.Text, maxRejectionLen)
	sess.verifier.rejections.PutFor(rejectionKey(to), rejection{sess.server, reply}, rejectionTTL)
}
