package probe

import (
	"errors"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

// serve asks a server all that waits for it, and goes when nothing has come for a while.
func (r *Recipients) serve(s *server) {
	l := &line{r: r, s: s}
	defer l.close()
	idle := time.NewTimer(idleTime)
	defer idle.Stop()
	for late := false; ; {
		v, gone := r.next(s, late || l.conn == nil || r.life.Err() != nil)
		switch {
		case v != nil:
			r.answer(s, v, l.ask(v))
			late = false
			idle.Reset(idleTime)
			continue
		case gone:
			return
		}
		select {
		case <-s.wake:
		case <-idle.C:
			late = true
		case <-r.life.Done():
		}
	}
}

// next takes the next question. Where there is none the goroutine goes, if it may.
func (r *Recipients) next(s *server, mayGo bool) (v *visit, gone bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(s.waiting) > 0 {
		v, s.waiting = s.waiting[0], s.waiting[1:]
		return v, false
	}
	if mayGo {
		s.working = false
		r.busy--
	}
	return nil, mayGo
}

// answer tells all who want to know.
func (r *Recipients) answer(s *server, v *visit, f Found) {
	r.asked.WithLabelValues(f.Outcome.String()).Inc()
	// Who has waited in vain was told to come again. If nothing were remembered he would be told so
	// each time, until his server returns the mail.
	late := f.Outcome != Exists && f.Outcome != NoSuchUser && time.Since(v.began) >= r.cfg.Load().Wait
	r.mu.Lock()
	if late && f.Outcome != Silent {
		r.keep(v)
	} else {
		delete(r.open, v.to)
	}
	if time.Now().Before(s.away) {
		s.why = f
	}
	h := s.habits[v.to.Domain()]
	news := false
	if h != nil && f.Outcome != Silent && f.Outcome != Unclear {
		shown := f.Outcome
		if shown == NoSuchUser {
			shown = Exists
		}
		news = h.shown != shown && (h.shown != NotYet || shown != Exists)
		h.shown = shown
	}
	r.mu.Unlock()
	v.found = f
	close(v.done)
	if f.Outcome == Exists || f.Outcome == NoSuchUser {
		r.deps.Learner.Heard(v.login, v.to, f)
	}
	if news || late {
		r.deps.Learner.Shown(v.login, v.to.Domain(), f)
	}
	if !news {
		return
	}
	switch f.Outcome {
	case Refuses:
		r.deps.Log.Warn("customer server rejects all callouts, so recipients are accepted unverified; "+
			"ask the customer to check that it accepts mail from this server and has its users configured",
			"account", v.login, "domain", v.to.Domain(), "server", s.target.String(), "reply", f.Reply.String())
	case TakesAll:
		r.deps.Log.Info("customer server accepts any recipient, so callouts are paused for several hours; "+
			"the customer should configure it to reject unknown recipients",
			"account", v.login, "domain", v.to.Domain(), "server", s.target.String())
	}
}

// keep lets who comes again have a late answer; r.mu is held.
func (r *Recipients) keep(v *visit) {
	now := time.Now()
	if len(r.open) >= maxLate {
		for to, old := range r.open { // order does not matter: all go
			if !old.late.IsZero() {
				delete(r.open, to)
			}
		}
	}
	v.late, r.open[v.to] = now.Add(lateLife), v
}

// line is the connection to a server.
type line struct {
	r     *Recipients
	s     *server
	conn  *smtpclient.Conn // nil: none
	asked int              // on it
}

func (l *line) close() {
	if l.conn == nil {
		return
	}
	l.conn.W.WriteString("QUIT\r\n")
	l.conn.W.Flush()
	l.conn.Close()
	l.conn = nil
}

// ask finds out whether a recipient exists: what the server says of a name that nobody has, then
// what it says of him, and, where it has not taken anybody of late, whether it still does: one whose
// directory is broken knows nobody.
func (l *line) ask(v *visit) Found {
	domain := v.to.Domain()
	h, madeUp, away := l.habit(domain)
	if away != nil {
		return *away
	}
	if madeUp.Code == 0 {
		reply, err := l.rcpt(h.name)
		if err != nil {
			return silent(err)
		}
		madeUp = reply
		l.note(func() {
			h.madeUp, h.until, h.checked = reply, time.Now().Add(habitLife), false
			if reply.Positive() {
				h.until = time.Now().Add(takesLife)
			}
		})
	}
	if !madeUp.Permanent() {
		return l.found(v, madeUp, judge(madeUp, madeUp, h.takes()))
	}
	reply, err := l.rcpt(v.to)
	if err != nil {
		return silent(err)
	}
	if reply.Positive() {
		l.note(func() { h.takesFor(v.to) })
	}
	if reply.Permanent() && !h.takes() && !h.checked {
		if someone := l.r.deps.Learner.Somebody(v.login, domain); someone != "" { // who was known an hour ago may have left
			l.note(func() { h.someone = someone })
		}
		if err := l.check(h, domain); err != nil {
			return silent(err)
		}
	}
	f := l.found(v, reply, judge(reply, madeUp, h.takes()))
	f.Bare = f.Outcome == NoSuchUser && h.bare
	f.Anew = f.Bare && time.Since(h.forgot) < peopling
	return f
}

// takesFor notes somebody whose mail the server takes. Its postmaster comes with it, and says nothing of others.
func (h *habit) takesFor(to mail.Address) {
	if to.IsOffice() {
		h.bare = h.bare || !h.takes()
	} else {
		h.someone, h.bare, h.forgot = to, false, time.Time{}
	}
	h.taken, h.checked = time.Now(), false
}

// takes reports whether the server has just taken mail for somebody: so it knows its users.
func (h *habit) takes() bool { return time.Since(h.taken) < takenLife }

// check asks about somebody for whom the server has taken mail before, and its postmaster: every
// domain has one (RFC 5321 section 4.5.1).
func (l *line) check(h *habit, domain mail.Domain) error {
	sure, forgot := true, false
	master := mail.Address("postmaster@" + string(domain))
	for _, to := range []mail.Address{h.someone, master} {
		if to == "" {
			continue
		}
		reply, err := l.rcpt(to)
		if err != nil {
			return err
		}
		if reply.Positive() || to != master && reply.Permanent() && replyclass.IsMailboxError(reply) {
			l.note(func() {
				h.taken, h.bare = time.Now(), to == master
				if to != master {
					h.forgot = time.Time{}
				} else if forgot && h.forgot.IsZero() {
					h.forgot = time.Now()
				}
			})
			return nil
		}
		forgot = forgot || reply.Permanent()
		sure = sure && !reply.Temporary()
	}
	l.note(func() { h.checked = sure })
	return nil
}

// silent is the answer of a server that did not come to the question.
func silent(err error) Found {
	var r *smtpclient.ConnectError
	if errors.As(err, &r) && r.Reply.Permanent() {
		return Found{Outcome: Refuses, Reply: r.Reply}
	}
	return Found{Outcome: Silent, Reply: mail.Reply{Text: err.Error()}}
}

func (l *line) found(v *visit, reply mail.Reply, o Outcome) Found {
	f := Found{Outcome: o, Reply: reply}
	if l.conn != nil {
		f.Passed = Passed(reply, v.to, l.conn.ServerName, l.conn.Host)
	}
	return f
}

// habit gives a domain's, and what was said of a made-up name if that still counts. away: the
// server is to be left alone, and this is the answer.
func (l *line) habit(domain mail.Domain) (h *habit, madeUp mail.Reply, away *Found) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	h = l.s.habits[domain]
	if h == nil {
		if len(l.s.habits) >= maxServers {
			clear(l.s.habits)
		}
		h = &habit{}
		l.s.habits[domain] = h
	}
	if h.name == "" || time.Now().After(h.until) && !h.madeUp.Temporary() {
		h.name, h.madeUp = mail.Address(l.madeUp()+"@"+string(domain)), mail.Reply{}
	}
	if h.madeUp.Temporary() {
		h.madeUp = mail.Reply{}
	}
	if time.Now().Before(l.s.away) {
		why := l.s.why
		away = &why
	}
	return h, h.madeUp, away
}

// note changes a habit.
func (l *line) note(change func()) {
	l.r.mu.Lock()
	defer l.r.mu.Unlock()
	change()
}

// madeUp is a local part that nobody has; r.mu is held.
func (l *line) madeUp() string {
	const letters = "bcdfghjklmnpqrstvwxz"
	b := make([]byte, 14)
	for i := range b {
		b[i] = letters[l.r.rng.IntN(len(letters))]
	}
	return string(b)
}

// rcpt names one recipient in a transaction of its own, which never comes to DATA. An error is a
// server that was not reached, or will not hear the question.
func (l *line) rcpt(to mail.Address) (mail.Reply, error) {
	reply, err := l.try(to)
	if err != nil && l.asked > 0 && l.r.life.Err() == nil { // it may have grown tired of this connection
		l.drop()
		reply, err = l.try(to)
	}
	if err != nil {
		l.drop()
		l.note(func() { l.s.away = time.Now().Add(silenceLife) })
	}
	return reply, err
}

func (l *line) drop() {
	if l.conn != nil {
		l.conn.Close()
	}
	l.conn, l.asked = nil, 0
}

func (l *line) try(to mail.Address) (mail.Reply, error) {
	if l.asked >= perConn {
		l.close()
		l.asked = 0
	}
	if l.conn == nil {
		if err := l.connect(); err != nil {
			return mail.Reply{}, err
		}
	}
	from := "MAIL FROM:<>"
	if to.NeedsUTF8() {
		if !l.conn.Ext.UTF8 {
			return mail.Reply{Code: 450, Text: "the server does not support SMTPUTF8 addresses"}, nil
		}
		from += " SMTPUTF8"
	}
	a, err := l.conn.Command(from)
	if err != nil {
		return mail.Reply{}, err
	}
	if !a.Positive() { // it takes no notifications: nothing can be learned
		return mail.Reply{}, &smtpclient.ConnectError{Reply: a.Reply, Err: errors.New("the server rejects the null sender")}
	}
	if a, err = l.conn.Command("RCPT TO:<" + to.Wire() + ">"); err != nil {
		return mail.Reply{}, err
	}
	l.asked++
	if a.Code == 421 {
		l.drop()
		return a.Reply, nil
	}
	if rset, err := l.conn.Command("RSET"); err != nil || !rset.Positive() {
		l.drop()
	}
	return a.Reply, nil
}

func (l *line) connect() error {
	c := smtpclient.Client{Host: l.r.deps.Host, Self: l.r.deps.Self, RouteGuards: l.r.deps.Fences, ConnectTimeout: serverTime, GreetingTimeout: serverTime, ConnContext: l.r.life}
	if l.r.deps.Sources != nil {
		c.Sources = l.r.deps.Sources()
	}
	conn, refusal := c.Connect(l.r.life, l.s.target)
	if refusal != nil {
		return refusal
	}
	l.conn = conn
	return nil
}
