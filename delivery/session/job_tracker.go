package session

import (
	"fmt"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// expectKind identifies the command that an expected reply belongs to.
type expectKind uint8

const (
	expectMail  expectKind = iota
	expectRcpt             // for the recipient at expectedReply.rcptIndex
	expectData             // 354, another 3xx, or a rejection
	expectFinal            // the reply to the end of data or to BDAT LAST; with LMTP, for the recipient at rcptIndex
	expectRset
	expectQuit
)

// expectedReply identifies a command that has been sent but not yet answered.
type expectedReply struct {
	kind      expectKind
	job       *job
	rcptIndex int
}

// jobTracker holds the jobs of one worker. A job stays in it, across reconnects, from the time the worker takes it
// until it is finished or abandoned. No job can therefore be lost with a connection.
//
// It also matches pipelined replies to commands, by keeping the unanswered commands in order. It does no I/O or
// locking; pipeline.mu guards it while a connection is open.
type jobTracker struct {
	jobs          []*job // in the order they were added
	count         [numJobStates]int
	inFlightBytes int64 // total message size of the jobs in flight
	last          *job  // the most recently started job

	expected   []expectedReply
	needResync bool // wait for all replies and send RSET before continuing

	// needReset is set if the server may still have a transaction open. A server that rejected all recipients
	// retains the sender from MAIL. It would reply 503 to the next MAIL or, worse, accept the next message with the
	// wrong sender. RSET is therefore sent before the next MAIL, which costs no round trip when pipelining.
	needReset bool
}

// jobState is the state of a job within its worker.
type jobState uint8

const (
	jobWaiting  jobState = iota // waiting to be sent on this connection
	jobInFlight                 // being sent or awaiting replies
	jobAnswered                 // fully answered; its results are being recorded
	jobDeferred                 // deferred by this server; waiting for failover
	numJobStates
)

// add adds a job in state jobWaiting.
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

func (t *jobTracker) remove(j *job) {
	if i := slices.Index(t.jobs, j); i >= 0 {
		t.jobs = slices.Delete(t.jobs, i, i+1)
		t.count[j.state]--
	}
}

// first returns the first job in state s, or nil if there is none.
func (t *jobTracker) first(s jobState) *job {
	if t.count[s] == 0 {
		return nil
	}
	return t.jobs[slices.IndexFunc(t.jobs, func(j *job) bool { return j.state == s })]
}

// advance sets the next state of a job whose replies have been recorded. If the job has no recipients left, advance
// removes it and returns true.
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

// allDeferred reports whether there are jobs and all of them are waiting for failover.
func (t *jobTracker) allDeferred() bool {
	return len(t.jobs) > 0 && t.count[jobDeferred] == len(t.jobs)
}

// reset discards the state of a closed connection and requeues its jobs for the next one. If nextServer is set, the
// next connection goes to another server, so deferred recipients are requeued too.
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

// serverClosingError is a 421 reply, which means that the server is closing the connection.
type serverClosingError struct{ reply mail.Reply }

func (e *serverClosingError) Error() string { return e.reply.String() }

// bdatRejectedError means that the server advertised CHUNKING but does not implement BDAT. The connection is
// unusable, because the server has read the body as commands.
type bdatRejectedError struct{ reply mail.Reply }

func (e *bdatRejectedError) Error() string { return "BDAT was refused: " + e.reply.String() }

// begin records that the transaction of j is about to be sent.
func (t *jobTracker) begin(j *job, now time.Time) {
	j.reset()
	j.beganAt = now
	t.setState(j, jobInFlight)
	t.inFlightBytes += j.msg.Size
	t.last = j
	t.needReset = true
}

func (t *jobTracker) expect(kind expectKind, j *job, n int) {
	t.expected = append(t.expected, expectedReply{kind, j, n})
}

// expectEnvelope registers the expected replies to the MAIL and RCPT commands of j.
func (t *jobTracker) expectEnvelope(j *job) {
	t.expect(expectMail, j, 0)
	for i := range j.to {
		t.expect(expectRcpt, j, i)
	}
}

// expectFinal registers the expected replies to the message data of j. An LMTP server sends one for each accepted
// recipient (RFC 2033 sections 4.2 and 4.3), so with LMTP the envelope must have been answered.
func (t *jobTracker) expectFinal(j *job, lmtp bool) {
	if !lmtp {
		t.expect(expectFinal, j, 0)
		return
	}
	j.finals = make([]mail.Reply, len(j.to))
	for i, r := range j.rcpt {
		if r.Positive() {
			t.expect(expectFinal, j, i)
		}
	}
}

// handleReply matches a reply to the oldest unanswered command. It returns the job that the reply completes, or
// nil. After an error the connection must be closed, because later replies cannot be trusted.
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
		return t.handleFinalReply(e.job, e.rcptIndex, r)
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

// isIntermediate reports whether r asks for the message data. Only the first digit is checked (RFC 5321 section
// 4.2.1), because some servers reply 350 instead of 354.
func isIntermediate(r mail.Reply) bool { return r.Code/100 == 3 }

func (t *jobTracker) handleDataReply(j *job, r mail.Reply) (*job, error) {
	j.data = r
	switch {
	case isIntermediate(r) && !j.mail.Positive():
		// MAIL was rejected, so the data would be delivered with another message's envelope. Send nothing more.
		return nil, unexpectedReply(r)
	case isIntermediate(r):
		return nil, nil
	case r.Positive():
		return nil, unexpectedReply(r)
	}
	return t.complete(j), nil
}

func (t *jobTracker) handleFinalReply(j *job, rcptIndex int, r mail.Reply) (*job, error) {
	isFirst := !slices.ContainsFunc(j.finals, func(r mail.Reply) bool { return r.Code != 0 })
	switch {
	case r.Positive() && (!j.sent || !j.mail.Positive()):
		// The server accepted a message that was not fully sent or whose sender it had rejected.
		return nil, unexpectedReply(r)
	case isFirst && j.data.Code == 0 && j.mail.Positive() && j.numAccepted() > 0 && (r.Code == 500 || r.Code == 502 || r.Code == 504):
		return nil, &bdatRejectedError{r}
	case j.mail.Positive() && (r.Positive() || j.numAccepted() > 0) || isIntermediate(j.data):
		if t.last == j {
			t.needReset = false // the end of data ends the transaction, even if it is rejected
		}
	}
	if j.finals == nil {
		j.final = r
	} else if j.finals[rcptIndex] = r; slices.ContainsFunc(j.rcpt[rcptIndex+1:], mail.Reply.Positive) {
		return nil, nil
	}
	return t.complete(j), nil
}

// complete marks j as fully answered and returns it. A 503 reply to MAIL means that an earlier transaction was
// still open and the message was not attempted. The first time that happens, complete requeues the job to be sent
// after RSET and returns nil.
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

// endTransaction records that message data follows a 354 reply. No RSET is needed afterward, because the end of
// data ends the transaction regardless of the reply (RFC 5321 section 4.1.1.4).
func (t *jobTracker) endTransaction() { t.needReset = false }

// numUnconfirmed returns the number of jobs that were sent in full but have no final reply. Their messages may have
// been delivered.
func (t *jobTracker) numUnconfirmed() int {
	n := 0
	for _, j := range t.jobs {
		if j.state == jobInFlight && j.sent {
			n++
		}
	}
	return n
}
