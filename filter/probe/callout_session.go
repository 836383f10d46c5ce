package probe

import (
	"errors"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

// serve asks a server all that waits for it, and goes when nothing has come for a while.
func (v *Verifier) serve(s *server) {
	sess := &session{verifier: v, server: s}
	defer sess.quit()
	idle := time.NewTimer(idleTimeout)
	defer idle.Stop()
	for idleExpired := false; ; {
		c, exit := v.dequeue(s, idleExpired || sess.conn == nil || v.ctx.Err() != nil)
		switch {
		case c != nil:
			v.complete(s, c, sess.verify(c))
			idleExpired = false
			idle.Reset(idleTimeout)
			continue
		case exit:
			return
		}
		select {
		case <-s.wake:
		case <-idle.C:
			idleExpired = true
		case <-v.ctx.Done():
		}
	}
}

// dequeue takes the next question. Where there is none the goroutine goes, if it may.
func (v *Verifier) dequeue(s *server, canExit bool) (c *callout, exit bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(s.queue) > 0 {
		c, s.queue = s.queue[0], s.queue[1:]
		return c, false
	}
	if canExit {
		s.active = false
		v.active--
	}
	return nil, canExit
}

// complete tells all who want to know.
func (v *Verifier) complete(s *server, c *callout, res Result) {
	v.outcomes.WithLabelValues(res.Outcome.String()).Inc()
	// Who has waited in vain was told to come again. If nothing were remembered he would be told so
	// each time, until his server returns the mail.
	late := res.Outcome != Exists && res.Outcome != NoSuchUser && time.Since(c.start) >= v.cfg.Load().Wait
	v.mu.Lock()
	if late && res.Outcome != Unavailable {
		v.keepLateResult(c)
	} else {
		delete(v.callouts, c.to)
	}
	if time.Now().Before(s.backoffUntil) {
		s.backoffResult = res
	}
	ds := s.domains[c.to.Domain()]
	changed := false
	if ds != nil && res.Outcome != Unavailable && res.Outcome != Inconclusive {
		behavior := res.Outcome
		if behavior == NoSuchUser {
			behavior = Exists
		}
		changed = ds.reported != behavior && (ds.reported != Pending || behavior != Exists)
		ds.reported = behavior
	}
	v.mu.Unlock()
	c.result = res
	close(c.done)
	if res.Outcome == Exists || res.Outcome == NoSuchUser {
		v.deps.Recorder.RecordRecipient(c.login, c.to, res)
	}
	if changed || late {
		v.deps.Recorder.RecordServer(c.login, c.to.Domain(), res)
	}
	if !changed {
		return
	}
	switch res.Outcome {
	case Blocked:
		v.deps.Log.Warn("customer server rejects all callouts, so recipients are accepted unverified; "+
			"ask the customer to check that it accepts mail from this server and has its users configured",
			"account", c.login, "domain", c.to.Domain(), "server", s.target.String(), "reply", res.Reply.String())
	case CatchAll:
		v.deps.Log.Info("customer server accepts any recipient, so callouts are paused for several hours; "+
			"the customer should configure it to reject unknown recipients",
			"account", c.login, "domain", c.to.Domain(), "server", s.target.String())
	}
}

// keepLateResult lets who comes again have a late answer; r.mu is held.
func (v *Verifier) keepLateResult(c *callout) {
	now := time.Now()
	if len(v.callouts) >= maxLateResults {
		for to, old := range v.callouts { // order does not matter: all go
			if !old.keepUntil.IsZero() {
				delete(v.callouts, to)
			}
		}
	}
	c.keepUntil, v.callouts[c.to] = now.Add(lateResultTTL), c
}

// session is the connection to a server.
type session struct {
	verifier  *Verifier
	server    *server
	conn      *smtpclient.Conn // nil: none
	rcptCount int              // on it
}

func (sess *session) quit() {
	if sess.conn == nil {
		return
	}
	sess.conn.W.WriteString("QUIT\r\n")
	sess.conn.W.Flush()
	sess.conn.Close()
	sess.conn = nil
}

// verify finds out whether a recipient exists: what the server says of a name that nobody has, then
// what it says of him, and, where it has not taken anybody of late, whether it still does: one whose
// directory is broken knows nobody.
func (sess *session) verify(c *callout) Result {
	domain := c.to.Domain()
	ds, randomReply, backoff := sess.domainState(domain)
	if backoff != nil {
		return *backoff
	}
	if randomReply.Code == 0 {
		reply, err := sess.rcpt(ds.randomAddr)
		if err != nil {
			return errorResult(err)
		}
		randomReply = reply
		sess.withLock(func() {
			ds.randomReply, ds.randomExpiry, ds.controlsRejected = reply, time.Now().Add(randomProbeTTL), false
			if reply.Positive() {
				ds.randomExpiry = time.Now().Add(catchAllTTL)
			}
		})
	}
	if !randomReply.Permanent() {
		return sess.newResult(c, randomReply, classifyReply(randomReply, randomReply, ds.recentlyAccepted()))
	}
	reply, err := sess.rcpt(c.to)
	if err != nil {
		return errorResult(err)
	}
	if reply.Positive() {
		sess.withLock(func() { ds.recordAccepted(c.to) })
	}
	if reply.Permanent() && !ds.recentlyAccepted() && !ds.controlsRejected {
		if knownRcpt := sess.verifier.deps.Recorder.KnownRecipient(c.login, domain); knownRcpt != "" { // who was known an hour ago may have left
			sess.withLock(func() { ds.knownRcpt = knownRcpt })
		}
		if err := sess.probeControls(ds, domain); err != nil {
			return errorResult(err)
		}
	}
	res := sess.newResult(c, reply, classifyReply(reply, randomReply, ds.recentlyAccepted()))
	res.PostmasterOnly = res.Outcome == NoSuchUser && ds.postmasterOnly
	res.MaybeReinstalled = res.PostmasterOnly && time.Since(ds.usersLostAt) < newServerGrace
	return res
}

// recordAccepted notes somebody whose mail the server takes. Its postmaster comes with it, and says nothing of others.
func (ds *domainState) recordAccepted(to mail.Address) {
	if to.IsOffice() {
		ds.postmasterOnly = ds.postmasterOnly || !ds.recentlyAccepted()
	} else {
		ds.knownRcpt, ds.postmasterOnly, ds.usersLostAt = to, false, time.Time{}
	}
	ds.lastAccepted, ds.controlsRejected = time.Now(), false
}

// recentlyAccepted reports whether the server has just taken mail for somebody: so it knows its users.
func (ds *domainState) recentlyAccepted() bool { return time.Since(ds.lastAccepted) < acceptedTTL }

// probeControls asks about somebody for whom the server has taken mail before, and its postmaster: every
// domain has one (RFC 5321 section 4.5.1).
func (sess *session) probeControls(ds *domainState, domain mail.Domain) error {
	conclusive, userLost := true, false
	postmaster := mail.Address("postmaster@" + string(domain))
	for _, to := range []mail.Address{ds.knownRcpt, postmaster} {
		if to == "" {
			continue
		}
		reply, err := sess.rcpt(to)
		if err != nil {
			return err
		}
		if reply.Positive() || to != postmaster && reply.Permanent() && replyclass.IsMailboxError(reply) {
			sess.withLock(func() {
				ds.lastAccepted, ds.postmasterOnly = time.Now(), to == postmaster
				if to != postmaster {
					ds.usersLostAt = time.Time{}
				} else if userLost && ds.usersLostAt.IsZero() {
					ds.usersLostAt = time.Now()
				}
			})
			return nil
		}
		userLost = userLost || reply.Permanent()
		conclusive = conclusive && !reply.Temporary()
	}
	sess.withLock(func() { ds.controlsRejected = conclusive })
	return nil
}

// errorResult is the answer of a server that did not come to the question.
func errorResult(err error) Result {
	var connErr *smtpclient.ConnectError
	if errors.As(err, &connErr) && connErr.Reply.Permanent() {
		return Result{Outcome: Blocked, Reply: connErr.Reply}
	}
	return Result{Outcome: Unavailable, Reply: mail.Reply{Text: err.Error()}}
}

func (sess *session) newResult(c *callout, reply mail.Reply, o Outcome) Result {
	res := Result{Outcome: o, Reply: reply}
	if sess.conn != nil {
		res.PublicText = RedactReply(reply, c.to, sess.conn.ServerName, sess.conn.Host)
	}
	return res
}

// domainState gives a domain's, and what was said of a made-up name if that still counts. away: the
// server is to be left alone, and this is the answer.
func (sess *session) domainState(domain mail.Domain) (ds *domainState, randomReply mail.Reply, backoff *Result) {
	sess.verifier.mu.Lock()
	defer sess.verifier.mu.Unlock()
	ds = sess.server.domains[domain]
	if ds == nil {
		if len(sess.server.domains) >= maxServers {
			clear(sess.server.domains)
		}
		ds = &domainState{}
		sess.server.domains[domain] = ds
	}
	if ds.randomAddr == "" || time.Now().After(ds.randomExpiry) && !ds.randomReply.Temporary() {
		ds.randomAddr, ds.randomReply = mail.Address(sess.randomLocalPart()+"@"+string(domain)), mail.Reply{}
	}
	if ds.randomReply.Temporary() {
		ds.randomReply = mail.Reply{}
	}
	if time.Now().Before(sess.server.backoffUntil) {
		res := sess.server.backoffResult
		backoff = &res
	}
	return ds, ds.randomReply, backoff
}

// withLock changes a habit.
func (sess *session) withLock(change func()) {
	sess.verifier.mu.Lock()
	defer sess.verifier.mu.Unlock()
	change()
}

// randomLocalPart is a local part that nobody has; r.mu is held.
func (sess *session) randomLocalPart() string {
	const alphabet = "bcdfghjklmnpqrstvwxz"
	b := make([]byte, 14)
	for i := range b {
		b[i] = alphabet[sess.verifier.rng.IntN(len(alphabet))]
	}
	return string(b)
}

// rcpt names one recipient in a transaction of its own, which never comes to DATA. An error is a
// server that was not reached, or will not hear the question.
func (sess *session) rcpt(to mail.Address) (mail.Reply, error) {
	reply, err := sess.tryRcpt(to)
	if err != nil && sess.rcptCount > 0 && sess.verifier.ctx.Err() == nil { // it may have grown tired of this connection
		sess.abort()
		reply, err = sess.tryRcpt(to)
	}
	if err != nil {
		sess.abort()
		sess.withLock(func() { sess.server.backoffUntil = time.Now().Add(unreachableBackoff) })
	}
	return reply, err
}

func (sess *session) abort() {
	if sess.conn != nil {
		sess.conn.Close()
	}
	sess.conn, sess.rcptCount = nil, 0
}

func (sess *session) tryRcpt(to mail.Address) (mail.Reply, error) {
	if sess.rcptCount >= maxCalloutsPerConn {
		sess.quit()
		sess.rcptCount = 0
	}
	if sess.conn == nil {
		if err := sess.connect(); err != nil {
			return mail.Reply{}, err
		}
	}
	from := "MAIL FROM:<>"
	if to.NeedsUTF8() {
		if !sess.conn.Ext.UTF8 {
			return mail.Reply{Code: 450, Text: "the server does not support SMTPUTF8 addresses"}, nil
		}
		from += " SMTPUTF8"
	}
	resp, err := sess.conn.Command(from)
	if err != nil {
		return mail.Reply{}, err
	}
	if !resp.Positive() { // it takes no notifications: nothing can be learned
		return mail.Reply{}, &smtpclient.ConnectError{Reply: resp.Reply, Err: errors.New("the server rejects the null sender")}
	}
	if resp, err = sess.conn.Command("RCPT TO:<" + to.Wire() + ">"); err != nil {
		return mail.Reply{}, err
	}
	sess.rcptCount++
	if resp.Code == 421 {
		sess.abort()
		return resp.Reply, nil
	}
	if rset, err := sess.conn.Command("RSET"); err != nil || !rset.Positive() {
		sess.abort()
	}
	return resp.Reply, nil
}

func (sess *session) connect() error {
	client := smtpclient.Client{Host: sess.verifier.deps.Host, Self: sess.verifier.deps.Self, RouteGuards: sess.verifier.deps.RouteGuards, ConnectTimeout: calloutTimeout, GreetingTimeout: calloutTimeout, ConnContext: sess.verifier.ctx}
	if sess.verifier.deps.Sources != nil {
		client.Sources = sess.verifier.deps.Sources()
	}
	conn, connErr := client.Connect(sess.verifier.ctx, sess.server.target)
	if connErr != nil {
		return connErr
	}
	sess.conn = conn
	return nil
}
