package filter

import (
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// A message passes the filter in this order. Before the greeting there is Filter.Connect.

// mailChecks are asked when the sender is named.
var mailChecks = []struct {
	name string
	run  func(*Transaction, context.Context) error
}{
	{"rate", (*Transaction).checkRate},            // too many messages from one address
	{"outlawed", (*Transaction).checkGlobalBlock}, // blocked for everybody, whatever a customer says
}

// rcptChecks are asked for each recipient. What is filtered is for those who have the filter, and a
// server of their own.
var rcptChecks = []struct {
	name         string
	filteredOnly bool
	run          func(*Transaction, context.Context, *recipient) error
}{
	{"blocked", false, (*Transaction).checkBlocklists},    // by the provider or the customer, or by DNS block lists
	{"recipient", true, (*Transaction).verifyRecipient},   // at the customer's server
	{"greylist", true, (*Transaction).checkGreylist},      // servers that nobody knows come again
	{"checked", false, (*Transaction).checkScannerHealth}, // while no engine is missing
}

// dataStages look at the whole message. What none of them may overrule stands before the lists.
var dataStages = []struct {
	name string
	run  func(*messageScan, context.Context)
}{
	{"reading", (*messageScan).parse},            // what its recipients' programs would show
	{"proof", (*messageScan).checkAuth},          // SPF, DKIM, DMARC, ARC
	{"engines", (*messageScan).runScanners},      // viruses, and what spam filters say
	{"structure", (*messageScan).checkStructure}, // what cannot be read is not clean
	{"files", (*messageScan).checkAttachments},   // programs, macros, and what nobody can look into
	{"spoofing", (*messageScan).checkSpoofing},   // the recipient's own domain as author
	{"words", (*messageScan).classify},           // the classifier, where no engine gives a score
	{"lists", (*messageScan).checkLists},         // whom the customer allows
}

// CheckSender may refuse the message for who sends it.
func (tx *Transaction) CheckSender(ctx context.Context) error {
	for _, check := range mailChecks {
		if err := tx.runCheck(check.name, func() error { return check.run(tx, ctx) }); err != nil {
			return err
		}
	}
	return nil
}

// CheckRecipient may refuse the message for whom it is; d is a customer. Who is let pass is one of
// those for whom Message answers.
func (tx *Transaction) CheckRecipient(ctx context.Context, to mail.Address, d directory.Destination) error {
	rcpt := recipient{addr: to, domain: to.Domain(), account: d.Account, noPush: d.Forwarded || d.InMailbox(), listExempt: d.Configured, changedAt: d.Account.Changed}
	if d.Domain != nil {
		rcpt.changedAt = max(rcpt.changedAt, d.Domain.Changed)
	}
	if d.Account.Filtered {
		rules, err := tx.filter.rulesFor(d)
		if err != nil {
			return fmt.Errorf("read filter settings of %s: %w", d.Account.Login, err)
		}
		if !rules.Off {
			rcpt.rules = rules
		}
	}
	for _, check := range rcptChecks {
		if check.filteredOnly && (rcpt.rules == nil || d.Kind != directory.Customer || to.IsOffice()) { // nobody who complains has to wait
			continue
		}
		if err := tx.runCheck(check.name, func() error { return check.run(tx, ctx, &rcpt) }); err != nil {
			return err
		}
	}
	if rcpt.rules == nil && d.Kind == directory.Customer && !rcpt.noPush && !to.IsOffice() {
		if err := tx.checkRecipientList(ctx, &rcpt); err != nil {
			return err
		}
	}
	tx.rcpts = append(tx.rcpts, rcpt)
	return nil
}

// CheckMessage says what becomes of the message for each of its recipients, in their order. All of
// them were let pass by Recipient; not all whom that let pass must be among them.
func (tx *Transaction) CheckMessage(ctx context.Context, to []mail.Address, msg policy.Message) ([]policy.Outcome, error) {
	if err := tx.retainRecipients(to); err != nil {
		return nil, err
	}
	sc := &messageScan{Transaction: tx, msg: msg, rcptFindings: make([][]policy.Finding, len(tx.rcpts))}
	for _, stage := range dataStages {
		sc.runStage(stage.name, func() { stage.run(sc, ctx) })
	}
	if sc.err != nil {
		return nil, sc.err
	}
	return sc.outcomes()
}
