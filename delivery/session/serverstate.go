package session

import (
	"slices"
	"sync"

	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

const (
	// MaxPending is how many refusals may wait for a probe before it is sent ahead of the remaining mail.
	MaxPending = 100
	// maxEvidence limits the accepted recipients and the probe replies that a session remembers.
	maxEvidence = 10_000
	// MaxTries is the number of attempts after which an unexplained refusal from a working server is final.
	MaxTries = 6
	// maxRow is how many messages in a row bounce at once for their sender or content while the server
	// accepts none. Beyond that, its filter or its DNS may be broken.
	maxRow = 3
	// maxOthers is how many further domains are probed at a server that does not know the first one.
	maxOthers = 3
	// manyTexts is how many messages a server must refuse after DATA before the fault counts as the server's.
	manyTexts = 3
)

// serverState is what a session knows about the servers of its queue. It decides which permanent
// refusals bounce mail (doc/design/delivery.md). The rule for unknown users is in unknownuser.go.
type serverState struct {
	mu sync.Mutex // guards what follows

	// From earlier sessions.
	success mail.Time // when mail was last delivered
	trouble *spool.DeliveryProblem
	cut     bool // the last session ended with a lost connection

	// From this session.
	takes    string                        // the last server that accepted mail; see conn.server
	accepted map[serverDomain]mail.Address // the last ordinary recipient accepted there
	probes   map[probe]mail.Reply          // a zero reply: the connection broke first
	speaks   bool                          // a probe, or mail for postmaster or abuse, was accepted
	pending  []refusal                     // these wait for a probe
	row      int                           // messages refused for their sender or content, with none accepted
	last     mail.ID                       // the latest of them

	// others returns further domains of the customer that share a domain's route; nil for a smarthost.
	others func(mail.Domain) []mail.Domain
	also   []mail.Domain // those of them that are still to be probed

	blame *refusal // the last refusal that was not about the message or its recipient
	about replyclass.Class
	texts int  // such refusals after DATA
	sure  bool // the server refuses mail for every recipient

	noUsers *spool.Rejection // see refusalPolicy.checkUsers
}

type serverDomain struct {
	server string
	domain mail.Domain
}

// probe is an RCPT command that tests a server. No message follows it.
type probe struct {
	server string
	to     mail.Address
}

func postmasterOf(d mail.Domain) mail.Address { return mail.Address("postmaster@" + string(d)) }

// refusal is a server's negative reply for one recipient.
type refusal struct {
	job    *job
	stage  replyclass.Stage
	shared bool // the transaction had other accepted recipients
	to     spool.RecipientResult
	server string
	host   string

	unknownUser bool             // see refusalPolicy.isUnknownUser
	history     spool.Acceptance // only of an unknown user
}

func (r *refusal) domain() mail.Domain { return r.to.Address.Domain() }

// stored returns the recipient as it was stored before this attempt.
func (r *refusal) stored() spool.Recipient {
	to := r.job.msg.To
	if i := slices.IndexFunc(to, func(x spool.Recipient) bool { return x.Address == r.to.Address }); i >= 0 {
		return to[i]
	}
	return spool.Recipient{}
}

// probe returns the probe that decides the refusal: for an unknown user the domain's last accepted
// recipient, otherwise the postmaster, whom every server must accept (RFC 5321 section 4.5.1).
func (r *refusal) probe() probe {
	if last := r.history.Last; last != "" && !last.NeedsUTF8() && !spoilt(last) {
		return probe{r.server, last}
	}
	return probe{r.server, postmasterOf(r.domain())}
}

// refusedBefore reports whether the previous attempt for the recipient was refused permanently too.
func (r *refusal) refusedBefore() bool { return r.stored().LastReply.Permanent() }

// often reports whether the message has had maxTries attempts. Each of its shares counts as an attempt.
func (r *refusal) often() bool {
	return r.job.msg.Attempts+1 >= MaxTries*max(1, r.job.shares) && r.refusedBefore()
}

// read loads what earlier sessions have stored. An unreadable record counts as missing.
func (k *serverState) read(rows Rows, q spool.QueueName) {
	k.accepted, k.probes = map[serverDomain]mail.Address{}, map[probe]mail.Reply{}
	if row, ok, err := rows.Queue(q); err == nil && ok {
		k.success, k.cut = row.LastSuccess, row.LastOutcome == spool.OutcomeLost
	}
	if t, ok, err := rows.Problem(q); err == nil && ok {
		k.trouble = &t
	}
}

// proven reports whether the server has accepted mail after the given time and is not in trouble.
func (k *serverState) proven(since mail.Time) bool { return k.success > since && k.trouble == nil }

// recordAccepted notes that a server accepted mail for an ordinary recipient.
func (k *serverState) recordAccepted(server string, to mail.Address) {
	if len(k.accepted) >= maxEvidence {
		clear(k.accepted)
	}
	k.takes, k.accepted[serverDomain{server, to.Domain()}] = server, to
}

// recordProbe notes the reply to a probe.
func (k *serverState) recordProbe(p probe, reply mail.Reply) {
	if len(k.probes) >= maxEvidence {
		clear(k.probes)
	}
	k.probes[p] = reply
	k.speaks = k.speaks || reply.Positive()
	k.sure = k.sure || k.blame != nil && p.to.IsOffice() && rejectsDomain(reply)
}

// rejectsDomain reports whether a reply to a postmaster probe rejects the whole domain. Postfix denies
// relaying with a 4xx code.
func rejectsDomain(r mail.Reply) bool { return r.Permanent() || replyclass.IsRelayDenied(r) }

func (k *serverState) probed(r *refusal) bool {
	_, ok := k.probes[r.probe()]
	return ok
}

// decide judges a permanent refusal other than an unknown user. since is when the route in use was set,
// changed is when any route of the queue was, and old means that the message has been tried for five days.
func (k *serverState) decide(r *refusal, since, changed mail.Time, old bool) replyclass.Decision {
	about, what := replyclass.Rejection{Stage: r.stage, Reply: r.to.Reply, AcceptedOthers: k.takes == r.server}.Classify()
	switch {
	case about == replyclass.Message && k.takes != r.server && k.rejectsEveryMessage(r):
		if len(k.pending) >= MaxPending {
			return replyclass.Defer
		}
		return replyclass.Undecided
	case what == replyclass.Undecided:
		about, what = k.decideUnexplained(r, about, k.proven(since), old)
	}
	if what == replyclass.Defer && about != replyclass.Unknown {
		k.suspect(r, about, changed)
	}
	return what
}

// rejectsEveryMessage counts a message that was refused for its sender or content, and reports whether
// there were so many in a row that this one is deferred.
func (k *serverState) rejectsEveryMessage(r *refusal) bool {
	if m := &r.job.msg; m.ID != k.last {
		k.last = m.ID
		k.row++
	}
	return k.row > maxRow && !r.often()
}

// decideUnexplained judges a refusal whose reply does not show whether the server works. Before DATA
// the postmaster probe decides. After DATA no probe is possible, so only repetition does.
func (k *serverState) decideUnexplained(r *refusal, about replyclass.Class, proven, old bool) (replyclass.Class, replyclass.Decision) {
	reply, probed := k.probes[r.probe()]
	early := r.stage < replyclass.Data
	switch {
	case early && reply.Positive(), proven && r.often(), !early && old:
		return about, replyclass.Bounce
	case early && !probed:
		return about, replyclass.Undecided
	case proven, early && !reply.Permanent() && !old:
		return replyclass.Unknown, replyclass.Defer
	case about == replyclass.Recipient:
		return replyclass.RelayDenied, replyclass.Defer
	}
	return replyclass.AllMail, replyclass.Defer
}

// suspect notes a refusal as a possible fault of the server. A working server is not suspected if it has
// accepted other mail while this message waited, or if the sender may be forged.
func (k *serverState) suspect(r *refusal, about replyclass.Class, changed mail.Time) {
	m := &r.job.msg
	forged := about == replyclass.SenderAuth || about == replyclass.AuthRequired && m.From.Domain() == r.domain()
	if k.success > changed && (m.Arrived < k.success || forged) {
		return
	}
	k.blame, k.about = r, about
	if r.stage >= replyclass.Data {
		k.texts++
		k.sure = k.sure || k.texts >= manyTexts
		return
	}
	k.sure = k.sure || rejectsDomain(k.probes[r.probe()])
}

// nextProbe returns the address to probe at a server now, or "" if there is none. last means that no
// more mail is waiting for this connection.
func (k *serverState) nextProbe(server string, last bool) mail.Address {
	k.mu.Lock()
	defer k.mu.Unlock()
	if !last && len(k.pending) < MaxPending {
		return ""
	}
	for i := range k.pending {
		if r := &k.pending[i]; r.server == server && !k.probed(r) {
			return r.probe().to
		}
	}
	b := k.blame
	if !last || b == nil || b.stage >= replyclass.Data || b.server != server || k.takes != "" || k.speaks {
		return ""
	}
	switch probed := k.probed(b); {
	case k.sure && probed:
		return k.nextPostmaster()
	case !k.sure && !probed:
		return b.probe().to
	}
	return ""
}

// nextPostmaster returns the postmaster of another domain of the customer, after the server has denied
// relaying for one. If the server accepts it, mail for the other domains must not wait.
func (k *serverState) nextPostmaster() mail.Address {
	if k.about != replyclass.RelayDenied || k.others == nil {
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
	return postmasterOf(d)
}

// old reports whether the stored trouble was found before the route was changed.
func (k *serverState) old(changed mail.Time) bool {
	return k.trouble != nil && k.trouble.Since < changed
}

// refuses reports whether the server refuses all mail. Its queue then waits like that of a server that is down.
func (k *serverState) refuses() bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sure && k.takes == "" && !k.speaks
}

// news returns the trouble to store, or nil if the server works again. ok is false if the stored record is current.
func (k *serverState) news(changed mail.Time) (found *spool.Rejection, ok bool) {
	switch {
	case k.refuses():
		found = &spool.Rejection{Category: uint8(k.about), Reply: k.blame.to.Reply, Remote: k.blame.server}
	case k.noUsers != nil && k.takes == "":
		found = k.noUsers
	default:
		return nil, k.trouble != nil && (k.takes != "" || k.speaks)
	}
	return found, k.trouble == nil || k.old(changed) || !k.trouble.Rejection.HasSameCause(*found)
}
