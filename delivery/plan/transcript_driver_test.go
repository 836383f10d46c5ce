package plan_test

// This file stands in for package session. It turns the commands of a transcript into events, and tracks the actions.

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

var (
	policies = map[string]plan.Policy{"customer": plan.Customer, "atrn": plan.ATRN, "smarthost": plan.Smarthost, "mx": plan.MX}
	causes   = map[string]spool.Cause{"new": spool.CauseNew, "login": spool.CauseLogin, "timer": spool.CauseTimer, "atrn": spool.CauseATRN}
)

// driver runs the attempts of one transcript.
type driver struct {
	now, wakeAt mail.Time
	out         output
	learned     spool.Concurrency // at the last result

	attempt    *plan.Attempt
	unread     []*plan.Job
	conns      map[plan.ConnID]*conn
	dialError  mail.Reply // of the last dial that failed
	hasGivenUp bool
	isServing  bool
}

// conn is a connection that is open or being opened.
type conn struct {
	id        plan.ConnID
	roundTrip time.Duration
	inFlight  []sentJob // oldest first
	repliedAt mail.Time
	isOpen    bool
	isClosing bool
}

type sentJob struct {
	*plan.Job
	at mail.Time
}

// readyAt returns when the server can begin the oldest message in flight, with the whole round trip counted before that.
func (c *conn) readyAt() mail.Time { return max(c.repliedAt, c.inFlight[0].at.Add(c.roundTrip)) }

// run runs a command, and returns its output.
func (d *driver) run(c *command) string {
	d.out = output{}
	if slices.Contains(c.words, "attempt") { // the timers of an unfinished attempt must not run for days
		d.wakeAt = 0
	}
	if strings.HasPrefix(c.words[0], "+") {
		d.advanceTo(d.now.Add(c.duration(c.next()[1:])))
	}
	switch verb := c.next(); verb {
	case "attempt":
		d.begin(c)
	case "queue":
		d.enqueue(c)
	case "mail":
		d.enqueue(c)
		d.step(plan.NewMail{})
	case "connected":
		d.connect(c)
	case "unreachable", "refused":
		d.failDials(c, verb == "refused")
	case "written":
		d.step(plan.Written{Job: d.connOf(c, c.number(c.next())).inFlight[0].Job})
	case "replies":
		d.reply(c)
	case "probed":
		d.step(plan.Probed{Conn: d.find(c, c.number(c.next())).id, Reply: c.reply(replyclass.Rcpt)})
	case "lost":
		d.lose(c)
	case "halt":
		d.step(plan.Halt{})
	case "wait":
	case "serve":
		d.serve(c)
	case "result":
		d.printResult()
	default:
		c.fail("unknown command %q", verb)
	}
	if len(c.words) > 0 {
		c.fail("unknown arguments %q", c.words)
	}
	return d.out.String()
}

// begin begins an attempt. Its options are:
//
//	cause=new      why the attempt runs
//	unproven       the route has never accepted mail; otherwise it did an hour ago
//	connections=1  the stored number of connections that has worked best
//	learned        the route has what the last result has stored instead
//	ceiling=10     the configured limit on connections
//	callouts       the account verifies recipients at the server
//	unfinalized    the cluster may still return to the previous release
//	retry=0s       the time until the route's next regular retry
func (d *driver) begin(c *command) {
	policy, isPolicy := policies[c.next()]
	cause, isCause := causes[c.option("cause", "new")]
	if !isPolicy || !isCause {
		c.fail("unknown policy or cause")
	}
	s := plan.Setup{
		Policy:         policy,
		Cause:          cause,
		Settings:       new(spool.DefaultSettings()),
		Times:          plan.NewTimes(spool.RejectionTimes{}),
		CachesUsers:    c.has("callouts"),
		IsFinalized:    !c.has("unfinalized"),
		MaxConnections: c.number(c.option("ceiling", "10")),
		WindowMessages: 100,
		WindowBytes:    1 << 20,
		Linger:         200 * time.Millisecond,
	}
	s.State.RetryAt = d.now.Add(c.duration(c.option("retry", "0s")))
	s.State.Concurrency.Connections = c.number(c.option("connections", "0"))
	if c.has("learned") {
		s.State.Concurrency = d.learned
	}
	if !c.has("unproven") {
		s.State.LastSuccess = d.now.Add(-time.Hour)
	}
	*d = driver{now: d.now, out: d.out, learned: d.learned, attempt: plan.New(d.now, s), conns: map[plan.ConnID]*conn{}}
}

// enqueue adds messages. With the option due, they were deferred one retry interval before they are due.
func (d *driver) enqueue(c *command) {
	ids := c.numbers()
	from, to, account := c.option("from", ""), c.option("to", "anna"), c.option("account", "")
	size, due := parse(c, mail.ParseSize, c.option("size", "4k")), c.option("due", "")
	for _, id := range ids {
		m := &spool.Message{ID: mail.ID(id), Size: int64(size), Arrived: d.now}
		m.From = mail.Address(cmp.Or(from, fmt.Sprint("sender", id)) + "@example.org")
		m.To = []spool.Recipient{{Address: mail.Address(to + "@example.com")}}
		if account != "" {
			m.Sender = &spool.Sender{Login: mail.Login(account)}
		}
		if due != "" {
			m.RetryAt = d.now.Add(c.duration(due))
			m.Arrived = m.RetryAt.Add(-d.attempt.Settings.Retry)
			m.Attempts = 1
			m.To[0].LastReply = mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "mailbox full"}
			m.To[0].Deferral = spool.Deferral{At: m.Arrived, RetryAt: m.RetryAt, Scope: spool.ScopeMessage}
		}
		d.unread = append(d.unread, &plan.Job{Msg: m, To: m.To})
	}
}

func (d *driver) find(c *command, id int) *conn {
	found := d.conns[plan.ConnID(id)]
	if found == nil {
		c.fail("there is no connection %d", id)
	}
	return found
}

// connOf returns the connection on which a message is the oldest in flight.
func (d *driver) connOf(c *command, id int) *conn {
	for _, conn := range d.busyConns() {
		if conn.inFlight[0].Msg.ID == mail.ID(id) {
			return conn
		}
	}
	c.fail("message %d is not the next on any connection, after:\n%s", id, &d.out)
	return nil
}

func (d *driver) busyConns() (busy []*conn) {
	for _, id := range slices.Sorted(maps.Keys(d.conns)) {
		if conn := d.conns[id]; len(conn.inFlight) > 0 {
			busy = append(busy, conn)
		}
	}
	return busy
}

func (d *driver) connect(c *command) {
	ids := c.numbers()
	host := c.option("host", "192.0.2.1")
	s := plan.Server{
		Name:        host + ":25",
		Host:        host,
		Addr:        parse(c, netip.ParseAddrPort, host+":25"),
		Overlaps:    true,
		Streams:     true,
		MaxMessages: c.number(c.option("max-messages", "0")),
		RoundTrip:   c.duration(c.option("rtt", "1ms")),
		IsLast:      !c.has("has-next"),
		IsFallback:  c.has("fallback"),
	}
	for _, id := range ids {
		conn := d.find(c, id)
		conn.isOpen, conn.roundTrip = true, s.RoundTrip
		d.step(plan.Connected{Conn: conn.id, Server: s})
	}
}

func (d *driver) failDials(c *command, wasReached bool) {
	d.dialError = mail.Reply{}
	if wasReached {
		d.dialError = mail.Reply{Code: 421, Text: "try again later"}
	}
	for _, id := range c.numbers() {
		delete(d.conns, d.find(c, id).id)
		d.step(plan.DialFailed{Conn: plan.ConnID(id), WasReached: wasReached})
	}
}

func (d *driver) reply(c *command) {
	ids := c.numbers()
	stage := replyclass.EndOfData
	if c.has("mail") {
		stage = replyclass.Mail
	} else if c.has("rcpt") {
		stage = replyclass.Rcpt
	}
	reply := c.reply(stage)
	for _, id := range ids {
		d.answer(d.connOf(c, id), reply)
	}
}

// answer passes the reply to the oldest message on a connection. The spool has no history of any user.
func (d *driver) answer(conn *conn, reply replyclass.Classified) {
	j := conn.inFlight[0].Job
	to := j.To[0].Address
	e := plan.Replies{Job: j, Replies: []plan.Reply{{To: to, Classified: reply}}, Took: max(d.now.Sub(conn.readyAt()), time.Microsecond)}
	if reply.Stage == replyclass.EndOfData {
		e.Transfers = 1
	}
	if !reply.Positive() {
		e.Histories = plan.Histories{to: {}}
	}
	conn.inFlight, conn.repliedAt = conn.inFlight[1:], d.now
	d.step(e)
}

// serve accepts messages, each of which takes the server the same time. A serial server processes one message at a time.
// Otherwise the connections work in parallel.
func (d *driver) serve(c *command) {
	count, each, isSerial := c.number(c.next()), c.duration(c.option("each", "")), c.has("serial")
	d.isServing = true
	for range count {
		busy := d.busyConns()
		if len(busy) == 0 {
			c.fail("no message is in flight, after:\n%s", &d.out)
		}
		next := slices.MinFunc(busy, func(a, b *conn) int { return cmp.Compare(a.readyAt(), b.readyAt()) })
		start := next.readyAt()
		if isSerial {
			start = max(start, d.now)
		}
		d.advanceTo(start.Add(each))
		d.answer(next, replyclass.Of(replyclass.EndOfData, mail.Reply{Code: 250}))
	}
	d.isServing = false
	var counts []string
	for _, conn := range d.busyConns() {
		counts = append(counts, fmt.Sprint(len(conn.inFlight)))
	}
	if len(counts) > 0 {
		d.out.printf("(in flight: %s)", strings.Join(counts, " + "))
	}
}

// lose ends connections, by default before the reply to MAIL.
func (d *driver) lose(c *command) {
	ids := c.numbers()
	loss := plan.Loss{Reason: "connection lost", Fault: fault.Info{Cause: fault.Lost}, Stage: replyclass.Mail, Is421: c.has("421")}
	if c.has("timeout") {
		loss.Fault = fault.Info{Cause: fault.Silent, TimedOut: true}
	}
	if c.has("after-data") {
		loss.Stage = replyclass.EndOfData
		loss.HasMailReply, loss.HasRecipients, loss.HasData = true, true, true
		loss.IsUnconfirmed = !loss.Is421
	}
	for _, id := range ids {
		conn := d.find(c, id)
		e := plan.Closed{Conn: conn.id, Loss: new(loss), Transfers: map[*plan.Job]int{}}
		if len(conn.inFlight) > 0 {
			e.Loss.Job = conn.inFlight[0].Job
		}
		for i := 0; i < len(conn.inFlight) && loss.HasData; i++ {
			e.Transfers[conn.inFlight[i].Job] = 1
		}
		delete(d.conns, conn.id)
		d.step(e)
	}
}

// advanceTo lets time pass. The actions of a Timer are printed with the time that had passed by then.
func (d *driver) advanceTo(t mail.Time) {
	start := d.now
	for d.wakeAt != 0 && d.wakeAt <= t {
		d.now, d.wakeAt = d.wakeAt, 0
		d.out.prefix = fmt.Sprintf("timer at +%v: ", d.now.Sub(start))
		d.step(plan.Timer{})
	}
	d.out.prefix = ""
	d.now = max(d.now, t)
}

// step passes an event to the attempt, and then the events that follow from its actions at once.
func (d *driver) step(e plan.Event) {
	for events := []plan.Event{e}; len(events) > 0; events = events[1:] {
		for _, action := range d.attempt.Step(d.now, events[0]) {
			d.print(action)
			if answer := d.perform(action); answer != nil {
				events = append(events, answer)
			}
		}
		events = append(events, d.finishClosing()...)
	}
}

// perform performs an action, and returns the event that answers it at once, or nil.
func (d *driver) perform(action plan.Action) plan.Event {
	switch a := action.(type) {
	case plan.Read:
		e := plan.Mail{Jobs: d.unread, IsEnd: true}
		d.unread = nil
		return e
	case plan.Dial:
		d.conns[a.Conn] = &conn{id: a.Conn}
	case plan.GiveUp:
		d.hasGivenUp = true
		return plan.Unusable{Reply: d.dialError, Stated: d.dialError}
	case plan.Send:
		conn := d.conns[a.Conn]
		conn.inFlight = append(conn.inFlight, sentJob{a.Job, d.now})
	case plan.Close:
		d.conns[a.Conn].isClosing = true
	case plan.Wake:
		d.wakeAt = d.now.Add(a.After)
	case plan.End:
		d.wakeAt = 0
	}
	return nil
}

// finishClosing ends the closing connections that have no messages in flight, and returns the events for that.
func (d *driver) finishClosing() (events []plan.Event) {
	for _, id := range slices.Sorted(maps.Keys(d.conns)) {
		conn := d.conns[id]
		if !conn.isClosing || len(conn.inFlight) > 0 {
			continue
		}
		delete(d.conns, id)
		if conn.isOpen {
			events = append(events, plan.Closed{Conn: id})
		} else {
			events = append(events, plan.DialFailed{Conn: id})
		}
	}
	return events
}
