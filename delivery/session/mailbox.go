package session

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
)

// Queued mail is stored again if its recipient has since been given a mailbox, has lost its route in a mailbox domain,
// or is in a remote domain that is now hosted here and leads to a mailbox or a forward. That takes two commands: one
// stores the copy and one settles the original. As with an SMTP push, a crash between the two steps or a lost response
// to the first causes a duplicate.

var (
	mailboxFull  = mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
	sharesCopies = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: "the address now leads to other recipients of the message"}
)

// deliverToMailbox stores the feeder's jobs for their recipients' mailboxes and forwards, and records a synthetic SMTP
// reply for each. Failures are always temporary, because a full mailbox may have space later. Only a full member of a
// group bounces, so that the others need not wait. If a recipient no longer has a mailbox or a forward, the remaining
// jobs are left to the next session.
func (w *worker) deliverToMailbox() {
	a, quotaLeft := w.a, map[mail.Login]int64{}
	for a.startTimeLimit(); w.awaitJob(); a.watchdog.recordProgress() {
		j := w.tracker.jobs[0]
		if !w.feeder.beginTransit(j) {
			w.finishJob(j)
			continue
		}
		byHolder := map[mail.Login][]spool.Recipient{}
		var forwarded []spool.Recipient
		served := map[string]bool{} // by readerOf
		for _, r := range j.to {
			if a.plan.router.isForwarded(r.Address) {
				forwarded = append(forwarded, r)
				continue
			}
			dest, err := a.deps.Directory.Lookup(r.Address)
			if err != nil || !dest.InMailbox() || dest.Account == nil {
				return
			}
			if a.queue.IsAccount() && dest.Account.Login != a.queue.Login() {
				return
			}
			served[readerOf(r.Address, dest)] = true
			byHolder[dest.Holder().Login] = append(byHolder[dest.Holder().Login], r)
		}
		for _, login := range slices.Sorted(maps.Keys(byHolder)) {
			a.moveToMailbox(&job{msg: j.msg, to: byHolder[login]}, login, quotaLeft)
		}
		for _, r := range forwarded {
			one := &job{msg: j.msg, to: []spool.Recipient{r}}
			if err := a.storeForwarded(one, served); err != nil {
				a.recordStored(one, spool.EnqueueResult{}, err)
			}
		}
		w.finishJob(j)
	}
}

// moveToMailbox stores j in the mailbox of login and records the result. quotaLeft holds the free space of the
// mailboxes that have refused a message, which avoids replicating a large body that the quota would then reject.
func (a *attempt) moveToMailbox(j *job, login mail.Login, quotaLeft map[mail.Login]int64) {
	if left, isKnown := quotaLeft[login]; isKnown && j.msg.Size > left {
		a.results.recordAll(j, mailboxFull)
		return
	}
	m := j.msg
	m.To = j.to
	var copies []spool.Copy
	if m.IsJunk() { // the new body starts with these headers, but the mark counts only in PrependHeaders
		copies = []spool.Copy{{PrependHeaders: m.PrependHeaders, SkipBytes: int64(len(m.PrependHeaders))}}
	}
	targets := []spool.Target{{Queue: spool.MailboxQueue(login), To: m.Envelope().To}}
	res, err := a.store(&m, spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: targets}, Copies: copies}, nil)
	if err == nil && res.ID == 0 {
		quotaLeft[login] = res.Targets[0].Quota - res.Targets[0].Usage
	}
	a.recordStored(j, res, err)
}

// readerOf identifies who gets one copy of a message for the address a: its user mailbox, or else the address itself.
func readerOf(a mail.Address, d directory.Destination) string {
	if d.User != nil {
		return string(d.User.Login)
	}
	return string(a)
}

// storeForwarded stores j, which has one recipient, for those targets of that recipient's forward that are not in
// served, and adds them to it. It records the result unless it returns an error.
func (a *attempt) storeForwarded(j *job, served map[string]bool) error {
	data, err := a.deps.State.Open(&j.msg)
	if err != nil {
		return err
	}
	header, err := io.ReadAll(io.LimitReader(data, mimeparse.MaxHeaderBytes))
	if data.Close(); err != nil {
		return err
	}
	to := &j.to[0]
	res, err := a.deps.Forwards.Resolve(to.Address)
	switch {
	case err != nil: // not wrapped, because mail.Unavailable would end the session
		return fmt.Errorf("expand the forward of %s: %v", to.Address, err)
	case res.Expansion == nil:
		return fmt.Errorf("the account of %s is being moved, or its forward has just been removed", to.Address)
	}
	x := res.Expansion
	members := len(x.Targets)
	x.Targets = slices.DeleteFunc(x.Targets, func(t relay.Target) bool { return served[readerOf(t.To, t.Destination)] })
	if len(x.Targets) == 0 {
		a.results.recordAll(j, sharesCopies)
		return nil
	}
	start := policy.Message{Open: func() io.Reader { return bytes.NewReader(header) }, Size: j.msg.Size}
	targets, copies, err := a.deps.Forwards.RerouteTargets(&res, &j.msg, to, start)
	if err != nil {
		return fmt.Errorf("prepare the forward of %s: %v", to.Address, err)
	}
	hasReader := res.User != nil || res.Kind == directory.Mailbox || x.Includes(res.Address)
	if res.Expansion == nil && len(x.Targets) < members && !hasReader { // a member has the message, so the owner gets no copy
		a.results.recordAll(j, sharesCopies)
		return nil
	}
	var forwards []history.Forward
	if res.Expansion != nil {
		forwards = append(forwards, res.Record())
		if skipped := res.Expansion.Skipped; len(skipped) > 0 { // rerouted mail has no history
			a.deps.Log.Info("destinations of a forward skipped", "id", j.msg.ID, "address", string(to.Address), "skipped", skipped)
		}
	}
	mayBounce := res.HasIndependentMembers() && !j.msg.From.IsNull() && to.Notify.OnFailure()
	c := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: targets}, Copies: copies, AllOrNone: !mayBounce}
	out, err := a.store(&j.msg, c, forwards)
	if err == nil && out.ID != 0 {
		for _, d := range res.Deliveries(mail.Recipient{}) {
			served[readerOf(d.To.Address, d.Destination)] = true
		}
	}
	a.recordStored(j, out, err)
	return nil
}

// store stores m as a new message for the targets of ef. Canceling the session does not interrupt it, because the
// outcome would then be unknown.
func (a *attempt) store(m *spool.Message, ef spool.EnqueueFiltered, forwards []history.Forward) (spool.EnqueueResult, error) {
	c := &ef.Enqueue
	c.Size = m.Size
	c.Envelope = m.Envelope()
	c.Envelope.To = nil
	for _, t := range c.Targets {
		c.Envelope.UTF8 = c.Envelope.UTF8 || slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address.NeedsUTF8() })
	}
	data, err := a.deps.State.Open(m)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	defer data.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(a.control.ctx), reportRetryBudget)
	defer cancel()
	return a.deps.Mailboxes.Enqueue(ctx, ef, forwards, data)
}

// recordStored records the result of storing j.
func (a *attempt) recordStored(j *job, res spool.EnqueueResult, err error) {
	reply := mailboxFull
	switch {
	case body.IsRemoteError(err):
		a.results.deferRemote(j, err)
		return
	case err != nil:
		a.deps.Log.Warn("cannot deliver to mailbox; will retry", "queue", a.queue, "id", j.msg.ID, "error", err)
		reply = mail.Reply{Code: 451, Status: mail.Status{4, 3, 0}, Text: "the recipient's mailbox is currently unavailable"}
		if mail.KindOf(err) == mail.Unavailable { // outcome unknown; continuing could duplicate more messages
			a.control.halt()
		}
	case res.ID != 0 && a.queue.IsOutbound():
		reply = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the domain is now hosted locally; stored as %s", res.ID)}
	case res.ID != 0:
		reply = mail.Reply{Code: 250, Status: mail.Status{2, 0, 0}, Text: fmt.Sprintf("the address now leads to a mailbox; stored as %s", res.ID)}
	}
	a.results.recordAll(j, reply)
}
