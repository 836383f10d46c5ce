package simtest

import (
	"bytes"
	"strings"

	"bsmtpd/spool"
)

// newServerReply is the reply text of a server with Behavior.NoUsers.
const newServerReply = "user unknown on this new installation"

// isUserMissing reports whether the server simulates a new installation on which the recipient does not exist yet.
func (s *Server) isUserMissing(to string) bool {
	b := s.currentBehavior()
	return b.NoUsers && to != b.KnownUser && !strings.HasPrefix(to, "postmaster@")
}

// checkNewServersBounceNothing fails if a pending, queued or delivered DSN quotes a new server. The
// simulation adds the users within hours, well inside the grace periods of doc/design/delivery.md.
func (ck *checker) checkNewServersBounceNothing() {
	ck.t.Helper()
	check := func(dsn []byte) {
		if bytes.Contains(bytes.Join(bytes.Fields(dsn), []byte(" ")), []byte(newServerReply)) && bytes.Contains(dsn, []byte("Action: failed")) {
			ck.reportViolation(1, "message %d bounced because a new server did not have its user yet", numberFromData(dsn))
		}
	}
	for _, s := range ck.peers.servers {
		for _, d := range s.Deliveries() {
			if d.From == "" {
				check(d.Data)
			}
		}
	}
	for msg := range ck.cluster.messages() {
		if msg.From.IsNull() {
			check(ck.cluster.body(msg.Body))
		}
	}
	pending, err := ck.cluster.spoolState().PendingDSNs(spool.DSNKey{}, 1<<20)
	ck.must("read the pending DSNs", err)
	for _, dsn := range pending {
		for _, to := range dsn.To {
			if to.Action == spool.NotifyFailed && strings.Contains(to.Reply.Text, newServerReply) {
				ck.reportViolation(1, "mail for %s bounced because a new server did not have that user yet", to.Address)
			}
		}
	}
}
