// Package forwarder passes on the mail that arrives for accounts that have moved to another cluster. [Service] runs
// at the source. It also deletes the source's copy of an account, and completes a move that the operator has ended.
// [Receiver] runs at the destination. See doc/design/account-moves.md.
package forwarder

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	scanInterval   = move.ProbeInterval // between passes over all moves; Wake covers new mail
	minRetryDelay  = time.Second        // after a failure; doubles up to scanInterval
	maxWorkers     = 16                 // accounts that are served concurrently
	maxSteps       = 100                // messages or batches of one account before others get their turn
	requestTimeout = 30 * time.Second   // for a step, plus the time to send the body at minRate
	minRate        = 64 << 10           // bytes per second
)

// Deps holds the dependencies of a Service.
type Deps struct {
	Moves     move.Reader
	Directory directory.Reader
	Spool     spool.Reader
	History   history.Reader
	Proposer  command.Proposer

	// Send passes size bytes to the Receiver at the destination of a move, and returns its reply. A failure of the
	// destination or of the connection is a *move.PeerError.
	Send func(ctx context.Context, o *move.Outgoing, request io.Reader, size int64) ([]byte, error)

	// MayRevoke reports whether this cluster may revoke a move's credential. An error keeps the move from ending.
	MayRevoke func(ctx context.Context, o *move.Outgoing) (bool, error)

	Now       func() mail.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
	Clustered bool // if set, the service is idle until SetLeader(true)
}

// Service forwards each account's mail one message at a time, in order of arrival. It retries indefinitely, and never
// bounces a message. Only the leader does the work.
type Service struct {
	deps      Deps
	leader    atomic.Bool
	wake      chan struct{}
	forwarded prometheus.Counter
	failing   prometheus.Gauge
	probed    map[probeGroup]mail.Login // the last move that scan has probed

	mu       sync.Mutex // guards the fields below; never held while blocking
	accounts map[mail.Login]*schedule
	workers  int
	nextScan time.Time
	problems int // moves that had a problem at the last scan
}

// schedule says when an account that may have work is served.
type schedule struct {
	pending bool // there may be work that no worker has seen
	probe   bool // the destination is to be contacted even if there is no other work
	running bool
	retryAt time.Time
	delay   time.Duration // the last retry delay; 0 unless the last attempt failed
}

// New returns a Service and registers its metrics.
func New(deps Deps) *Service {
	s := &Service{deps: deps, wake: make(chan struct{}, 1), accounts: map[mail.Login]*schedule{},
		forwarded: deps.Metrics.Counter("move_forwarded_total", "Messages forwarded to the cluster that their account has moved to."),
		failing:   deps.Metrics.Gauge("move_forwarding_failing", "Moved accounts whose mail cannot be forwarded at present. See bsmtpd account explain LOGIN for the reason."),
	}
	s.leader.Store(!deps.Clustered)
	return s
}

// SetLeader sets whether this node does the work. It never blocks.
func (s *Service) SetLeader(on bool) {
	s.leader.Store(on)
	s.mu.Lock()
	s.nextScan = time.Time{}
	s.mu.Unlock()
	s.signal()
}

// Wake signals that an account may have work. It never blocks.
func (s *Service) Wake(login mail.Login) { s.schedule(login, func(*schedule) {}) }

// Retry makes the service contact an account's destination now, regardless of earlier failures. It never blocks.
func (s *Service) Retry(login mail.Login) {
	s.schedule(login, func(a *schedule) { a.probe, a.retryAt = true, time.Time{} })
}

func (s *Service) schedule(login mail.Login, change func(*schedule)) {
	if !s.leader.Load() {
		return
	}
	s.mu.Lock()
	if s.accounts[login] == nil {
		s.accounts[login] = &schedule{}
	}
	s.accounts[login].pending = true
	change(s.accounts[login])
	s.mu.Unlock()
	s.signal()
}

func (s *Service) signal() {
	select {
	case s.wake <- struct{}{}:
	default:
	}
}

// Run works until ctx is done, and then returns nil.
func (s *Service) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-s.wake:
		case <-timer.C:
		}
		s.scanIfDue()
		timer.Reset(time.Until(s.dispatch(ctx, &wg)))
	}
}

func (s *Service) scanIfDue() {
	s.mu.Lock()
	due := !time.Now().Before(s.nextScan)
	if due {
		s.nextScan = time.Now().Add(scanInterval)
	}
	s.mu.Unlock()
	if !due {
		return
	}
	problems := 0
	if s.leader.Load() {
		problems = s.scan()
	}
	s.mu.Lock()
	s.problems = problems
	s.mu.Unlock()
}

// probeGroup is a set of moves that are probed in turn.
type probeGroup struct {
	url     string
	failing bool
}

// scan wakes the accounts that have work, and probes a share of the others. It returns the number of moves with a
// problem. Those take their turns separately, so that the end of an outage is noticed early.
func (s *Service) scan() (problems int) {
	idle, now := map[probeGroup][]mail.Login{}, s.deps.Now()
	var err error
	for o := range s.deps.Moves.ActiveOutgoing(&err) {
		if !o.IsForwarding() {
			continue
		}
		g := probeGroup{o.To.URL, o.Problem != ""}
		if idle[g] = append(idle[g], o.Login); g.failing {
			problems++
		}
		if n, err := s.deps.Moves.Backlog(&o, 1); n > 0 || err != nil || o.Phase == move.Ending || o.IsDeletionDue(now) || o.Full || len(o.FullMailboxes) > 0 {
			s.Wake(o.Login)
		}
	}
	if err != nil {
		s.deps.Log.Error("cannot read all account moves; will retry", "error", err)
	}
	probed := map[probeGroup]mail.Login{}
	for g, logins := range idle { // in order of login
		first, _ := slices.BinarySearch(logins, s.probed[g]+"\x00")
		for i := range min(len(logins), move.ProbesPerRound) {
			probed[g] = logins[(first+i)%len(logins)]
			s.schedule(probed[g], func(a *schedule) { a.probe = true })
		}
	}
	s.probed = probed
	return problems
}

// dispatch starts workers for the accounts that are due, and returns when it must run again.
func (s *Service) dispatch(ctx context.Context, wg *sync.WaitGroup) (next time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	now, next, failing := time.Now(), s.nextScan, 0
	for login, a := range s.accounts {
		if a.delay != 0 {
			failing++
		}
		switch {
		case a.running:
		case !a.pending || !s.leader.Load():
			delete(s.accounts, login)
		case a.retryAt.After(now):
			if a.retryAt.Before(next) {
				next = a.retryAt
			}
		case s.workers < maxWorkers:
			probe := a.probe
			a.pending, a.probe, a.running = false, false, true
			s.workers++
			wg.Go(func() { s.work(ctx, login, a, probe) })
		}
	}
	s.failing.Set(float64(max(failing, s.problems)))
	return next
}

func (s *Service) work(ctx context.Context, login mail.Login, a *schedule, probe bool) {
	more, err := true, error(nil)
	for i := 0; i < maxSteps && more && err == nil && s.leader.Load(); i++ {
		more, err = s.step(ctx, login, probe)
	}
	if probe && err == nil && s.leader.Load() {
		if err := s.updateForwards(ctx, login); err != nil && ctx.Err() == nil {
			s.deps.Log.Warn("cannot update the forwards of a moved account; will retry", "account", login, "error", err)
		}
	}
	s.mu.Lock()
	defer s.signal()
	defer s.mu.Unlock()
	s.workers--
	a.running, a.pending, a.probe = false, a.pending || more || err != nil, a.probe || probe && more
	if err == nil {
		a.delay = 0
		return
	}
	a.delay = min(max(2*a.delay, minRetryDelay), scanInterval)
	a.retryAt = time.Now().Add(a.delay)
}

// step does one piece of an account's work, and reports whether there may be more. It records a failure in the move.
func (s *Service) step(ctx context.Context, login mail.Login, probe bool) (more bool, err error) {
	o, err := s.deps.Moves.Outgoing(login)
	if err != nil || !o.IsForwarding() {
		return false, err
	}
	more, err = s.advance(ctx, o, probe)
	if err == nil || ctx.Err() != nil || errors.Is(err, mail.ErrEnding) {
		return more, err
	}
	s.reportProblem(ctx, o, err)
	return false, err
}

// reportProblem logs and records a failure, unless the move already has that problem.
func (s *Service) reportProblem(ctx context.Context, o *move.Outgoing, failure error) {
	c := move.Report{Ref: o.Ref, Full: o.Full, FullMailboxes: o.FullMailboxes}
	c.Problem = move.ProblemText(failure)
	c.ProblemCause = move.CauseOf(failure)
	if c.Problem == o.Problem && c.ProblemCause == o.ProblemCause {
		return
	}
	s.deps.Log.Warn("cannot forward the mail of a moved account; will retry", "account", o.Login, "to", o.To.String(), "error", failure)
	s.commit(ctx, c) // if this fails, the next attempt repeats it
}

func (s *Service) advance(ctx context.Context, o *move.Outgoing, probe bool) (more bool, err error) {
	now := s.deps.Now()
	msg, held, err := s.deps.Moves.NextToForward(o, now)
	switch {
	case err != nil:
		return false, err
	case msg != nil:
		return true, s.forward(ctx, o, msg)
	case o.IsDeletionDue(now):
		if resending, err := s.confirm(ctx, o); err != nil || resending {
			return resending, err
		}
		return true, s.commit(ctx, move.DeleteCopy{Ref: o.Ref})
	case o.Phase == move.Ending && held:
		return false, fmt.Errorf(`the move cannot end while mail is on hold; remove that mail, or run "bsmtpd queue release --account %s"`, o.Login)
	case o.Phase == move.Ending:
		// An earlier attempt may have revoked the credential.
		if _, err := s.confirm(ctx, o); err != nil && move.CauseOf(err) != move.CauseRevoked {
			return false, err
		}
		return true, s.finish(ctx, o)
	case probe || o.Full || len(o.FullMailboxes) > 0:
		return s.probe(ctx, o)
	}
	return false, nil
}

// probe asks the destination whether it has the account, and records the reply. If the destination may lack mail of
// the source's copy, probe has that forwarded too, and returns true.
func (s *Service) probe(ctx context.Context, o *move.Outgoing) (resending bool, err error) {
	reply, err := s.request(ctx, o, &move.Request{Mailboxes: o.FullMailboxes}, nil)
	if reply.Incomplete {
		resending, err = s.deps.Moves.CanResend(o)
	}
	switch {
	case err != nil:
		return false, err
	case resending:
		return true, s.commit(ctx, move.Resend{Ref: o.Ref})
	case reply.Full == o.Full && slices.Equal(reply.FullMailboxes, o.FullMailboxes) && o.Problem == "":
		return false, nil
	}
	return false, s.commit(ctx, move.Report{Ref: o.Ref, Full: reply.Full, FullMailboxes: reply.FullMailboxes})
}

// confirm is the probe that precedes each deletion at the source. A forced end needs no confirmation. An account
// that is moving back needs none after the failures that move.Cause.AllowsReturn lists.
func (s *Service) confirm(ctx context.Context, o *move.Outgoing) (resending bool, err error) {
	if o.Deleting && (o.Forced || o.Returning) {
		return false, nil
	}
	switch resending, err = s.probe(ctx, o); {
	case err == nil || resending:
		return resending, err
	case o.Forced, o.Returning && move.CauseOf(err).AllowsReturn():
		return false, nil
	}
	return false, fmt.Errorf("the account is kept until the destination confirms that it has it: %w", err)
}

func (s *Service) forward(ctx context.Context, o *move.Outgoing, msg *spool.Message) error {
	// A suspension of the account alone has moved with it, and only the destination can end it.
	suspension, err := s.deps.Spool.ActiveSuspension(spool.AccountQueue(o.Login), s.deps.Now())
	if err != nil || suspension != nil && suspension.Scope == spool.ScopeAll {
		return cmp.Or(err, errors.New(`delivery is suspended in this cluster; to resume it, run "bsmtpd delivery resume all"`))
	}
	m := &move.Message{Key: move.MessageKey{Queue: msg.Queue, ID: msg.ID, Arrived: msg.Arrived}, Envelope: msg.Envelope(), BodyBytes: msg.BodySize(),
		PrependHeaders: msg.PrependHeaders, SkipBytes: msg.SkipBytes, Expires: msg.Expires, Resent: msg.ID <= o.Resent}
	if entries, _ := s.deps.History.Lookup(history.AttemptID{ID: msg.ID}, msg.Queue.Login()); len(entries) > 0 { // mail must not depend on the history
		a := &entries[0]
		m.Client, m.Helo, m.Headers, m.Decision = a.Client, a.Helo, a.Headers, history.Decision{Verdict: a.Verdict, Score: a.Score, Reason: a.Reason}
		m.Headers.From = "" // an older release would refuse the request, so the destination reads it from the message
		m.Fingerprint = fingerprintOf(msg, a)
	}
	if len(m.Fingerprint) > 0 || msg.HasForwarding() {
		if err := s.omitUnsupported(ctx, o, m); err != nil {
			return fmt.Errorf("message %s: %w", msg.ID, err)
		}
	}
	request := &move.Request{Message: m, Mailboxes: o.FullMailboxes}
	if login := msg.Queue.Login(); login != o.Login {
		if m.Mailbox = login; !slices.Contains(o.FullMailboxes, login) {
			request.Mailboxes = append(slices.Clip(o.FullMailboxes), login)
		}
	}
	if m.Resent && m.Mailbox != "" {
		if m.User, err = s.deps.Moves.Customer(m.Mailbox); err != nil {
			return err
		}
	}
	body, err := s.deps.Spool.OpenBody(msg.Body)
	if err != nil {
		return fmt.Errorf(`message %s: %w; to forward the mail behind it, run "bsmtpd queue hold %s:%[1]s"`, msg.ID, err, msg.Queue)
	}
	defer body.Close()
	reply, err := s.request(ctx, o, request, body)
	if err != nil {
		return fmt.Errorf("message %s: %w", msg.ID, err)
	}
	if err := s.commit(ctx, move.Report{Ref: o.Ref, Forwarded: &spool.Item{Queue: msg.Queue, ID: msg.ID}, Full: reply.Full, FullMailboxes: reply.FullMailboxes}); err != nil {
		return err
	}
	s.forwarded.Inc()
	s.deps.Log.Info("forwarded a message for a moved account", "id", msg.ID.String(), "account", o.Login, "to", o.To.String())
	return nil
}

// fingerprintOf returns the fingerprint to send with a message whose history is e, or nil.
func fingerprintOf(msg *spool.Message, e *history.Entry) []byte {
	isRecordOfOtherCopy := msg.Queue.IsQuarantine() && e.Verdict != history.Quarantine // this one may be quarantined for a file
	if e.Fingerprint == "" || isRecordOfOtherCopy || e.WasRescannedAs(history.NoteVirus) {
		return nil
	}
	return []byte(e.Fingerprint)
}

// omitUnsupported clears the fields of m that the destination would refuse, because forwarding continues to every
// release. It asks in a separate request, because a refusal may go unnoticed while a large body is being sent.
func (s *Service) omitUnsupported(ctx context.Context, o *move.Outgoing, m *move.Message) error {
	reply, err := s.request(ctx, o, &move.Request{AskProtocol: true}, nil)
	isOlderRelease := mail.KindOf(err) == mail.Invalid
	if err != nil && !isOlderRelease {
		return err
	}
	if reply.Protocol < history.FingerprintVersion {
		m.Fingerprint = nil
	}
	if reply.Protocol < spool.ForwardingVersion {
		m.Envelope.To = mail.WithoutForwarding(m.Envelope.To)
	}
	return nil
}

// finish revokes the move's credential and removes the account.
func (s *Service) finish(ctx context.Context, o *move.Outgoing) error {
	mayRevoke, err := s.deps.MayRevoke(ctx, o)
	if err != nil {
		return err
	}
	// A failure is harmless: the destination has only a hash, and the secret itself is about to be deleted.
	if _, err := s.request(ctx, o, &move.Request{Last: mayRevoke}, nil); err != nil || !mayRevoke {
		s.deps.Log.Info("the destination has not revoked the credential of a move", "account", o.Login, "to", o.To.String(), "error", err)
	}
	for ref := o.Ref; o.IsForwarding() && o.Ref == ref; {
		err := s.commit(ctx, move.Finish{Ref: ref})
		if err == nil {
			o, err = s.deps.Moves.Outgoing(ref.Login)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// request sends r to the destination. body is the body of r.Message, if there is one.
func (s *Service) request(ctx context.Context, o *move.Outgoing, r *move.Request, body io.Reader) (move.Reply, error) {
	head := r.Encode()
	stream, size := io.Reader(bytes.NewReader(head)), int64(len(head))
	if r.Message != nil {
		stream, size = io.MultiReader(stream, body), size+r.Message.BodyBytes
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout+time.Duration(size/minRate)*time.Second)
	defer cancel()
	reply, err := s.deps.Send(ctx, o, stream, size)
	if err != nil {
		return move.Reply{}, err
	}
	return move.DecodeReply(reply, o.Login)
}

func (s *Service) commit(ctx context.Context, c command.WithoutResult) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return command.Do(ctx, s.deps.Proposer, c)
}
