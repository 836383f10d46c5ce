package session

import (
	"fmt"
	"slices"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// expectKind is which command a reply is awaited for.
type expectKind uint8

const (
	expectMail  expectKind = iota
	expectRcpt             // n-th recipient
	expectData             // 354, or another 3yz, or a refusal
	expectFinal            // the answer to the end of data, or to BDAT LAST
	expectRset
	expectQuit
)

type expect struct {
	kind expectKind
	job  *job
	n    int
}

// ledger knows the jobs of one lane. A job is in it from the moment at which the lane
// takes it until it is answered for or handed back, whatever happens to connections: so
// none can be taken by a lane and be nobody's.
//
// It also matches replies to commands, which is all that pipelining is about: it holds the
// commands that were sent and not answered, in order. It is pure; the pipe holds a lock
// around it while a connection stands.
type ledger struct {
	jobs  []*job // in order
	count [states]int
	bytes int64 // of the bodies of those that are begun
	last  *job  // that was begun

	expects []expect
	sync    bool // let everything be answered, then RSET, then go on

	// dirty: the server may hold a transaction open. A server that refused all
	// recipients still has the sender of MAIL, and would answer 503 to the next
	// MAIL, or worse, take the next message under the wrong sender. So RSET goes
	// before the next MAIL; it travels with it and costs no round trip.
	dirty bool
}

// state is how far a job has come in its lane.
type state uint8

const (
	waits state = iota // to be sent over this connection
	begun              // its commands go out
	told               // the server has answered, and its results are being noted
	aside              // this server has put it off, and another one is to be asked
	states
)

// take lets a job into the ledger, to be sent.
func (l *ledger) take(j *job) {
	j.state = waits
	l.jobs = append(l.jobs, j)
	l.count[waits]++
}

func (l *ledger) set(j *job, s state) {
	l.count[j.state]--
	l.count[s]++
	j.state = s
}

// remove lets a job go.
func (l *ledger) remove(j *job) {
	if i := slices.Index(l.jobs, j); i >= 0 {
		l.jobs = slices.Delete(l.jobs, i, i+1)
		l.count[j.state]--
	}
}

// first is the first job in a state, or nil.
func (l *ledger) first(s state) *job {
	if l.count[s] == 0 {
		return nil
	}
	return l.jobs[slices.IndexFunc(l.jobs, func(j *job) bool { return j.state == s })]
}

// settle decides about a job whose answers were noted; gone: nothing is left of it.
func (l *ledger) settle(j *job) (gone bool) {
	switch {
	case len(j.to) > 0:
		l.set(j, waits)
	case len(j.off) > 0:
		l.set(j, aside)
	default:
		l.remove(j)
		return true
	}
	return false
}

// spent reports whether only another server can do more.
func (l *ledger) spent() bool { return len(l.jobs) > 0 && l.count[aside] == len(l.jobs) }

// renew forgets a connection: what it was to carry waits for the next one. other: it goes
// to another server, which is asked for what this one has put off.
func (l *ledger) renew(other bool) {
	for _, j := range l.jobs {
		if other {
			j.to, j.off = append(j.to, j.off...), nil
		}
		if j.state != aside || other {
			l.set(j, waits)
		}
	}
	*l = ledger{jobs: l.jobs, count: l.count}
}

// hangup is a 421: the server closes the connection.
type hangup struct{ reply mail.Reply }

func (e *hangup) Error() string { return e.reply.String() }

// noChunking is a server that offered CHUNKING and does not know BDAT. The body
// was taken for commands, so the connection is lost.
type noChunking struct{ reply mail.Reply }

func (e *noChunking) Error() string { return "BDAT was refused: " + e.reply.String() }

// begin notes that a job's transaction is about to be sent.
func (l *ledger) begin(j *job) {
	j.reset()
	l.set(j, begun)
	l.bytes += j.msg.Size
	l.last = j
	l.dirty = true
}

func (l *ledger) expect(kind expectKind, j *job, n int) {
	l.expects = append(l.expects, expect{kind, j, n})
}

// expectEnvelope notes MAIL and the RCPTs of a job.
func (l *ledger) expectEnvelope(j *job) {
	l.expect(expectMail, j, 0)
	for i := range j.to {
		l.expect(expectRcpt, j, i)
	}
}

// answered takes one reply. done is the job that it completes, or nil. An error
// ends the connection: nothing that the server says can be believed after it.
func (l *ledger) answered(r mail.Reply) (done *job, err error) {
	if r.Code == 421 {
		return nil, &hangup{r}
	}
	if len(l.expects) == 0 {
		return nil, &smtpclient.ProtocolError{Text: fmt.Sprintf("the server sent a reply with no command pending: %s", r)}
	}
	e := l.expects[0]
	l.expects = l.expects[1:]
	if len(l.expects) == 0 {
		l.expects = nil
	}
	if goAhead(r) && e.kind != expectData {
		return nil, unexpected(r)
	}
	switch e.kind {
	case expectMail:
		e.job.mail = r
	case expectRcpt:
		e.job.rcpt[e.n] = r
	case expectData:
		return l.answeredData(e.job, r)
	case expectFinal:
		return l.answeredFinal(e.job, r)
	case expectRset:
		if !r.Positive() {
			return nil, unexpected(r)
		}
	}
	return nil, nil
}

func unexpected(r mail.Reply) error {
	return &smtpclient.ProtocolError{Text: fmt.Sprintf("unexpected reply for this command: %s", r)}
}

// goAhead reports that the text may come. The first digit says so (RFC 5321 section 4.2.1): there are
// servers with 350.
func goAhead(r mail.Reply) bool { return r.Code/100 == 3 }

func (l *ledger) answeredData(j *job, r mail.Reply) (*job, error) {
	j.data = r
	switch {
	case goAhead(r) && !j.mail.Positive():
		// A message under somebody else's envelope: not one byte more.
		return nil, unexpected(r)
	case goAhead(r):
		return nil, nil
	case r.Positive():
		return nil, unexpected(r)
	}
	return l.complete(j), nil
}

func (l *ledger) answeredFinal(j *job, r mail.Reply) (*job, error) {
	j.final = r
	switch {
	case r.Positive() && (!j.sent || !j.mail.Positive()):
		// Said before the message had left, or of a message without sender.
		return nil, unexpected(r)
	case j.data.Code == 0 && j.mail.Positive() && j.accepted() > 0 && (r.Code == 500 || r.Code == 502 || r.Code == 504):
		return nil, &noChunking{r}
	case j.mail.Positive() && (r.Positive() || j.accepted() > 0) || goAhead(j.data):
		if l.last == j {
			l.dirty = false // the end of data ends the transaction, also when it is refused
		}
	}
	return l.complete(j), nil
}

// complete notes that a job has all its answers. A 503 to MAIL means that the server
// still had an earlier transaction open: the message was not attempted, and is sent again
// after a RSET, once. It returns nil for such a job.
func (l *ledger) complete(j *job) *job {
	l.bytes -= j.msg.Size
	if j.mail.Code == 503 && j.redone == 0 {
		j.redone++
		l.set(j, waits)
		l.sync = true
		return nil
	}
	l.set(j, told)
	return j
}

// ended notes that the end of data was sent after a 354: whatever the server says
// to it, the transaction is over then (RFC 5321 section 4.1.1.4).
func (l *ledger) ended() { l.dirty = false }

// possible counts messages that may have arrived although nobody said so.
func (l *ledger) possible() int {
	n := 0
	for _, j := range l.jobs {
		if j.state == begun && j.sent {
			n++
		}
	}
	return n
}
