package filter

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// The tables below list the filter's checks in the order in which they run. Filter.CheckConnection runs earlier,
// before the SMTP greeting.

// mailChecks run at MAIL.
var mailChecks = []struct {
	name string
	run  func(*Transaction, context.Context) error
}{
	{"rate", (*Transaction).checkRate},            // message rate per client IP
	{"outlawed", (*Transaction).checkGlobalBlock}, // global blocks that customers cannot override
}

// verifyCheck names the check that a recipient exists.
const verifyCheck = "recipient"

// rcptChecks run at each RCPT. Checks marked filteredOnly apply only to recipients in a customer's own domain with
// filtering enabled.
var rcptChecks = []struct {
	name         string
	filteredOnly bool
	run          func(*Transaction, context.Context, *recipient) error
}{
	{"blocked", false, (*Transaction).checkBlocklists},    // provider and customer blocklists, and DNSBLs
	{verifyCheck, true, (*Transaction).verifyRecipient},   // recipient verification with the customer's server
	{"greylist", true, (*Transaction).checkGreylist},      // defers unknown sending servers
	{"checked", false, (*Transaction).checkScannerHealth}, // defers while a required scanner is down
}

// dataStages examine the complete message. Checks that an allowlist must not override come before the lists stage.
var dataStages = []struct {
	name string
	run  func(*messageScan, context.Context)
}{
	{"reading", (*messageScan).parse},            // MIME parsing, as a mail client would do it
	{"proof", (*messageScan).checkAuth},          // SPF, DKIM, DMARC, ARC
	{"domains", (*messageScan).checkDomains},     // the domains of links and senders in DNS blocklists
	{"engines", (*messageScan).runScanners},      // external virus and spam scanners
	{"structure", (*messageScan).checkStructure}, // a message that cannot be parsed is not clean
	{"files", (*messageScan).checkAttachments},   // executables, macros and uninspectable files
	{"gtube", (*messageScan).checkGTUBE},         // the standard test string for spam filters
	{"spoofing", (*messageScan).checkSpoofing},   // the recipient's own domain in From
	{"words", (*messageScan).classify},           // the built-in classifier
	{"sender", (*messageScan).scoreSender},       // authentication, DNS names, look-alikes, reputation, correspondents
	{movesStage, (*messageScan).scoreMoves},      // the recipient's moves into and out of Junk
	{votesStage, (*messageScan).scoreVotes},      // customers' reports of near duplicates
	{"lists", (*messageScan).checkLists},         // allowlists and blocklists
}

// CheckSender runs the MAIL checks and returns an error if the sender is rejected or deferred.
func (tx *Transaction) CheckSender(ctx context.Context) error {
	for _, check := range mailChecks {
		if err := tx.runCheck(check.name, func() error { return check.run(tx, ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// CheckRecipient runs the RCPT checks and returns an error if the recipient is rejected or deferred. d must belong
// to a customer. Only accepted recipients may be passed to CheckMessage.
func (tx *Transaction) CheckRecipient(ctx context.Context, to mail.Address, d directory.Destination) error {
	rcpt, err := tx.newRecipient(to, d)
	if err != nil {
		return err
	}
	verified := &rcpt // the address that must exist
	if d.Alias != nil {
		target, err := tx.newRecipient(d.Alias.Address, d.Alias.Destination)
		if err != nil {
			return err
		}
		verified = &target
	}
	for _, check := range rcptChecks {
		subject := &rcpt
		if check.name == verifyCheck {
			subject = verified
		}
		exempt := subject.rules == nil || d.Kind != directory.Customer || to.IsOffice() // mail to postmaster and abuse is not delayed
		if check.filteredOnly && exempt {
			continue
		}
		if err := tx.runCheck(check.name, func() error { return check.run(tx, ctx, subject) }); err != nil {
			if r := (*policy.Rejection)(nil); verified.refusal != "" && errors.As(err, &r) {
				r.Detail, r.Callout = policy.WithCalloutRefusal(cmp.Or(r.Detail, r.Text), to, verified.refusal)
			}
			return err
		}
	}
	if verified.rules == nil && d.Kind == directory.Customer && !verified.noPush && !to.IsOffice() {
		if err := tx.checkRecipientList(ctx, verified); err != nil {
			return err
		}
	}
	rcpt.refusal = verified.refusal
	tx.rcpts = append(tx.rcpts, rcpt)
	return nil
}

// newRecipient returns the initial filter state of an address with the destination d.
func (tx *Transaction) newRecipient(to mail.Address, d directory.Destination) (recipient, error) {
	rcpt := recipient{addr: to, domain: d.DomainName(to), account: d.Account, holder: d.Holder(),
		forward: d.Forward, listExempt: d.Configured, changedAt: d.Account.Changed}
	rcpt.noPush = d.Forwarded || d.InMailbox() || d.Route != nil
	if d.Move != directory.MovedAway { // the user of a moved account cannot correct the training here
		rcpt.mailbox = d.PrivateMailbox()
	}
	if d.Domain != nil {
		rcpt.changedAt = max(rcpt.changedAt, d.Domain.Changed)
	}
	if d.Account.Filtered {
		rules, err := tx.filter.rulesFor(d)
		if err != nil {
			return rcpt, fmt.Errorf("read filter settings of %s: %w", d.Account.Login, err)
		}
		if !rules.Off {
			rcpt.rules = rules
		}
	}
	return rcpt, nil
}

// CheckMessage filters the message and returns an outcome for each recipient in to, in order. to must be a subset
// of the recipients that CheckRecipient accepted.
func (tx *Transaction) CheckMessage(ctx context.Context, to []mail.Address, msg policy.Message) ([]policy.Outcome, error) {
	if err := tx.retainRecipients(to); err != nil {
		return nil, err
	}
	sc := &messageScan{Transaction: tx, msg: msg, rcptFindings: make([][]policy.Finding, len(tx.rcpts))}
	stages := dataStages
	if tx.client.Upstream {
		tx.resolveClient(msg)
		sc.runStage("blocked", func() { sc.checkOriginalClient(ctx) })
		if !tx.hasFilteredRecipient() {
			stages = stages[:1] // the summary header of a quarantined copy needs the parsed header
		}
	}
	for _, stage := range stages {
		sc.runStage(stage.name, func() { stage.run(sc, ctx) })
	}
	if sc.err != nil {
		return nil, sc.err
	}
	outcomes, err := sc.outcomes()
	if err == nil && tx.dryRun == nil {
		sc.learnReputation(outcomes)
		sc.prepareDMARCReport(outcomes)
		if tx.client.Submitter != "" {
			sc.learnCorrespondents(tx.client.Submitter, to)
		}
	}
	return outcomes, err
}
