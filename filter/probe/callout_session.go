package probe

import (
	"errors"
	"net/netip"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

// serve runs a server's queued callouts and returns when it has been idle for idleTimeout.
func (v *Verifier) serve(s *server) {
	sess := &session{verifier: v, server: s}
	defer sess.quit()
	idle := time.NewTimer(idleTimeout)
	defer idle.Stop()
	for idleExpired := false; ; {
		c, exit := v.dequeue(s, idleExpired || sess.conn == nil || v.ctx.Err() != nil)
		switch {
		case c != nil:
			sess.setAccount(c.login)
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

// dequeue returns the next queued callout. If there is none and canExit is set, it marks the server inactive, and
// the goroutine must exit.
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

// complete publishes a callout's result to its waiters, the Recorder and the log.
func (v *Verifier) complete(s *server, c *callout, res Result) {
	v.outcomes.WithLabelValues(res.Outcome.String()).Inc()
	// A sender whose wait timed out was deferred. Unless the result is remembered, every retry would be deferred
	// too, until the mail bounces.
	late := res.Outcome != Exists && res.Outcome != NoSuchUser && time.Since(c.start) >= v.cfg.Load().Wait
	v.mu.Lock()
	c.tally.record(res.Outcome)
	s.reachable = res.Outcome != Unavailable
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
	refusal := res.Refusal()
	repeated := s.lastRefusal == string(c.to)+refusal
	s.lastRefusal = string(c.to) + refusal
	v.mu.Unlock()
	c.result = res
	close(c.done)
	if res.Outcome == Exists || res.Outcome == NoSuchUser {
		v.deps.Recorder.RecordRecipient(c.login, c.to, res)
	}
	if changed || late {
		v.deps.Recorder.RecordServer(c.login, c.to.Domain(), res)
	}
	if refusal != "" && !repeated && !(changed && res.Outcome == Blocked) { // that is logged below
		v.deps.Log.Info("customer server refused a callout", "account", c.login, "to", c.to, "server", s.target.Name, "reply", refusal)
	}
	if !changed {
		return
	}
	switch res.Outcome {
	case Blocked:
		v.deps.Log.Warn("customer server rejects all callouts, so recipients are accepted unverified; "+
			"ask the customer to check that it accepts mail from this server and has its users configured",
			"account", c.login, "domain", c.to.Domain(), "server", s.target.Name, "reply", res.Reply.String())
	case CatchAll:
		v.deps.Log.Info("customer server accepts any recipient, so callouts are paused for several hours; "+
			"the customer should configure it to reject unknown recipients",
			"account", c.login, "domain", c.to.Domain(), "server", s.target.Name)
	}
}

// keepLateResult keeps a completed callout for the sender's retry. v.mu must be held.
func (v *Verifier) keepLateResult(c *callout) {
	now := time.Now()
	if len(v.callouts) >= maxLateResults {
		for to, old := range v.callouts { // order does not matter, because all late results are deleted
			if !old.keepUntil.IsZero() {
				delete(v.callouts, to)
			}
		}
	}
	c.keepUntil, v.callouts[c.to] = now.Add(lateResultTTL), c
}

// session is the SMTP connection used for one server's callouts.
type session struct {
	target    smtpclient.Target // the server's, for the account of the current callout
	verifier  *Verifier
	server    *server
	conn      *smtpclient.Conn // nil if not connected
	rcptCount int              // RCPT commands sent on conn
}

func (sess *session) quit() {
	if sess.conn == nil {
		return
	}
	sess.conn.Quit()
	sess.conn = nil
}

// verify runs one callout. It probes a random address and then the recipient.
func (sess *session) verify(c *callout) Result {
	ds, backoff := sess.domainState(c.to.Domain())
	if backoff != nil {
		return *backoff
	}
	lastReply, isRepeat := sess.lastRejection(c.to)
	if err := sess.probeRandom(ds, isRepeat); err != nil {
		return errorResult(err)
	}
	if r := ds.randomReply; !r.Permanent() {
		return sess.newResult(c, r, classifyReply(r, r, ds.recentlyAccepted()))
	}
	repeats := &sess.server.otherRepeats
	if isRepeat && !sess.mayProbe(c.to, repeats) {
		res := sess.interpret(c, ds, lastReply)
		if res.Outcome != NoSuchUser {
			return res
		}
		if sess.verifier.deps.Recorder.MayLackUsers(c.login, c.to.Domain(), res) {
			return sess.newResult(c, lastReply, Inconclusive)
		}
		repeats = new(allowance) // only a new reply may reject mail
	}
	reply, err := sess.rcpt(c.to, repeats)
	if err != nil {
		return errorResult(err)
	}
	return sess.interpret(c, ds, reply)
}

// probeRandom updates ds.randomReply if it has expired. isRepeat leaves the allowance to a rejected recipient.
func (sess *session) probeRandom(ds *domainState, isRepeat bool) (err error) {
	reply := ds.randomReply
	if time.Now().Before(ds.randomExpiry) && !reply.Temporary() {
		return nil
	}
	mayRepeat := !isRepeat && sess.mayProbe(ds.randomAddr, &sess.server.otherRepeats)
	if !reply.Permanent() || mayRepeat {
		if reply, err = sess.rcpt(ds.randomAddr, &sess.server.otherRepeats); err != nil {
			return err
		}
	}
	ttl := randomProbeTTL
	if reply.Positive() {
		ttl = catchAllTTL
	}
	sess.withLock(func() {
		ds.randomReply, ds.randomExpiry = reply, time.Now().Add(ttl)
		ds.controlsRejected = false
	})
	return nil
}

// interpret returns the result for a recipient's reply. If that is a rejection and the server has accepted no one
// recently, it also probes addresses that should exist, because a server with a broken user directory rejects everyone.
func (sess *session) interpret(c *callout, ds *domainState, reply mail.Reply) Result {
	domain := c.to.Domain()
	if reply.Positive() {
		sess.withLock(func() { ds.recordAccepted(c.to) })
	}
	if reply.Status == (mail.Status{5, 4, 1}) { // Microsoft 365 also sends this to everybody once a tenant lacks the domain
		sess.withLock(func() { ds.lastAccepted = time.Time{} })
	}
	if reply.Permanent() && !ds.recentlyAccepted() && !ds.controlsRejected {
		// prefer the latest; the user accepted here earlier may have been deleted
		if knownRcpt := sess.verifier.deps.Recorder.KnownRecipient(c.login, domain); knownRcpt != "" {
			sess.withLock(func() { ds.knownRcpt = knownRcpt })
		}
		if err := sess.probeControls(ds, domain); err != nil {
			return errorResult(err)
		}
	}
	res := sess.newResult(c, reply, classifyReply(reply, ds.randomReply, ds.recentlyAccepted()))
	if res.Outcome == Inconclusive && reply.Status == (mail.Status{5, 4, 1}) && ds.controlsRejected && ds.knownRcpt == "" {
		res.Outcome = Blocked // a Microsoft 365 tenant that has never accepted anybody
	}
	res.PostmasterOnly = res.Outcome == NoSuchUser && ds.postmasterOnly
	res.MaybeReinstalled = res.PostmasterOnly && time.Since(ds.usersLostAt) < newServerGrace
	return res
}

// recordAccepted records that the server accepted a recipient. Postmaster and abuse exist by default and prove
// nothing about other users.
func (ds *domainState) recordAccepted(to mail.Address) {
	if to.IsOffice() {
		ds.postmasterOnly = ds.postmasterOnly || !ds.recentlyAccepted()
	} else {
		ds.knownRcpt, ds.postmasterOnly, ds.usersLostAt = to, false, time.Time{}
	}
	ds.lastAccepted, ds.controlsRejected = time.Now(), false
}

// recentlyAccepted reports whether the server accepted a recipient within acceptedTTL, which shows that its user
// directory works.
func (ds *domainState) recentlyAccepted() bool { return time.Since(ds.lastAccepted) < acceptedTTL }

// probeControls probes a previously accepted recipient and then postmaster, which every domain must have (RFC 5321
// section 4.5.1).
func (sess *session) probeControls(ds *domainState, domain mail.Domain) error {
	conclusive, userLost := true, false
	postmaster := mail.Address("postmaster@" + string(domain))
	for _, to := range []mail.Address{ds.knownRcpt, postmaster} {
		if to == "" {
			continue
		}
		if !sess.mayProbe(to, &sess.server.controlRepeats) {
			userLost = true
			continue
		}
		reply, err := sess.rcpt(to, &sess.server.controlRepeats)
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

// errorResult returns the Result of a callout that failed before a RCPT reply.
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

// domainState returns a domain's state. If the server is in backoff, backoff is the result to return.
func (sess *session) domainState(domain mail.Domain) (ds *domainState, backoff *Result) {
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
	wasCatchAll := ds.randomReply.Positive() && time.Now().After(ds.randomExpiry)
	if ds.randomAddr == "" || wasCatchAll {
		ds.randomAddr, ds.randomReply = mail.Address(sess.randomLocalPart()+"@"+string(domain)), mail.Reply{}
	}
	if time.Now().Before(sess.server.backoffUntil) {
		res := sess.server.backoffResult
		backoff = &res
	}
	return ds, backoff
}

// withLock calls change with Verifier.mu held.
func (sess *session) withLock(change func()) {
	sess.verifier.mu.Lock()
	defer sess.verifier.mu.Unlock()
	change()
}

// randomLocalPart returns a local part that almost certainly does not exist. Verifier.mu must be held.
func (sess *session) randomLocalPart() string {
	const alphabet = "bcdfghjklmnpqrstvwxz"
	b := make([]byte, 14)
	for i := range b {
		b[i] = alphabet[sess.verifier.rng.IntN(len(alphabet))]
	}
	return string(b)
}

// rcpt sends RCPT for one address in a separate transaction that never reaches DATA. An error means that the server
// is unreachable or rejected an earlier command. A repeated rejection is charged to repeats.
func (sess *session) rcpt(to mail.Address, repeats *allowance) (mail.Reply, error) {
	reply, err := sess.tryRcpt(to)
	if err != nil && sess.rcptCount > 0 && sess.verifier.ctx.Err() == nil { // the server may have closed the reused connection
		sess.abort()
		reply, err = sess.tryRcpt(to)
	}
	if err != nil {
		sess.abort()
		sess.withLock(func() { sess.server.backoffUntil = time.Now().Add(unreachableBackoff) })
	}
	sess.recordReply(to, reply, repeats)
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
	if !resp.Positive() { // the server rejects the null sender, so nothing can be verified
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

// setAccount prepares for a callout of an account. Accounts with the same route share the connection, unless its
// address has been reassigned from this account.
func (sess *session) setAccount(login mail.Login) {
	sess.target = sess.server.target
	if sess.target.Account = login; sess.conn == nil {
		return
	}
	if _, err := sess.target.DropReassigned(sess.verifier.deps.Lines, []netip.Addr{sess.conn.Remote.Addr()}); err != nil {
		sess.quit()
	}
}

func (sess *session) connect() error {
	client := smtpclient.Client{Host: sess.verifier.deps.Host, Self: sess.verifier.deps.Self, RouteGuards: sess.verifier.deps.RouteGuards, Lines: sess.verifier.deps.Lines, ConnectTimeout: calloutTimeout, GreetingTimeout: calloutTimeout, ConnContext: sess.verifier.ctx}
	if sess.verifier.deps.Sources != nil {
		client.Sources = sess.verifier.deps.Sources()
	}
	conn, connErr := client.Connect(sess.verifier.ctx, sess.target)
	if connErr != nil {
		return connErr
	}
	sess.conn = conn
	return nil
}
