package mover

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/transfer"
	"bsmtpd/cluster/ownership"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

const (
	// The account is closed after a round of copying that took less than shortRound, because little mail can have
	// arrived during it, or else after maxRounds.
	shortRound = 250 * time.Millisecond
	maxRounds  = 10

	bodiesPerPage  = 5000     // in one "missing" request
	bytesPerStream = 16 << 20 // in one "bodies" request, which can exceed this by one body

	pollInterval     = 100 * time.Millisecond
	drainTimeout     = 30 * time.Second // for which delivery and POP3 sessions may delay the close
	readyTimeout     = 30 * time.Second // after which a destination that is not ready is reported
	progressInterval = time.Second

	minRetry, maxRetry = 100 * time.Millisecond, 5 * time.Second
	maxClosedRetry     = time.Second

	// maxClosedFailures is how often the last steps may fail although the destination answers. The move is then
	// canceled, so that the account does not stay closed.
	maxClosedFailures = 3

	jobActor = "account move" // in the audit log
)

// errDecided ends an attempt when the outcome of the move has been recorded.
var errDecided = errors.New("the move has an outcome")

// errOlderDestination cancels a move whose records the destination might not understand.
var errOlderDestination = errors.New("the destination has an older protocol version; upgrade and finalize it, and start the move again")

// job performs one move on the source's leader. It keeps nothing that the next leader would need.
type job struct {
	*Service
	outgoing move.Outgoing
	record   move.Job
	peer     *peer

	progress       move.Progress
	lastReport     time.Time
	answered       bool // the destination has answered in this attempt since the account was closed
	closedFailures int
}

// run repeats attempts until the move has an outcome or ctx is canceled.
func (j *job) run(ctx context.Context) {
	j.progress = j.record.Progress
	for delay := minRetry; ; delay = min(2*delay, maxRetry) {
		err := j.attempt(ctx)
		if errors.Is(err, errDecided) || ctx.Err() != nil {
			return
		}
		j.fail(ctx, err)
		if j.outgoing.Phase == move.Closed {
			delay = min(delay, maxClosedRetry)
		}
		if host.Sleep(ctx, delay) != nil {
			return
		}
	}
}

// attempt performs the remaining steps. It returns errDecided if they succeed.
func (j *job) attempt(ctx context.Context) (err error) {
	j.answered = false
	if err := j.refresh(ctx); err != nil {
		return err
	}
	if err := j.confirmOwner(ctx); err != nil {
		return err
	}
	if j.peer, err = j.connect(j.outgoing.To, j.record.CA, credential(&j.outgoing)); err != nil {
		return err
	}
	defer j.peer.close()
	if j.record.CancelBy != "" {
		// The destination verifies its copy after the close. If this state is older, it was restored and may lack mail.
		mayLackMail := j.outgoing.Phase == move.Copying || j.record.CancelBy == move.CanceledByRestore
		return cmp.Or(j.ask(ctx, stepCancel, request{MayLackMail: mayLackMail}), invalidStep(stepCancel))
	}
	if j.outgoing.Phase == move.Copying {
		if err := j.copyAndClose(ctx); err != nil {
			return err
		}
		if err := j.confirmOwner(ctx); err != nil { // a copy from before the close lacks mail
			return err
		}
	} else if err := j.ask(ctx, stepOutcome, request{}); err != nil {
		return err
	}
	j.answered = true
	return j.handOver(ctx)
}

// refresh reads the phase from the current state.
func (j *job) refresh(ctx context.Context) error {
	if err := j.deps.Cluster.CatchUp(ctx); err != nil {
		return err
	}
	o, err := j.moves().Outgoing(j.outgoing.Login)
	if err != nil {
		return err
	}
	if !o.IsRunning() || o.ID != j.outgoing.ID {
		return errDecided
	}
	j.outgoing = *o
	return nil
}

// ask performs a step that returns the destination's phase. If that is an outcome, ask records it.
func (j *job) ask(ctx context.Context, step string, req request) error {
	r, err := j.peer.call(ctx, step, req)
	if err != nil {
		return err
	}
	return j.settle(ctx, &j.outgoing, r.Phase, cmp.Or(j.record.CancelBy, j.outgoing.By))
}

// settle records the destination's phase at the source. It returns nil if that phase is Staging, and errDecided once
// an outcome is recorded.
func (s *Service) settle(ctx context.Context, o *move.Outgoing, phase move.Phase, by string) (err error) {
	switch phase {
	case move.Staging:
		return nil
	case move.Opened:
		err = command.Do(ctx, s.deps.Cluster, move.StartForwarding{Ref: o.Ref, By: o.By})
		if mail.KindOf(err) == mail.Conflict { // the account is open here too, and may have newer mail
			err = command.Do(ctx, s.deps.Cluster, move.Resend{Ref: o.Ref})
		}
	case move.Canceled:
		err = command.Do(ctx, s.deps.Cluster, move.Abort{Ref: o.Ref, Confirmed: true, By: by})
	default:
		err = unusableReply(mail.Invalid, fmt.Sprintf("unknown phase %d", phase))
	}
	if err == nil {
		s.deps.Log.Info("account move finished", "account", o.Login, "move", o.ID, "destination", o.To.URL, "outcome", phase.String())
	}
	return cmp.Or(err, errDecided)
}

// reserve sends the account's current names. If final is set, it waits until the destination can take the records.
func (j *job) reserve(ctx context.Context, final bool) error {
	for start := time.Now(); ; {
		account, err := j.moves().Candidate(j.outgoing.Login)
		if err != nil {
			return err
		}
		protocol, err := j.deps.Cluster.CommonProtocol()
		if err != nil {
			return err
		}
		r, err := j.peer.call(ctx, stepReserve, request{Account: &account, Final: final, Probes: true})
		if err == nil {
			err = j.settle(ctx, &j.outgoing, r.Phase, j.outgoing.By)
		}
		if err == nil && isAhead(protocol, r.Protocol) {
			err = errOlderDestination
		}
		if err == nil && r.Sealed && j.outgoing.Phase == move.Copying {
			err = mail.Fail(mail.Broken, "this cluster was put back to an earlier state, so the destination's copy of the account is outdated")
		}
		if err != nil || r.Ready || !final {
			return err
		}
		if time.Since(start) > readyTimeout {
			return unusableReply(mail.Unavailable, "it is still forwarding or deleting the mail from the account's earlier stay")
		}
		if err := host.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// isAhead reports whether the source has been upgraded past the destination since the move began. A destination before
// release 2.0.0 reports the protocol version 0.
func isAhead(source, destination int) bool {
	return source > cmp.Or(destination, machine.PreviousProtocol)
}

// copyAndClose copies the bodies while the account is open, and then closes it.
func (j *job) copyAndClose(ctx context.Context) error {
	select {
	case j.copySlots <- struct{}{}:
		defer func() { <-j.copySlots }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if err := j.reserve(ctx, false); err != nil {
		return err
	}
	for range maxRounds {
		start := time.Now()
		sent, err := j.copyBodies(ctx)
		if err != nil {
			return err
		}
		if sent == 0 || time.Since(start) < shortRound {
			break
		}
	}
	if err := j.reserve(ctx, true); err != nil {
		return err
	}
	for start := time.Now(); ; { // each Close follows an answer from the destination
		if err := j.deps.Owner.Lost(); err != nil {
			return err
		}
		result, err := command.Propose(ctx, j.deps.Cluster, move.Close{Ref: j.outgoing.Ref, Force: time.Since(start) > drainTimeout, By: j.outgoing.By})
		if err != nil || result.Closed {
			return cmp.Or(err, j.refresh(ctx))
		}
		if err := cmp.Or(host.Sleep(ctx, pollInterval), j.ask(ctx, stepOutcome, request{})); err != nil {
			return err
		}
	}
}

// handOver sends the rest of a closed account, and has the destination open it.
func (j *job) handOver(ctx context.Context) error {
	if err := j.reserve(ctx, true); err != nil {
		return err
	}
	if _, err := j.copyBodies(ctx); err != nil {
		return err
	}
	manifest, err := j.source.Export(ctx, j.outgoing.Login, j.randomText(idBytes), func(batch []byte) error {
		_, err := j.peer.send(ctx, stepRecords, bytes.NewReader(batch))
		return err
	})
	if err != nil {
		return err
	}
	if _, err := j.peer.call(ctx, stepVerify, request{Manifest: &manifest}); err != nil {
		return err
	}
	if err := j.refresh(ctx); err != nil { // an operator may have reopened the account by force
		return err
	}
	return cmp.Or(j.ask(ctx, stepOpen, request{}), invalidStep(stepOpen))
}

// copyBodies sends the bodies that the destination lacks, and returns their number.
func (j *job) copyBodies(ctx context.Context) (sent int, err error) {
	var present int64
	for cursor := ""; ; {
		page, next, err := j.source.Bodies(j.outgoing.Login, cursor, bodiesPerPage)
		if err != nil {
			return sent, err
		}
		r, err := j.peer.call(ctx, stepMissing, request{Bodies: page})
		if err != nil {
			return sent, err
		}
		if err := checkOffered(r.Bodies, page); err != nil {
			return sent, err
		}
		present += totalSize(page) - totalSize(r.Bodies)
		for missing := r.Bodies; len(missing) > 0; {
			n := streamLength(missing)
			if err := j.sendBodies(ctx, missing[:n]); err != nil {
				return sent, err
			}
			sent, present, missing = sent+n, present+totalSize(missing[:n]), missing[n:]
			j.reportCopied(ctx, present)
		}
		if cursor = next; next == "" {
			return sent, nil
		}
	}
}

// checkOffered returns an error if the destination has requested a body that is not on offer, and may therefore be
// another customer's.
func checkOffered(requested, offer []transfer.Body) error {
	offered := make(map[transfer.Body]bool, len(offer))
	for _, b := range offer {
		offered[b] = true
	}
	for _, b := range requested {
		if !offered[b] {
			return unusableReply(mail.Invalid, fmt.Sprintf("it has requested body %s, which does not belong to the account", b.ID))
		}
	}
	return nil
}

func totalSize(bodies []transfer.Body) (size int64) {
	for _, b := range bodies {
		size += b.Size
	}
	return size
}

// streamLength returns how many of the bodies to send in one request.
func streamLength(bodies []transfer.Body) (n int) {
	for size := int64(0); n < len(bodies) && size < bytesPerStream; n++ {
		size += bodies[n].Size
	}
	return n
}

func (j *job) sendBodies(ctx context.Context, bodies []transfer.Body) error {
	r, w := io.Pipe()
	written := make(chan error, 1)
	go func() {
		err := j.source.WriteBodies(ctx, w, j.outgoing.Login, bodies)
		written <- err
		w.CloseWithError(err)
	}()
	_, sendErr := j.peer.send(ctx, stepBodies, r)
	r.Close()
	if err := <-written; err != nil && !errors.Is(err, io.ErrClosedPipe) {
		return err
	}
	return sendErr
}

// reportCopied records the progress now and then, but not while the account is closed.
func (j *job) reportCopied(ctx context.Context, copied int64) {
	if j.outgoing.Phase != move.Copying || time.Since(j.lastReport) < progressInterval {
		return
	}
	if j.progress.Bytes == 0 {
		plan, _ := j.source.Plan(ctx, j.outgoing.Login) // the total is only shown
		j.progress.Bytes = plan.Bodies.Bytes
	}
	j.report(ctx, move.Progress{Bytes: max(j.progress.Bytes, copied), Copied: copied})
}

func (j *job) report(ctx context.Context, p move.Progress) {
	j.lastReport = time.Now()
	if command.Do(ctx, j.deps.Cluster, move.ReportProgress{Ref: j.outgoing.Ref, Revision: j.record.Revision, Progress: p}) == nil {
		j.progress = p
	}
}

// fail handles a failed attempt. It cancels a move that cannot succeed, and otherwise reports the problem.
func (j *job) fail(ctx context.Context, err error) {
	j.failures.Inc()
	kind, remote := mail.KindOf(err), move.CauseOf(err).IsRemote()
	if j.answered {
		j.closedFailures++
	}
	unreadable := kind == mail.Broken || kind == mail.NotFound
	damagedHere := unreadable && !remote
	// A copy reuses the IDs of bodies that the original has sent, so it must start again even if it is adopted.
	mustRestart := errors.Is(err, ownership.ErrCopy) && j.outgoing.Phase == move.Copying
	isRefused := kind == mail.Exists || errors.Is(err, errOlderDestination)
	hopeless := isRefused || damagedHere || mustRestart || j.closedFailures >= maxClosedFailures
	if hopeless && j.record.CancelBy == "" {
		j.deps.Log.Warn("canceling the account move", "account", j.outgoing.Login, "error", err)
		if command.Do(ctx, j.deps.Cluster, move.RequestCancel{Ref: j.outgoing.Ref, Reason: err.Error(), By: jobActor}) == nil {
			return
		}
	}
	p := j.progress
	p.Problem = err.Error()
	p.ProblemCause = move.CauseOf(err)
	p.Stalled = remote && kind == mail.Denied
	// The text of a network error can differ each time.
	isDue := j.progress.Problem == "" || p.Stalled != j.progress.Stalled || time.Since(j.lastReport) > 12*maxRetry
	if p != j.progress && isDue {
		j.deps.Log.Warn("the account move failed and is retried", "account", j.outgoing.Login, "phase", j.outgoing.Phase.String(), "error", err)
		j.report(ctx, p)
	}
}
