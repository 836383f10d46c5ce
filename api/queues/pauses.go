package queues

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file explains what keeps mail waiting after a release or resumption. The explanations follow a successful
// change, so a record that cannot be read yields no warning instead of an error.

const (
	maxPauseWarnings = 10     // per response
	maxHeldScan      = 10_000 // messages that are examined for the holds of rules
)

// WarningResponse is a response without a body. Its warnings say where a change falls short of what its name suggests.
type WarningResponse struct {
	Warnings []string `header:"Bsmtpd-Warning" doc:"why the change has no effect or only a partial one, and what to do instead"`
}

// pauseChecker finds the holds and suspensions that stop mail, and words them for a caller.
type pauseChecker struct {
	node   Node
	caller endpoint.Caller
}

// queuePauses describes the suspensions and the hold that stop a whole queue.
func (p pauseChecker) queuePauses(name spool.QueueName) (warnings []string) {
	for _, scope := range []spool.SuspensionScope{spool.SuspensionScope(name), spool.ScopeAll} {
		if s, _ := p.node.Spool().SuspensionOf(scope, p.node.Now()); s != nil {
			warnings = append(warnings, p.stillSuspended(scope))
		}
	}
	if q, _, _ := p.node.Spool().Queue(name); IsHoldActive(q.Hold, p.node.Now()) {
		warnings = append(warnings, stillHeld(name))
	}
	return warnings
}

func (p pauseChecker) stillSuspended(scope spool.SuspensionScope) string {
	remedy := p.caller.OperatorRemedy("to resume it: bsmtpd delivery resume " + string(scope))
	return fmt.Sprintf("delivery is still suspended for %s; %s", scope, remedy)
}

func stillHeld(name spool.QueueName) string {
	return fmt.Sprintf("the queue %s itself is still on hold; to release it: bsmtpd queue release %[1]s", name)
}

// messagePauses describes the holds on single messages of a queue, including those of rules.
func (p pauseChecker) messagePauses(name spool.QueueName) (warnings []string) {
	if !p.caller.CanSeeMailIn(name) {
		return nil
	}
	q, _, err := p.node.Spool().Queue(name)
	if err != nil || q.Held == 0 {
		return nil
	}
	viruses := HeldViruses(p.node.Spool(), &q)
	for _, v := range viruses {
		warnings = addWarnings(warnings, v.warning(p.caller))
	}
	manual := q.Held - int64(len(viruses))
	var rules []rulebook.ID
	scan := rulebook.HeldScan{Queue: name, Limit: maxHeldScan}
	for id := range p.rules().ScanHeld(&scan, &err) {
		manual--
		if !slices.Contains(rules, id) {
			rules = append(rules, id)
		}
	}
	for _, id := range rules[:min(len(rules), maxPauseWarnings)] {
		if rule, err := p.rules().Rule(id); err == nil {
			warnings = append(warnings, p.stillStoppedBy(&rule))
		}
	}
	switch {
	case manual <= 0:
	case len(rules) > 0 || scan.Partial: // releasing all of them could also release what a rule holds
		warnings = append(warnings, fmt.Sprintf("other messages may be on hold too; to list them: bsmtpd queue list --queue %s --state hold", name))
	default:
		remedy := p.caller.Remedy("to release: bsmtpd queue release --queue " + string(name))
		warnings = append(warnings, fmt.Sprintf("%s still on hold individually; %s", endpoint.Plural(int(manual), "message"), remedy))
	}
	return warnings
}

func (p pauseChecker) rules() rulebook.Reader { return rulebook.Reader{R: p.node.Spool().R} }

func (p pauseChecker) stillStoppedBy(r *rulebook.Rule) string {
	if r.Spec.Action == rulebook.Suspend {
		remedy := p.caller.OperatorRemedy(fmt.Sprintf("to remove it: bsmtpd rule remove %d", r.ID))
		return fmt.Sprintf("%s still suspends mail; %s", r.ID, remedy)
	}
	remedy := p.caller.OperatorRemedy(fmt.Sprintf("to release that mail: bsmtpd rule release %d", r.ID))
	return fmt.Sprintf("%s still holds mail; %s", r.ID, remedy)
}

// scopePauses describes everything that stops mail in the scope of a suspension.
func (p pauseChecker) scopePauses(scope spool.SuspensionScope) (warnings []string) {
	if scope != spool.ScopeAll {
		name := spool.QueueName(scope)
		warnings = append(p.queuePauses(name), p.messagePauses(name)...)
		if name.IsAccount() {
			warnings = addWarnings(warnings, p.messagePauses(spool.MailboxQueue(name.Login()))...)
		}
		return warnings
	}
	suspensions, _ := p.node.Spool().Suspensions()
	for _, s := range suspensions {
		if IsHoldActive(&s.Hold, p.node.Now()) && !s.IsFromImport() { // thousands of those would hide the other warnings
			warnings = append(warnings, p.stillSuspended(s.Scope))
		}
	}
	rules, _, _ := p.rules().Rules()
	for _, r := range rules {
		if r.Spec.Action.HoldsMail() && r.IsActive(p.node.Now()) {
			warnings = append(warnings, p.stillStoppedBy(&r))
		}
	}
	var err error
	for q := range AllQueues(p.node.Spool(), "", &err) {
		if len(warnings) > maxPauseWarnings {
			break
		}
		if IsHoldActive(q.Hold, p.node.Now()) {
			warnings = append(warnings, stillHeld(q.Name))
		}
	}
	return limitWarnings(warnings)
}

// moreWarnings replaces the warnings beyond maxPauseWarnings.
const moreWarnings = "more mail is on hold or suspended; for an overview: bsmtpd queue summary"

func limitWarnings(warnings []string) []string {
	if len(warnings) <= maxPauseWarnings {
		return warnings
	}
	return append(warnings[:maxPauseWarnings], moreWarnings)
}

// afterResume is scopePauses for a scope that the caller has asked to resume. If that names the domain of a customer, it
// adds what stops the customer's mail.
func (p pauseChecker) afterResume(scope spool.SuspensionScope) []string {
	warnings := p.scopePauses(scope)
	name := spool.QueueName(scope)
	if !name.IsOutbound() {
		return warnings
	}
	if d, _ := p.node.Directory().DomainFor(name.Domain()); d != nil {
		return addWarnings(warnings, p.scopePauses(spool.SuspensionScope(spool.AccountQueue(d.Login)))...)
	}
	return warnings
}

// notSuspendedError returns the error for resuming a scope that has no suspension. It names what does stop the mail.
func (p pauseChecker) notSuspendedError(scope spool.SuspensionScope) error {
	lines := append([]string{fmt.Sprintf("delivery is not suspended for %s", scope)}, p.afterResume(scope)...)
	return mail.Fail(mail.NotFound, strings.Join(lines, "\n"))
}

// warnStillPaused adds a warning for each hold, suspension and suspend rule that a release or retry of items does not
// end. It must run before the action, which clears the holds of suspend rules until the next delivery attempt.
func (w *actionWorker) warnStillPaused(items []spool.Item) {
	startsDelivery := w.cmd.Action == spool.ActRelease || w.cmd.Action == spool.ActRetry
	if w.quarantine || !startsDelivery {
		return
	}
	p := pauseChecker{w.h.Node, endpoint.CallerOf(w.ctx)}
	var last spool.QueueName
	for _, item := range items {
		if item.Queue != last && item.Queue.IsPushed() {
			w.Warnings = addWarnings(w.Warnings, p.queuePauses(item.Queue)...)
		}
		last = item.Queue
	}
	rules, _, _ := p.rules().Rules()
	rules = slices.DeleteFunc(rules, func(r rulebook.Rule) bool { return r.Spec.Action != rulebook.Suspend || !r.IsActive(p.node.Now()) })
	if len(rules) == 0 {
		return
	}
	for _, item := range items {
		msg, _, _ := p.node.Spool().Message(item.Queue, item.ID)
		if i := slices.IndexFunc(rules, func(r rulebook.Rule) bool { return r.ID == rulebook.HoldingRule(msg.Hold) }); i >= 0 {
			w.Warnings = addWarnings(w.Warnings, p.stillStoppedBy(&rules[i]))
		}
	}
}

// warnNotHeld adds a warning if a release selects queued messages that have no hold, because they count as released.
// It must run before the action, and after warnStillPaused: mail that is still paused is not retried.
func (w *actionWorker) warnNotHeld(items []spool.Item) {
	if w.quarantine || w.cmd.Action != spool.ActRelease || len(w.Warnings) > 0 {
		return
	}
	hasNoHold := func(item spool.Item) bool {
		msg, found, _ := w.h.Node.Spool().Message(item.Queue, item.ID)
		return found && item.Queue.IsPushed() && msg.Hold == nil
	}
	if slices.ContainsFunc(items, hasNoHold) {
		w.Warnings = []string{"the count includes messages that were not on hold; they are only retried"}
	}
}

// addWarnings appends the warnings that list does not have yet, up to maxPauseWarnings.
func addWarnings(list []string, warnings ...string) []string {
	for _, text := range warnings {
		if !slices.Contains(list, text) {
			list = limitWarnings(append(list, text))
		}
	}
	return list
}
