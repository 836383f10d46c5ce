package queues

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file explains which mail a new suspension or queue hold does not stop, although its name suggests so.

// queuePause is a way to stop a whole queue.
type queuePause struct {
	command string    // stops the queue whose name follows it
	until   time.Time // zero if it does not expire
}

const (
	suspendCommand = "bsmtpd delivery suspend"
	holdCommand    = "bsmtpd queue hold"
)

// duration returns how long the pause lasts, as a value of --for.
func (q queuePause) duration() string {
	if q.until.IsZero() {
		return "never"
	}
	return mail.FormatDuration(max(time.Minute, time.Until(q.until).Round(time.Minute)))
}

// accountCommand returns the command that applies the same pause to an account's queue.
func (q queuePause) accountCommand(login mail.Login) string {
	command := q.command + " " + string(spool.AccountQueue(login))
	if q.command == suspendCommand && !q.until.IsZero() {
		command += " --for " + q.duration()
	}
	return command
}

// ruleCommand returns the command that adds a rule for as long as the pause lasts.
func (q queuePause) ruleCommand(action rulebook.Action, condition string) string {
	return fmt.Sprintf("bsmtpd rule add %s %s --for %s --reason paused", action, condition, q.duration())
}

// gaps describes the mail that keeps flowing although a queue is stopped.
func (p pauseChecker) gaps(name spool.QueueName, pause queuePause) []string {
	switch {
	case name.IsOutbound():
		return p.outboundGaps(name.Domain(), pause)
	case name.IsAccount():
		return p.accountGaps(name.Login(), pause)
	}
	return nil
}

func (p pauseChecker) accountGaps(login mail.Login, pause queuePause) []string {
	domains, err := p.node.Directory().DomainsOf(login)
	if err != nil {
		return nil
	}
	var hosted []string
	for _, d := range domains {
		if !d.IsPushed() {
			hosted = append(hosted, string(d.Name))
		}
	}
	hasServer := slices.ContainsFunc(domains, func(d directory.Domain) bool { return d.IsPushed() || len(d.AddressRoutes) > 0 })
	rule := pause.ruleCommand(rulebook.Hold, fmt.Sprintf("--account %s --received", login))
	remedy := p.caller.OperatorRemedy("to hold that mail until it is released: " + rule)
	switch {
	case !hasServer:
		return []string{fmt.Sprintf("this stops no new mail, because all mail for %s goes to mailboxes instead of a server; %s", login, remedy)}
	case len(hosted) > 0:
		return []string{fmt.Sprintf("mail for %s still arrives in mailboxes; %s", endpoint.JoinNames(hosted), remedy)}
	}
	return nil
}

func (p pauseChecker) outboundGaps(name mail.Domain, pause queuePause) []string {
	dir := p.node.Directory()
	d, err := dir.DomainFor(name)
	if err != nil {
		return nil
	}
	lead := fmt.Sprintf("this stops only outbound mail, and mail for %s is not outbound", name)
	condition := "--domain " + string(name)
	isPushed := d != nil && d.IsPushed()
	switch {
	case isPushed:
		return []string{
			fmt.Sprintf("%s; to stop all delivery to the server of customer %s: %s", lead, d.Login, pause.accountCommand(d.Login)),
			p.caller.OperatorRemedy("to stop only this domain: " + pause.ruleCommand(rulebook.Suspend, condition)),
		}
	case d != nil, slices.Contains(dir.ProviderDomains, name):
		remedy := p.caller.OperatorRemedy("to hold it until it is released: " + pause.ruleCommand(rulebook.Hold, condition))
		return []string{lead + " but arrives in mailboxes; " + remedy}
	}
	if q, _, err := p.node.Spool().Queue(spool.OutboundQueue(name)); err != nil || q.Messages > 0 {
		return nil
	}
	lead = fmt.Sprintf("this stops only outbound mail to addresses at %s, and none is queued", name)
	if login := ownerOfHost(dir, name); login != "" {
		return []string{fmt.Sprintf("%s; to stop delivery to the server of customer %s: %s", lead, login, pause.accountCommand(login))}
	}
	return []string{lead + "; it does not apply to subdomains, MX hosts or the servers of customers"}
}

// ownerOfHost returns the account that has an IP address, or the nearest parent domain of a host name. It returns "" if
// there is none.
func ownerOfHost(dir directory.Reader, host mail.Domain) mail.Login {
	if addr, err := netip.ParseAddr(strings.Trim(string(host), "[]")); err == nil {
		login, _ := dir.ByAddress(addr)
		return login
	}
	for {
		_, parent, found := strings.Cut(string(host), ".")
		if !found {
			return ""
		}
		host = mail.Domain(parent)
		if d, _ := dir.Domain(host); d != nil {
			return d.Login
		}
	}
}

// replacedPause returns a warning if a new pause that ends at until shortens old, the earlier one of its kind.
func (p pauseChecker) replacedPause(old *spool.Hold, until mail.Time) []string {
	if !IsHoldActive(old, p.node.Now()) || until == 0 {
		return nil
	}
	if old.Until == 0 {
		return []string{"this replaces an earlier one that had no end time, so delivery now resumes automatically"}
	}
	if old.Until > until {
		return []string{"this replaces an earlier one that would have lasted until " + old.Until.Std().UTC().Format("2006-01-02 15:04 UTC")}
	}
	return nil
}
