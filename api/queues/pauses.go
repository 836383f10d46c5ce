package queues

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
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

// releaseResponse is the response to the release of a queue.
type releaseResponse struct {
	Warnings  []string `header:"Bsmtpd-Warning" doc:"what still stops the queue's mail"`
	Unchanged bool     `header:"Bsmtpd-Unchanged" doc:"the queue was not on hold"`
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

// suspendingRule returns the active suspend rule that has placed a hold, or nil. It would place that hold again at the next
// delivery attempt.
func (p pauseChecker) suspendingRule(hold *spool.Hold) *rulebook.Rule {
	if id := rulebook.HoldingRule(hold); id != 0 {
		if r, err := p.rules().Rule(id); err == nil && r.Spec.Action == rulebook.Suspend && r.IsActive(p.node.Now()) {
			return &r
		}
	}
	return nil
}

// isNoOp reports whether an action has no effect on a message with the given hold and state.
func (p pauseChecker) isNoOp(action spool.Action, hold *spool.Hold, state string) bool {
	switch {
	case state == "", state == wire.StateQuarantine: // the command says what is wrong
		return false
	case action == spool.ActHold: // it replaces another actor's hold, which could be released automatically or in bulk
		isOwn := hold != nil && hold.By == p.caller.Name
		return isOwn || hold.IsForSpam()
	case action == spool.ActRelease:
		return hold == nil || p.suspendingRule(hold) != nil
	}
	return action == spool.ActRetry && state == wire.StateHold
}

// warnPaused adds a warning for each hold and suspension of a whole queue, which a release or retry of messages does not end.
func (w *actionWorker) warnPaused(name spool.QueueName) {
	startsDelivery := w.cmd.Action == spool.ActRelease || w.cmd.Action == spool.ActRetry
	if startsDelivery && name.IsPushed() {
		w.addWarnings(w.pauses.queuePauses(name)...)
	}
}

// skipUnaffected returns the items that the action changes, and counts those on which it has no effect as unchanged. It warns
// about the pauses that the action does not end.
func (w *actionWorker) skipUnaffected(items []spool.Item) (out []spool.Item) {
	if wire.UnchangedReasons[w.cmd.Action.String()] == "" {
		return items
	}
	isRelease := w.cmd.Action == spool.ActRelease
	for i, item := range items {
		if i == 0 || item.Queue != items[i-1].Queue {
			w.warnPaused(item.Queue)
		}
		msg, state, _ := MessageState(w.h.Node.Spool(), item, w.h.Node.Now()) // the command reports an error
		switch {
		case w.pauses.isNoOp(w.cmd.Action, msg.Hold, state):
			w.Unchanged++
			if rule := w.pauses.suspendingRule(msg.Hold); rule != nil {
				w.addWarnings(w.pauses.stillStoppedBy(rule))
			}
			continue
		case isRelease && w.skipsVirus(&msg):
			continue
		case isRelease && msg.Hold.IsForSpam():
			w.addWarnings(wantedSpamWarning)
		}
		out = append(out, item)
	}
	return out
}

func (w *actionWorker) addWarnings(warnings ...string) {
	w.Warnings = addWarnings(w.Warnings, warnings...)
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
