package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/listing"
)

// maxRemovalNames is the number of domains or mailboxes that one command of a wire.RemovalObstacle names.
const maxRemovalNames = 500

const exportAdvice = "To keep a copy, use mailbox export, and queue export for held mail, before any of these steps."

func (h *Handler) removeAccount(ctx context.Context, in *endpoint.LoginPath) (*struct{}, error) {
	if err := h.removeLastNotices(ctx, in.Login); err != nil {
		return nil, err
	}
	removeErr := h.Node.RemoveAccount(ctx, directory.RemoveAccount{Login: in.Login, By: endpoint.CallerOf(ctx).Name})
	if mail.KindOf(removeErr) == mail.Conflict {
		return nil, h.explainRefusal(in.Login, removeErr)
	}
	if removeErr != nil && mail.KindOf(removeErr) != mail.NotFound {
		return nil, removeErr
	}
	// End any suspension of the account's queue. Otherwise it would block the mail of the next account with this
	// login.
	_, err := h.Suspensions.Resume(ctx, &queues.ResumeQuery{Scope: string(spool.AccountQueue(in.Login))})
	if err != nil && mail.KindOf(err) != mail.NotFound {
		return nil, err
	}
	return nil, removeErr
}

// removeLastNotices empties an account's mailbox if this server's notices there are all that prevents the account's
// removal. A customer with their own server may never have opened that mailbox.
func (h *Handler) removeLastNotices(ctx context.Context, login mail.Login) error {
	notices := onlyNotices(h.Node.Spool(), login)
	if len(notices) == 0 {
		return nil
	}
	removal, err := h.removalObstacles(login)
	if err != nil || len(removal.Obstacles) > 0 {
		return nil // the removal reports it
	}
	_, err = h.Node.Act(ctx, spool.Act{Action: spool.ActRemove, Items: notices, By: endpoint.CallerOf(ctx).Name, Reason: "account removal"})
	return err
}

// onlyNotices returns the messages in an account's mailbox if all are this server's notices, and otherwise nil.
func onlyNotices(rd spool.Reader, login mail.Login) (notices []spool.Item) {
	var scanErr error
	for m := range rd.Messages(spool.MailboxQueue(login), 0, &scanErr) {
		if !m.From.IsNull() || len(notices) == spool.MaxItems {
			return nil
		}
		header, err := listing.Header(rd, &m, "Auto-Submitted", "Message-ID")
		if err != nil || !mail.IsOwnNotice(header.Get("Auto-Submitted"), header.Get("Message-ID")) {
			return nil
		}
		notices = append(notices, spool.Item{Queue: m.Queue, ID: m.ID})
	}
	if scanErr != nil {
		return nil
	}
	return notices
}

// explainRefusal replaces the text of a refused removal, which names only the first obstacle, with a list of all.
func (h *Handler) explainRefusal(login mail.Login, refusal error) error {
	removal, err := h.removalObstacles(login)
	if err != nil || len(removal.Obstacles) == 0 {
		return refusal
	}
	return mail.Fail(mail.Conflict, removal.Refusal()).WithCode(mail.CodeOf(refusal))
}

func (h *Handler) previewRemoval(_ context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.AccountRemoval], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	removal, err := h.removalObstacles(acct.Login)
	return endpoint.Respond(removal), err
}

// removalObstacles lists what prevents the removal of an account. It only explains: the replicated command decides.
// Domains come before mail, so that no more arrives, and mailboxes come after the queue, whose bounces they may get.
func (h *Handler) removalObstacles(login mail.Login) (wire.AccountRemoval, error) {
	dir := h.Node.Directory()
	settings, _ := h.Node.Settings()
	list := obstacleList{node: h.Node, login: login, hasTrash: settings.TrashRetention > 0, found: []wire.RemovalObstacle{}}
	outgoing, err := move.Reader{R: dir.R}.Outgoing(login)
	switch {
	case err != nil:
	case outgoing.IsActive() && outgoing.Phase == move.Forwarding:
		list.add("move", fmt.Sprintf("bsmtpd account move %s --end-forwarding", login),
			"It has moved to another cluster. This stops forwarding its mail, REJECTS what still arrives here, and deletes the account here.")
	case outgoing.IsActive() && outgoing.Phase == move.Ending:
		list.add("move", fmt.Sprintf("bsmtpd account move %s --status", login),
			"It has moved to another cluster, and is deleted here once its last mail is forwarded. This shows the progress.")
	default:
		if outgoing.IsActive() {
			list.add("move", fmt.Sprintf("bsmtpd account move %s --cancel", login), "It is being moved to another cluster. This cancels the move.")
		}
		err = errors.Join(list.addDomains(dir), list.addMail(dir), list.addUserMailboxes(dir), list.prependFormerCluster(dir))
	}
	return wire.AccountRemoval{Login: login, Obstacles: list.found}, err
}

// obstacleList collects the obstacles to the removal of an account.
type obstacleList struct {
	node     Node
	login    mail.Login
	hasTrash bool
	found    []wire.RemovalObstacle
}

// add appends an obstacle. Its text has no quotes or other shell syntax, because it may be pasted with the commands.
func (l *obstacleList) add(kind, command, format string, args ...any) {
	l.found = append(l.found, wire.RemovalObstacle{Kind: kind, Text: fmt.Sprintf(format, args...), Command: command})
}

// prependFormerCluster makes it the first step to end the forwarding from the account's former cluster, which would
// otherwise accept mail that it cannot pass on. Forwarding alone does not prevent a removal, so an empty list stays empty.
func (l *obstacleList) prependFormerCluster(dir directory.Reader) error {
	arrival, err := move.Reader{R: dir.R}.Arrival(l.login)
	if len(l.found) > 0 && arrival.AcceptsMail() {
		later := l.found
		l.found = nil
		l.add("move", fmt.Sprintf("bsmtpd account move %s --end-forwarding", l.login),
			"Its former cluster still accepts its mail and forwards it here. Run this AT THAT CLUSTER, which then REJECTS the mail.")
		l.found = append(l.found, later...)
	}
	return err
}

// commandArgs returns up to maxRemovalNames names as arguments, and a sentence for the case that there are more.
func commandArgs[T ~string](names []T) (args, more string) {
	var words []string
	for _, name := range names[:min(len(names), maxRemovalNames)] {
		words = append(words, host.ShellQuote(string(name)))
	}
	if len(names) > maxRemovalNames {
		more = fmt.Sprintf(" The command names the first %d, and the next refusal names more.", maxRemovalNames)
	}
	return strings.Join(words, " "), more
}

func (l *obstacleList) addDomains(dir directory.Reader) error {
	names, err := dir.DomainNames(l.login, math.MaxInt)
	if len(names) > 0 {
		args, more := commandArgs(names)
		mailboxes := "closes the mailboxes there"
		if !l.hasTrash {
			mailboxes = "DESTROYS the mailboxes there for good"
		}
		l.add("domains", "bsmtpd domain remove "+args, "It has %s. This STOPS new mail for each, and %s.%s",
			endpoint.Plural(len(names), "domain"), mailboxes, more)
	}
	return err
}

// count returns the number of messages in the queues.
func (l *obstacleList) count(names ...spool.QueueName) (n int, err error) {
	for _, name := range names {
		q, _, readErr := l.node.Spool().Queue(name)
		err = cmp.Or(err, readErr)
		n += int(q.Messages)
	}
	return n, err
}

func (l *obstacleList) addMail(dir directory.Reader) (scanErr error) {
	deletes := "DELETES that mail"
	if !l.hasTrash {
		deletes = "DESTROYS that mail for good"
	}
	queued, queueErr := l.count(spool.AccountQueue(l.login))
	if queued > 0 {
		l.add("queue", fmt.Sprintf("bsmtpd queue bounce --queue %s", spool.AccountQueue(l.login)),
			"It has %s queued for its server. Wait for delivery, or take this step, which BOUNCES that mail to the senders, even if it is on hold. "+
				"To keep a copy, use queue export first.",
			endpoint.Plural(queued, "message"))
	}
	quarantines := []spool.QueueName{spool.QuarantineQueue(l.login)}
	for m := range dir.MailboxesOf(l.login, &scanErr) {
		quarantines = append(quarantines, spool.QuarantineQueue(m.Login))
	}
	quarantined, quarantineErr := l.count(quarantines...)
	if quarantined > 0 {
		l.add("quarantine", fmt.Sprintf("bsmtpd quarantine remove --account %s", l.login),
			"It has %s in quarantine. This %s and notifies nobody.", endpoint.Plural(quarantined, "message"), deletes)
	}
	stored, mailboxErr := l.count(spool.MailboxQueue(l.login))
	if stored > len(onlyNotices(l.node.Spool(), l.login)) {
		l.add("mailbox", fmt.Sprintf("bsmtpd queue remove --queue %s", spool.MailboxQueue(l.login)),
			"It has %s in its mailbox. This %s and notifies nobody. %s", endpoint.Plural(stored, "message"), deletes, exportAdvice)
	}
	return errors.Join(scanErr, queueErr, quarantineErr, mailboxErr)
}

func (l *obstacleList) addUserMailboxes(dir directory.Reader) (err error) {
	var logins []mail.Login // their addresses are gone once the domains are removed
	total := 0
	for m := range dir.MailboxesOf(l.login, &err) {
		n, err := l.count(spool.AccountQueue(m.Login), spool.MailboxQueue(m.Login))
		if err != nil {
			return err
		}
		if n > 0 {
			logins = append(logins, m.Login)
			total += n
		}
	}
	if total > 0 {
		args, more := commandArgs(logins)
		l.add("user-mailboxes", "bsmtpd mailbox remove --purge "+args,
			"Its users have %s in their mailboxes. This DESTROYS that mail for good. %s%s",
			endpoint.Plural(total, "message"), exportAdvice, more)
	}
	return err
}
