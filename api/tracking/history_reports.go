package tracking

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool/history"
)

// This file lets a recipient report a message in their history as spam or not spam.

// Votes is the part of filter.Filter that counts reports. A login is the account or user mailbox that received a message.
type Votes interface {
	Vote(context.Context, policy.Vote) error
	CanVote(login mail.Login) bool
	VoteOf(login mail.Login, fingerprint string) (spam, found bool)
}

func (h *HistoryHandler) reportHistory(ctx context.Context, in *struct {
	ID   string `path:"id" doc:"ID of a received message"`
	Body wire.SpamReport
}) (*endpoint.Response[wire.SpamReportResult], error) {
	c, label := endpoint.CallerOf(ctx), in.Body.As
	e, err := h.entryToReport(c, in.ID, in.Body.Account)
	if err != nil {
		return nil, err
	}
	if err := checkReport(e, label); err != nil {
		return nil, err
	}
	if label == wire.NoReport {
		if _, found := h.Votes.VoteOf(e.Login, e.Fingerprint); !found {
			text := fmt.Sprintf("%s has no report about message %s", e.Login, e.AttemptID)
			if c.Account == "" {
				text += fmt.Sprintf(`; see "bsmtpd filter votes list --account %s"`, e.Login)
			}
			return nil, mail.Fail(mail.NotFound, text).WithCode(mail.CodeNoSuchReport)
		}
	}
	vote := policy.Vote{Login: e.Login, Message: e.AttemptID.ID, Fingerprint: e.Fingerprint, By: c.Name,
		Spam: label == wire.Spam, Undo: label == wire.NoReport}
	if err := h.Votes.Vote(ctx, vote); err != nil {
		return nil, err
	}
	return endpoint.Respond(wire.SpamReportResult{ID: e.AttemptID.String(), Account: e.Login, As: label}), nil
}

// entryToReport returns the entry that a report is about. A customer reaches only their own, not those of their user
// mailboxes. Any other caller must name the account if several have received the message.
func (h *HistoryHandler) entryToReport(c endpoint.Caller, id string, account mail.Login) (*history.Entry, error) {
	attemptID, err := history.ParseAttemptID(id)
	if err != nil {
		return nil, endpoint.Invalid(err)
	}
	login, err := h.selectAccount(c, account)
	if err != nil {
		return nil, err
	}
	entries, err := h.Node.History().Lookup(attemptID, login)
	if err != nil {
		return nil, err
	}
	view := NewView(h.Node.Directory(), h.Node.History(), c)
	entries = slices.DeleteFunc(entries, func(e history.Entry) bool { return !view.FilterEntry(&e) })
	if len(entries) == 0 {
		text := fmt.Sprintf("history entry %s not found: it has expired, or belongs to another account or mailbox", attemptID)
		return nil, mail.Fail(mail.NotFound, text)
	}
	var logins []string
	chosen := &entries[0] // if none can be reported, it explains the refusal
	for i := range entries {
		if checkReport(&entries[i], wire.Spam) == nil {
			chosen = &entries[i]
			logins = append(logins, string(chosen.Login))
		}
	}
	if len(logins) > 1 {
		return nil, mail.InvalidField("account", "message %s has several recipients; name the account that reports it: %s",
			attemptID, strings.Join(logins, ", "))
	}
	return chosen, nil
}

// checkReport returns an error if an entry cannot be reported with the given label.
func checkReport(e *history.Entry, label string) error {
	refuse := func(code mail.Code, reason string) error {
		return mail.Failf(mail.Invalid, "cannot report %s: %s", e.AttemptID, reason).WithCode(code)
	}
	switch {
	case e.Outbound:
		return refuse(mail.CodeNotReportable, "it is outbound mail")
	case e.Verdict.IsRefusal():
		return refuse(mail.CodeNotReportable, "it was rejected or deferred")
	case e.Fingerprint == "" && isQuarantinedAsUnsafe(e):
		return refuse(mail.CodeNotReportable, "it was quarantined for a virus, for an attachment or as unscanned")
	case e.Fingerprint == "":
		return refuse(mail.CodeNotReportable, "the history has no fingerprint of it; it keeps none for bounces, for mail without text, "+
			"or while filtering or shared votes are off")
	case label != wire.NoReport && e.WasRescannedAs(history.NoteVirus):
		return refuse(mail.CodeNotReportable, "a rescan found a virus in it")
	case label == wire.Ham && !hasSpamVerdict(e):
		return refuse(mail.CodeNoSpamVerdict, "only mail that the filter tagged or quarantined as spam can be reported as not spam")
	}
	return nil
}

// isQuarantinedAsUnsafe reports whether the cause of a quarantine explains a missing fingerprint; see
// policy.Outcome.IsReportable.
func isQuarantinedAsUnsafe(e *history.Entry) bool {
	unsafe := []policy.Cause{policy.CauseVirus, policy.CauseFile, policy.CauseUnscanned}
	return e.Verdict == history.Quarantine && slices.Contains(unsafe, policy.Cause(e.Cause.Code))
}

// spamCauses are the causes for which quarantined mail has policy.CategorySpam, which the history does not store.
var spamCauses = []policy.Cause{policy.CauseSpam, policy.CauseSpoofed, policy.CauseForged, policy.CauseBlocked, policy.CauseDNSBL}

// hasSpamVerdict is policy.Summary.HasSpamVerdict for an entry. The tag of a rescan counts too.
func hasSpamVerdict(e *history.Entry) bool {
	if e.Verdict == history.Quarantine {
		return slices.Contains(spamCauses, policy.Cause(e.Cause.Code))
	}
	return e.Verdict == history.Tag || e.WasRescannedAs(history.NoteSpam)
}

// addReport sets the current and the possible reports of a row, if the caller may report its entry. An owner thus does
// not learn what the users of its mailboxes have reported.
func (h *HistoryHandler) addReport(c endpoint.Caller, e *history.Entry, row *wire.HistoryRow) {
	mayReport := c.Scope.Allows(endpoint.ScopeAdmin) && c.CanSee(e.Login)
	if !mayReport || e.Fingerprint == "" {
		return
	}
	var labels []string
	if h.Votes.CanVote(e.Login) {
		labels = []string{wire.Spam, wire.Ham}
	}
	if spam, found := h.Votes.VoteOf(e.Login, e.Fingerprint); found {
		row.Report = wire.Ham
		if spam {
			row.Report = wire.Spam
		}
		labels = append(labels, wire.NoReport)
	}
	row.CanReport = slices.DeleteFunc(labels, func(label string) bool { return label == row.Report || checkReport(e, label) != nil })
}
