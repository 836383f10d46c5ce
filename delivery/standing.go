package delivery

import (
	"math"
	"slices"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// maxDoubts is how many refusals wait for what the server says to the postmaster.
	maxDoubts = 100
	// maxTries is how often a server that took mail before must refuse a message without a
	// postmaster or another message that speaks for it: one that has just been started may
	// know no users yet.
	maxTries = 6
	// maxRow is how many messages in a row are returned for their sender or content at once, by a
	// server that takes none: its filter or its DNS may be broken. So many without a recipient whom a
	// new server knows are kept: it may have no users yet.
	maxRow = 3
	// peopling is how long a new server may know nobody: mail comes to it one by one, and somebody adds its users
	// when he has the time.
	peopling = 24 * time.Hour
	// rebuilding is how long ago a server must have taken mail to be, perhaps, a new one at the old address.
	rebuilding = 2 * time.Hour
	// maxOthers is how many more domains a server is asked about that does not know the first.
	maxOthers = 3
	// manyTexts is how many messages a server refuses after their text before that is held
	// for the server's trouble and not for theirs.
	manyTexts = 3
)

// standing is what is known of a queue's servers, from earlier sessions and from this one. It
// decides whether a refusal for good is believed.
type standing struct {
	mu      sync.Mutex
	success mail.Time // when mail was last handed over
	trouble *spool.Trouble
	cut     bool // the last session ended with a lost connection

	takes   string                  // the last server that took mail in this session: see conn.server
	masters map[mail.Domain]mastery // what was said to postmasters
	speaks  bool                    // one of them would get mail
	doubts  []doubt
	row     int       // messages that were refused for their sender or content, and none taken
	last    mail.ID   // of them
	missed  []mail.ID // the first messages whose recipients a customer's servers do not know
	untried []mail.ID // likewise, of servers that have taken nothing since their route was set
	partly  bool      // mail waits of which this session has not heard whether the server knows its recipients

	// others are further domains of a customer that take the same way as one; nil: it is no customer's server.
	others func(mail.Domain) []mail.Domain
	also   []mail.Domain // of them, those that are still to be asked about

	blame *doubt // the last refusal that was not about the mail
	about replyclass.About
	texts int  // such refusals after a text
	sure  bool // the server takes nothing, whoever a message is for
}

// mastery is what a server said to the postmaster of a domain.
type mastery struct {
	server string
	reply  mail.Reply
}

// doubt is a refusal that may be about the route or the whole server. The server is asked
// for the postmaster; if the session ends before, the mail is tried again.
type doubt struct {
	job    *job
	at     mail.Time     // when it was heard
	tried  time.Duration // for how long the message was refused, as attempts tell
	stage  replyclass.Stage
	shared bool // others were to get the message with him
	to     spool.RecipientResult
	server string
	host   string
}

func (d *doubt) domain() mail.Domain { return d.to.Address.Domain() }

// read takes what earlier sessions have learned. What cannot be read is not known.
func (k *standing) read(rows Rows, q spool.QueueName) {
	k.masters = map[mail.Domain]mastery{}
	if row, ok, err := rows.Queue(q); err == nil && ok {
		k.success, k.cut = row.LastSuccess, row.LastOutcome == spool.OutcomeLost
	}
	if t, ok, err := rows.Trouble(q); err == nil && ok {
		k.trouble = &t
	}
}

// proven reports a server that took mail after its route was set, and is not in trouble.
func (k *standing) proven(since mail.Time) bool { return k.success > since && k.trouble == nil }

// decide says what becomes of a refusal. since is when the route was set, changed when any of
// the queue's was; old: the message has been tried for so long that it is given up without a reason.
func (k *standing) decide(d *doubt, since, changed mail.Time, old bool) replyclass.Decision {
	about, what := replyclass.Refusal{Stage: d.stage, Reply: d.to.Reply, Taken: k.takes == d.server}.Judge()
	switch {
	case about == replyclass.Message && k.takes != d.server && k.fussy(d):
		if len(k.doubts) >= maxDoubts {
			return replyclass.Keep
		}
		return replyclass.Ask
	case what == replyclass.Ask:
		about, what = k.settle(d, about, since, changed, old)
	}
	if what == replyclass.Keep && about != replyclass.Unclear {
		k.suspect(d, about, changed)
	}
	return what
}

// suspect accuses a server unless the refusal says nothing of other mail.
func (k *standing) suspect(d *doubt, about replyclass.About, changed mail.Time) {
	if k.success <= changed || !alien(d, about, k.success) {
		k.accuse(d, about)
	}
}

// fussy reports a server that refuses one message after the other for what is in it, and takes
// none. A message that it has refused often goes back all the same.
func (k *standing) fussy(d *doubt) bool {
	if m := &d.job.msg; m.ID != k.last {
		k.last = m.ID
		k.row++
	}
	return k.row > maxRow && !d.often()
}

// often reports a message that was tried and refused often enough to believe it. Each share of it that
// is refused counts as an attempt.
func (d *doubt) often() bool {
	return d.job.msg.Attempts+1 >= maxTries*max(1, d.job.shares) && d.refusedBefore()
}

// hadItsDay reports a message that was refused for so long that somebody would have added its recipient. Whose customer
// is online for an hour a day does not wait for weeks: names that are made up would fill his mailbox.
func (d *doubt) hadItsDay(changed mail.Time) bool {
	arrived := d.job.msg.Arrived
	return d.often() && d.at >= max(changed, arrived).Add(peopling) && (d.tried >= peopling || d.at >= arrived.Add(inDoubt))
}

// alien reports a refusal that says nothing of other mail, by a server that takes some: it took
// some while the message waited, or the sender may be forged. Whoever sends such mail must not
// cause alarm; of a server that is in trouble the next message tells.
func alien(d *doubt, about replyclass.About, success mail.Time) bool {
	m := &d.job.msg
	return m.Arrived < success || about == replyclass.Forwarding || about == replyclass.Login && m.From.Domain() == d.domain()
}

// refusedBefore reports whether the last try of the same recipient was refused for good, too:
// a server may put mail off for hours, and know no users when it begins to answer.
func (d *doubt) refusedBefore() bool {
	return slices.ContainsFunc(d.job.msg.To, func(r spool.Recipient) bool { return r.Address == d.to.Address && r.Last.Permanent() })
}

// settle decides where the reply alone does not. Before the text it depends on what the
// server says to the postmaster. Which texts it takes nobody can ask.
func (k *standing) settle(d *doubt, about replyclass.About, since, changed mail.Time, old bool) (replyclass.About, replyclass.Decision) {
	m, early, proven := k.masters[d.domain()], d.stage < replyclass.Data, k.proven(since)
	missed := early && about == replyclass.Recipient && k.others != nil && !replyclass.OfMailbox(d.to.Reply)
	untried := missed && (k.success <= changed || since == math.MaxInt64 && d.at < changed.Add(peopling))
	if missed {
		k.missed = count(k.missed, d)
	}
	if untried && k.success <= changed { // one with a route of its own may have taken some
		k.untried = count(k.untried, d)
	}
	switch {
	case early && !k.asked(d) && !(proven && d.hadItsDay(changed)): // some hang up before they can be asked
		return about, replyclass.Ask
	case missed && m.reply.Positive() && !old && (untried || k.rebuilt(d, since)): // postmasters come with a server, its users when somebody adds them
		switch {
		case k.deserted():
			return replyclass.Everybody, replyclass.Keep
		case !d.hadItsDay(changed):
			return replyclass.Unclear, replyclass.Keep
		}
		return about, replyclass.Return
	case early && m.reply.Positive(), proven && d.often(), !early && old:
		return about, replyclass.Return
	case proven, early && !m.reply.Permanent() && !old:
		return replyclass.Unclear, replyclass.Keep
	case about == replyclass.Recipient: // it knows nobody there
		return replyclass.Relay, replyclass.Keep
	}
	return replyclass.Everybody, replyclass.Keep
}

// accuse notes a refusal that is not about the mail. It may still be about one sender, or one
// text that the server chokes on.
func (k *standing) accuse(d *doubt, about replyclass.About) {
	k.blame, k.about = d, about
	if d.stage >= replyclass.Data {
		k.texts++
		k.sure = k.sure || k.texts >= manyTexts
		return
	}
	k.sure = k.sure || k.deserted() || k.asked(d) && shuts(k.masters[d.domain()].reply)
}

// count adds the message of a refusal to the first that were refused likewise.
func count(ids []mail.ID, d *doubt) []mail.ID {
	if len(ids) >= maxRow || slices.Contains(ids, d.job.msg.ID) {
		return ids
	}
	return append(ids, d.job.msg.ID)
}

// rebuilt reports a server that may be a new one at the old address: it took mail once, and knows nobody now for whom
// several messages wait. Those that were kept long with others, and are left when these have gone back, are still
// doubted. When that of a domain with a route of its own took mail nobody knows. How many there are does not show in a
// session that hears of a part of the queue: one that hears of all decides, or the end of a day.
func (k *standing) rebuilt(d *doubt, since mail.Time) bool {
	idle := since == math.MaxInt64 || k.takes == "" && d.at > k.success.Add(rebuilding)
	return idle && (len(k.missed) >= maxRow || d.often() || k.partly)
}

// leavesOut notes that a message waits which the server has neither taken nor refused in this session.
func (k *standing) leavesOut() {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.partly = true
}

// deserted reports a server that has taken nothing since its route was set, and knows nobody whom mail waits for.
func (k *standing) deserted() bool { return k.takes == "" && len(k.untried) >= maxRow }

// hears takes what a server says to the postmaster of a domain: who speaks for the domain must
// know him (RFC 5321 section 4.5.1).
func (k *standing) hears(d mail.Domain, server string, r mail.Reply) {
	k.masters[d] = mastery{server, r}
	k.speaks = k.speaks || r.Positive()
	k.sure = k.sure || k.blame != nil && shuts(r)
}

// shuts reports a reply to the postmaster by which a server has nothing to do with his domain. "Later" may be
// said to any first question; that one does not relay is no answer that time changes.
func shuts(r mail.Reply) bool { return r.Permanent() || replyclass.Stranger(r) }

// question is the domain whose postmaster a server is to be asked for; empty: none. last: there
// is no more mail for it now. (A session that waits for some may be stopped before it comes.)
func (k *standing) question(server string, last bool) mail.Domain {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !last && len(k.doubts) < maxDoubts {
		return ""
	}
	for i := range k.doubts {
		if d := &k.doubts[i]; d.server == server && !k.asked(d) {
			return d.domain()
		}
	}
	b := k.blame
	if !last || b == nil || b.stage >= replyclass.Data || b.server != server || k.takes != "" || k.speaks {
		return ""
	}
	switch asked := k.asked(b); {
	case k.sure && asked:
		return k.other()
	case !k.sure && !asked:
		return b.domain()
	}
	return ""
}

// other is the next domain to ask about where a server does not know one: it may know the customer's others,
// and then their mail is not to wait.
func (k *standing) other() mail.Domain {
	if k.about != replyclass.Relay || k.others == nil {
		return ""
	}
	if k.also == nil {
		k.also = append([]mail.Domain{}, k.others(k.blame.domain())...)
	}
	if len(k.also) == 0 {
		return ""
	}
	d := k.also[0]
	k.also = k.also[1:]
	return d
}

// asked reports whether the server has said what it would do with the postmaster's mail.
func (k *standing) asked(d *doubt) bool { return k.masters[d.domain()].server == d.server }

// old reports a trouble that was found before the route was changed.
func (k *standing) old(changed mail.Time) bool { return k.trouble != nil && k.trouble.Since < changed }

// refuses reports a server that takes nothing: its queue waits like that of one that is down.
func (k *standing) refuses() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sure && k.takes == "" && (!k.speaks || k.deserted())
}

// news is what the session has learned that the queue's row does not say; found nil: it has
// no trouble any more.
func (k *standing) news(changed mail.Time) (found *spool.Found, ok bool) {
	if !k.refuses() {
		return nil, k.trouble != nil && (k.takes != "" || k.speaks)
	}
	found = &spool.Found{About: uint8(k.about), Reply: k.blame.to.Reply, Remote: k.blame.server}
	return found, k.trouble == nil || k.old(changed) || !k.trouble.Found.Same(*found)
}
