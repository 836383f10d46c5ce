package simtest

import (
	"bytes"
	"strings"

	"bsmtpd/spool"
)

// notAddedYet is the reply text of a server with Manner.NoUsers.
const notAddedYet = "user unknown on this new installation"

// missesUser reports whether the server is a new one that does not have a recipient yet.
func (s *Server) missesUser(to string) bool {
	m := s.ways()
	return m.NoUsers && to != m.Except && !strings.HasPrefix(to, "postmaster@")
}

// checkNewServersBounceNothing fails if a pending, queued or delivered DSN quotes a new server. The
// simulation adds the users within hours, well inside the grace periods of doc/design/delivery.md.
func (ck *checker) checkNewServersBounceNothing() {
	ck.t.Helper()
	check := func(dsn []byte) {
		if bytes.Contains(bytes.Join(bytes.Fields(dsn), []byte(" ")), []byte(notAddedYet)) && bytes.Contains(dsn, []byte("Action: failed")) {
			ck.breaks(1, "message %d bounced because a new server did not have its user yet", numberIn(dsn))
		}
	}
	for _, s := range ck.peers.servers {
		for _, d := range s.Got() {
			if d.From == "" {
				check(d.Data)
			}
		}
	}
	for m := range ck.cluster.messages() {
		if m.From.IsNull() {
			check(ck.cluster.body(m.Body))
		}
	}
	pending, err := ck.cluster.rows().PendingDSNs(spool.DSNKey{}, 1<<20)
	ck.ok("read the pending DSNs", err)
	for _, o := range pending {
		for _, to := range o.To {
			if to.Action == spool.NotifyFailed && strings.Contains(to.Reply.Text, notAddedYet) {
				ck.breaks(1, "mail for %s bounced because a new server did not have that user yet", to.Address)
			}
		}
	}
}
