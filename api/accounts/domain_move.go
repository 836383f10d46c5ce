package accounts

import (
	"context"
	"fmt"
	"iter"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// dropFormerRoute clears the route of a domain that moves to another account with its route unchanged.
// It returns a warning for the caller, or "" if the route stays.
func dropFormerRoute(d, old *directory.Domain) string {
	if !d.DropFormerRoute(old) {
		return ""
	}
	return fmt.Sprintf("domain %s no longer has the route %s of its former owner %s and uses the route of account %s; to set one: bsmtpd domain set %[1]s --route HOST",
		d.Name, old.Route, old.Login, d.Login)
}

// ForceQuery holds the query parameter of a request that can move domains to another account.
type ForceQuery struct {
	Force bool `query:"force" doc:"move a domain to another account even if that destroys its users' mailboxes"`
}

// checkLostMailboxes refuses to move d to another account if that leaves user mailboxes behind. With force, it returns
// a warning instead. old may be nil.
func checkLostMailboxes(dir directory.Reader, d, old *directory.Domain, force bool) (warning string, err error) {
	if old == nil || old.Login == d.Login {
		return "", nil
	}
	mailboxes, err := dir.DomainMailboxes(directory.AccountDomain{Login: old.Login, Name: old.Name}, false)
	if err != nil || len(mailboxes) == 0 {
		return "", err
	}
	if !force {
		text := fmt.Sprintf("domain %s was not moved to account %s, because that would destroy its users' mailboxes (%d) in account %s; "+
			`list them with "bsmtpd mailbox users %[4]s", save each with "bsmtpd mailbox export ADDRESS --maildir DIR", `+
			"then confirm the move (--force)", d.Name, d.Login, len(mailboxes), old.Login)
		return "", mail.Fail(mail.Conflict, text).WithCode(mail.CodeConfirmationRequired)
	}
	return fmt.Sprintf("the mailboxes of %s (%d) stay with account %s as removed mailboxes; their mail is destroyed after spool.trash_retention unless the domain returns to that account",
		d.Name, len(mailboxes), old.Login), nil
}

// addWarning appends a warning to the reply of a successful write. out may be nil.
func addWarning(out *endpoint.Response[wire.Put], warning string) {
	switch {
	case out == nil || warning == "":
	case out.Body.Warning == "":
		out.Body.Warning = warning
	default:
		out.Body.Warning += "; " + warning
	}
}

// moveQueued moves the mail that is queued for a domain in other accounts to the domain's owner.
// It keeps no state: after a failure or a crash, the same request moves the remaining messages.
func (h *DomainHandler) moveQueued(ctx context.Context, domain mail.Domain, owner mail.Login) (*wire.QueuedMove, error) {
	var total wire.QueuedMove
	batch := spool.Reassign{Domain: domain, To: owner, By: endpoint.CallerOf(ctx).Name}
	flush := func() error {
		if len(batch.IDs) == 0 {
			return nil
		}
		result, err := h.Node.Reassign(ctx, batch)
		total.Moved, total.OverQuota, batch.IDs = total.Moved+result.Moved, total.OverQuota+result.OverQuota, nil
		return err
	}
	var scanErr, err error
	hosted := h.Node.Directory().HostedNames(&scanErr)
	for msg := range h.queuedForAccounts(&scanErr) {
		if msg.Queue.Login() == owner || len(msg.ReassignableRecipients(domain, hosted)) == 0 {
			continue
		}
		if msg.Queue != batch.From || len(batch.IDs) == spool.MaxReassign {
			if err = flush(); err != nil {
				break
			}
		}
		batch.From, batch.IDs = msg.Queue, append(batch.IDs, msg.ID)
	}
	if err == nil {
		err = flush()
	}
	if err == nil && mail.KindOf(scanErr) != mail.Broken { // ignore corrupt messages, which may belong to any account
		err = scanErr
	}
	if err != nil {
		return nil, mail.Failf(mail.KindOf(err), "domain %s belongs to account %s, but moving its queued mail stopped after %d messages: %w; "+
			"repeat the request to move the rest", domain, owner, total.Moved, err)
	}
	return &total, nil
}

// queuedForAccounts lists the messages in the delivery queues of all accounts, a page at a time.
func (h *DomainHandler) queuedForAccounts(errp *error) iter.Seq[spool.Message] {
	messages := endpoint.Paginate(endpoint.PageSize, func(after *spool.Message, err *error) iter.Seq[spool.Message] {
		from := spool.Item{Queue: spool.AccountQueue("")}
		if after != nil {
			from = spool.Item{Queue: after.Queue, ID: after.ID}
		}
		return h.Node.Spool().AllMessages(from, err)
	}, errp)
	return func(yield func(spool.Message) bool) {
		for msg := range messages {
			if !msg.Queue.IsAccount() || !yield(msg) {
				return
			}
		}
	}
}
