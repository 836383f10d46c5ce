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

type expectedReply struct {
	kind      expectKind
	job       *job
	rcptIndex int
}

// jobTracker knows the jobs of one lane. A job is in it from the moment at which the lane
// takes it until it is answered for or handed back, whatever happens to connections: so
// none can be taken by a lane and be nobody's.
//
// It also matches replies to commands, which is all that pipelining is about: it holds the
// commands that were sent and not answered, in order. It is pure; the pipe holds a lock
// around it while a connection stands.
type jobTracker struct {
	jobs          []*job // in order
	count         [numJobStates]int
	inFlightBytes int64 // of the bodies of those that are begun
	last          *job  // that was begun

	expected   []expectedReply
	needResync bool // let everything be answered, then RSET, then go on

	// dirty: the server may hold a transaction open. A server that refused all
	// recipients still has the sender of MAIL, and would answer 503 to the next
	// MAIL, or worse, take the next message under the wrong sender. So RSET goes
	// before the next MAIL; it travels with it and costs no round trip.
	needReset bool
}

// jobState is how far a job has come in its lane.
type jobState uint8

const (
	jobWaiting  jobState = iota // to be sent over this connection
	jobInFlight                 // its commands go out
	jobAnswered                 // the server has answered, and its results are being noted
	jobDeferred                 // this server has put it off, and another one is to be asked
	numJobStates
)

// add lets a job into the ledger, to be sent.
func (t *jobTracker) add(j *job) {
	j.state = jobWaiting
	t.jobs = append(t.jobs, j)
	t.count[jobWaiting]++
}

func (t *jobTracker) setState(j *job, s jobState) {
	t.count[j.state]--
	t.count[s]++
	j.state = s
}

// remove lets a job go.
func (t *jobTracker) remove(j *job) {
	if i := slices.Index(t.jobs, j); i >= 0 {
		t.jobs = slices.Delete(t.jobs, i, i+1)
		t.count[j.state]--
	}
}

// first is the first job in a state, or nil.
func (t *jobTracker) first(s jobState) *job {
	if t.count[s] == 0 {
		return nil
	}
	return t.jobs[slices.IndexFunc(t.jobs, func(j *job) bool { return j.state == s })]
}

// advance decides about a job whose answers were noted; gone: nothing is left of it.
func (t *jobTracker) advance(j *job) (removed bool) {
	switch {
	case len(j.to) > 0:
		t.setState(j, jobWaiting)
	case len(j.deferred) > 0:
		t.setState(j, jobDeferred)
	default:
		t.remove(j)
		return true
	}
	return false
}

// allDeferred reports whether only another server can do more.
func (t *jobTracker) allDeferred() bool {
	return len(t.jobs) > 0 && t.count[jobDeferred] == len(t.jobs)
}

// reset forgets a connection: what it was to carry waits for the next one. other: it goes
// to another server, which is asked for what this one has put off.
func (t *jobTracker) reset(nextServer bool) {
	for _, j := range t.jobs {
		if nextServer {
			j.to, j.deferred = append(j.to, j.deferred...), nil
		}
		if j.state != jobDeferred || nextServer {
			t.setState(j, jobWaiting)
		}
	}
	*t = jobTracker{jobs: t.jobs, count: t.count}
}

// serverClosingError is a 421: the server closes the connection.
type serverClosingError struct{ reply mail.Reply }

func (e *serverClosingError) Error() string { return e.reply.String() }

// bdatRejectedError is a server that offered CHUNKING and does not know BDAT. The body
// was taken for commands, so the connection is lost.
type bdatRejectedError struct{ reply mail.Reply }

func (e *bdatRejectedError) Error() string { return "BDAT was refused: " + e.reply.String() }

// begin notes that a job's transaction is about to be sent.
func (t *jobTracker) begin(j *job) {
	j.reset()
	t.setState(j, jobInFlight)
	t.inFlightBytes += j.msg.Size
	t.last = j
	t.needReset = true
}

func (t *jobTracker) expect(kind expectKind, j *job, n int) {
	t.expected = append(t.expected, expectedReply{kind, j, n})
}

// expectEnvelope notes MAIL and the RCPTs of a job.
func (t *jobTracker) expectEnvelope(j *job) {
	t.expect(expectMail, j, 0)
	for i := range j.to {
		t.expect(expectRcpt, j, i)
	}
}

// handleReply takes one reply. done is the job that it completes, or nil. An error
// ends the connection: nothing that the server says can be believed after it.
func (t *jobTracker) handleReply(r mail.Reply) (done *job, err error) {
	if r.Code == 421 {
		return nil, &serverClosingError{r}
	}
	if len(t.expected) == 0 {
		return nil, &smtpclient.ProtocolError{Text: fmt.Sprintf("the server sent a reply with no command pending: %s", r)}
	}
	e := t.expected[0]
	t.expected = t.expected[1:]
	if len(t.expected) == 0 {
		t.expected = nil
	}
	if isIntermediate(r) && e.kind != expectData {
		return nil, unexpectedReply(r)
	}
	switch e.kind {
	case expectMail:
		e.job.mail = r
	case expectRcpt:
		e.job.rcpt[e.rcptIndex] = r
	case expectData:
		return t.handleDataReply(e.job, r)
	case expectFinal:
		return t.handleFinalReply(e.job, r)
	case expectRset:
		if !r.Positive() {
			return nil, unexpectedReply(r)
		}
	}
	return nil, nil
}

func unexpectedReply(r mail.Reply) error {
	return &smtpclient.ProtocolError{Text: fmt.Sprintf("unexpected reply for this command: %s", r)}
}

// isIntermediate reports that the text may come. The first digit says so (RFC 5321 section 4.2.1): there are
// servers with 350.
func isIntermediate(r mail.Reply) bool { return r.Code/100 == 3 }

func (t *jobTracker) handleDataReply(j *job, r mail.Reply) (*job, error) {
	j.data = r
	switch {
	case isIntermediate(r) && !j.mail.Positive():
		// A message under somebody else's envelope: not one byte more.
		return nil, unexpectedReply(r)
	case isIntermediate(r):
		return nil, nil
	case r.Positive():
		return nil, unexpectedReply(r)
	}
	return t.complete(j), nil
}

func (t *jobTracker) handleFinalReply(j *job, r mail.Reply) (*job, error) {
	j.final = r
	switch {
	case r.Positive() && (!j.sent || !j.mail.Positive()):
		// Said before the message had left, or of a message without sender.
		return nil, unexpectedReply(r)
	case j.data.Code == 0 && j.mail.Positive() && j.numAccepted() > 0 && (r.Code == 500 || r.Code == 502 || r.Code == 504):
		return nil, &bdatRejectedError{r}
	case j.mail.Positive() && (r.Positive() || j.numAccepted() > 0) || isIntermediate(j.data):
		if t.last == j {
			t.needReset = false // the end of data ends the transaction, also when it is refused
		}
	}
	return t.complete(j), nil
}

// complete notes that a job has all its answers. A 503 to MAIL means that the server
// still had an earlier transaction open: the message was not attempted, and is sent again
// after a RSET, once. It returns nil for such a job.
func (t *jobTracker) complete(j *job) *job {
	t.inFlightBytes -= j.msg.Size
	if j.mail.Code == 503 && j.retries == 0 {
		j.retries++
		t.setState(j, jobWaiting)
		t.needResync = true
		return nil
	}
	t.setState(j, jobAnswered)
	return j
}

// endTransaction notes that the end of data was sent after a 354: whatever the server says
// to it, the transaction is over then (RFC 5321 section 4.1.1.4).
func (t *jobTracker) endTransaction() { t.needReset = false }

// numUnconfirmed counts messages that may have arrived although nobody said so.
func (t *jobTracker) numUnconfirmed() int {
	n := 0
	for _, j := range t.jobs {
		if j.state == jobInFlight && j.sent {
			n++
		}
	}
	return n
}
