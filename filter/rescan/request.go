package rescan

import (
	"context"
	"errors"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// A request waits this long for a queue that is in use, because an attempt on a server that is down often ends at once.
const (
	maxRequestWait      = 2 * time.Second
	requestPollInterval = 50 * time.Millisecond
)

// Rescan checks one message for viruses and spam, whether or not there is news, and returns how its verdict changes. A dry
// run changes nothing. by is recorded in the audit log. A message that is held for a virus stays held even if it is now
// clean, because clamd may only have lost a database.
//
// It fails with mail.NotFound if the message is not waiting in the push queue of a filtered account, and with
// spool.ErrInTransit if that queue is in use. For an unchanged message that it has not checked for spam, such as a held
// one, it returns policy.ErrExempt or policy.ErrVirusOnly.
func (r *Rescanner) Rescan(ctx context.Context, it spool.Item, by string, dryRun bool) (spool.RescanVerdict, error) {
	state, err := r.awaitIdle(ctx, it.Queue)
	if err != nil {
		return spool.Unchanged, err
	}
	m, ok, err := r.deps.Cluster.Spool().Message(it.Queue, it.ID)
	if err != nil {
		return spool.Unchanged, err
	}
	if !ok {
		return spool.Unchanged, errNotWaiting
	}
	change, err := r.scan(ctx, r.deps.Filter.RescanVirus, &m)
	if err == nil && change.Verdict == spool.Unchanged {
		if state == held || m.Hold != nil || !policy.MayRescanSpam(&m) {
			return spool.Unchanged, r.exemptionError(ctx)
		}
		change, err = r.scan(ctx, r.deps.Filter.RescanSpam, &m)
	}
	if err != nil || dryRun || change.Verdict == spool.Unchanged || m.Hold.IsForVirus() {
		return change.Verdict, err
	}
	err = r.commit(ctx, &m, change, by)
	if errors.Is(err, spool.ErrInTransit) {
		if _, waitErr := r.awaitIdle(ctx, it.Queue); waitErr == nil {
			err = r.commit(ctx, &m, change, by)
		}
	}
	return change.Verdict, err
}

// exemptionError says whether clamd has checked a message that is exempt from a rescan for spam.
func (r *Rescanner) exemptionError(ctx context.Context) error {
	if signatures, err := r.deps.Filter.VirusSignatures(ctx); err == nil && signatures == "" {
		return policy.ErrExempt
	}
	return policy.ErrVirusOnly
}

var errNotWaiting = mail.Fail(mail.NotFound, "the message is not waiting in the push queue of a filtered account")

// awaitIdle returns the state of a queue once its mail can be rescanned, which is waiting or held.
func (r *Rescanner) awaitIdle(ctx context.Context, name spool.QueueName) (queueState, error) {
	for waited := time.Duration(0); waited < maxRequestWait; waited += requestPollInterval {
		switch state, err := r.stateOf(name); {
		case err != nil, state == waiting, state == held:
			return state, err
		case state == exempt:
			return state, errNotWaiting
		}
		if err := host.Sleep(ctx, requestPollInterval); err != nil {
			return inUse, err
		}
	}
	return inUse, spool.ErrInTransit
}
