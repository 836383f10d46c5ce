package queues

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// ActionHandler applies an action, such as hold, release or remove, to selected messages.
type ActionHandler struct {
	Node       Node
	Filter     Filter
	Forwarding Forwarder
	Log        *slog.Logger
	MailLog    *metric.MailLog  // may be nil
	NodeName   string           // this node's name
	Replica    endpoint.Replica // may be nil
	Rescanner  Rescanner        // may be nil

	// TrainReleased trains a mailbox on messages that were released to it. It may be nil.
	TrainReleased func(context.Context, mail.Login, []mail.ID) error

	ReleaseGuard *ReleaseGuard
	Search       *Search
	Streams      *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *ActionHandler) Register(a huma.API) {
	const supportNote = "Support can only release outbound mail that is held as spam, and sees no subjects."
	g := endpoint.NewGroup(a, "messages")
	g.WithNote(supportNote).PartlyForSupport().Handle("POST", "/messages/selections", "select-messages",
		"Preview the messages that an action would affect: count, owners and subjects", h.selectMessages)
	g.WithNote(supportNote).PartlyForSupport().ForAccount(endpoint.ByCaller).Handle("POST", "/messages/actions", "act-on-messages",
		"Hold, release, retry, bounce, remove, requeue, purge or rescan messages, by ID or filter; returns JSON lines of Progress", h.actOnMessages)
}

var actionsByName = map[string]spool.Action{"hold": spool.ActHold, "release": spool.ActRelease, "retry": spool.ActRetry,
	"bounce": spool.ActBounce, "remove": spool.ActRemove, "requeue": spool.ActRequeue, "purge": spool.ActPurge}

func (h *ActionHandler) actOnMessages(ctx context.Context, in *struct{ Body wire.Action }) (*huma.StreamResponse, error) {
	if in.Body.Learn {
		return nil, mail.InvalidField("learn", "applies only to quarantined mail; to train on other mail, use /messages/{id}/lesson")
	}
	if err := checkSupportAction(endpoint.CallerOf(ctx), &in.Body); err != nil {
		return nil, err
	}
	return h.runAction(ctx, &in.Body, false)
}

// runAction validates an action and returns a response that runs it and streams its progress. The action applies to
// quarantined mail if quarantine is true, and to other mail otherwise.
func (h *ActionHandler) runAction(ctx context.Context, req *wire.Action, quarantine bool) (*huma.StreamResponse, error) {
	c := endpoint.CallerOf(ctx)
	w := &actionWorker{h: h, ctx: ctx, pauses: pauseChecker{h.Node, c}, quarantine: quarantine, training: req.Learn,
		cmd: spool.Act{Action: actionsByName[req.Action], By: c.Name, Reason: req.Reason}}
	if c.Mailbox != "" && c.Address == "" && w.cmd.Action == spool.ActRelease {
		w.mailbox = c.Account
	} else if (c.Address != "" || c.Mailbox != "") && req.Learn {
		return nil, mail.Fail(mail.Denied, "only the account owner can train the classifier, because training affects the whole account")
	}
	if req.Action == rescanAction {
		if err := h.checkRescan(c); err != nil {
			return nil, err
		}
	}
	var err error
	if w.scope, err = newActionScope(c, req); err != nil {
		return nil, err
	}
	if w.allowlister, err = h.newAllowlister(c, req, quarantine); err != nil {
		return nil, err
	}
	filterNarrowsIDs := len(req.IDs) > 0 && w.scope.onlyState != ""
	byFilter := req.Filter != nil && !filterNarrowsIDs
	if (len(req.IDs) > 0) == (byFilter || req.All) {
		return nil, mail.Fail(mail.Invalid, "specify exactly one of ids, filter and all")
	}
	if len(req.IDs) > 0 {
		if len(req.Queues)+len(req.Without) > 0 || req.Undo != nil || !req.At.IsZero() {
			return nil, mail.Fail(mail.Invalid, "at, queues, without and undo require a filter and cannot be combined with ids")
		}
		ids, err := w.scope.parseRefs(req.IDs, quarantine)
		if err != nil {
			return nil, err
		}
		w.explicitIDs = true
		return h.Streams.Progress(func(p *endpoint.Reporter) error {
			w.Reporter, p.DryRun = p, req.DryRun
			defer w.setUndo(h.Node.Now())
			return w.runByIDs(ids)
		}), nil
	}
	m, err := h.actionMatcher(c, req, h.Node.Now().Std())
	if err == nil {
		err = CheckAccountExists(h.Node.Directory(), req.Filter)
	}
	if err != nil {
		return nil, err
	}
	w.cmd.Filter = formatFilter(c, req.Filter)
	if n := len(req.Queues); n > 0 {
		w.cmd.Filter = strings.TrimPrefix(w.cmd.Filter+" ", "ALL ") + endpoint.Plural(n, "queue")
	}
	if d := req.Undo; d != nil {
		w.cmd.Filter = strings.TrimSpace(strings.TrimPrefix(w.cmd.Filter, "ALL") + " undo of the action by " + d.By + " at " + d.Since.UTC().Format(time.RFC3339))
	}
	return h.Streams.Progress(func(p *endpoint.Reporter) error {
		w.Reporter, p.DryRun = p, req.DryRun
		defer w.setUndo(h.Node.Now())
		return w.runByFilter(m)
	}), nil
}

// maxClockSkew is the assumed maximum difference between node clocks. setUndo widens its time range by this much,
// because records carry the leader's time and this node may not be the leader. A user is unlikely to perform two
// actions within this time and then undo only one.
const maxClockSkew = 5 * time.Second

// setUndo sets w.Undo to the user and the range of cluster time that identify this action, if it can be undone.
// since is when the action started.
func (w *actionWorker) setUndo(since mail.Time) {
	until := w.h.Node.Now()
	if w.h.Replica != nil {
		since, until = since.Add(-maxClockSkew), until.Add(maxClockSkew)
	}
	switch w.cmd.Action {
	case spool.ActHold, spool.ActBounce, spool.ActRemove:
		if w.Done > 0 && !w.DryRun {
			w.Undo = &wire.ActionRef{By: w.cmd.By, Since: since.Std(), Until: until.Std()}
		}
	}
}

func parseIDs(list []string) ([]mail.ID, error) {
	seen := make(map[mail.ID]bool, len(list))
	var out []mail.ID
	for _, text := range list {
		id, err := mail.ParseID(text)
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		if !seen[id] {
			seen[id] = true
			out = append(out, id)
		}
	}
	return out, nil
}

// actionMatcher builds the matcher for a bulk action. An empty filter matches every message, so the request must
// confirm it with All.
func (h *ActionHandler) actionMatcher(c endpoint.Caller, req *wire.Action, now time.Time) (*Matcher, error) {
	f := wire.Filter{}
	if req.Filter != nil {
		f = *req.Filter
	}
	inTrash := actionsByName[req.Action].AppliesToTrash()
	switch {
	case req.Deleted:
		f.State = wire.StateDeleted
	case inTrash && f.State == "":
		f.State = wire.StateTrash
	}
	if inTrash != wire.InTrash(f.State) {
		return nil, mail.Fail(mail.Invalid, "requeue and purge apply only to removed mail (state trash, returned or deleted); "+
			"the other actions apply only to mail that has not been removed")
	}
	empty := f
	empty.State = ""
	empty.Way = ""                                              // it selects the mail of every account too
	if age, err := ParseAge(f.MinAge); err == nil && age == 0 { // every message is that old
		empty.MinAge = ""
	}
	if empty == (wire.Filter{}) && !req.All && len(req.Queues) == 0 && req.Undo == nil {
		return nil, mail.Fail(mail.Invalid, "an empty filter matches every message of every account; set all to true to confirm")
	}
	if !req.At.IsZero() {
		now = req.At
	}
	m, err := h.Search.newMatcher(c, &f, now)
	if err == nil {
		err = m.applySelection(c, req)
	}
	if err != nil {
		return nil, err
	}
	m.IncludeDeleted = actionsByName[req.Action] == spool.ActPurge && m.State == wire.StateTrash && c.CanSeeDeleted()
	// Exclude mail that arrives later, including bounces generated by this action. The user did not preview or
	// select it.
	m.arrivedBy = mail.At(now)
	return m, nil
}

// actionWorker applies one action to messages in batches.
type actionWorker struct {
	*endpoint.Reporter
	h   *ActionHandler
	ctx context.Context
	cmd spool.Act // template for each batch's command, without Items

	scope   actionScope
	pauses  pauseChecker
	mailbox mail.Login // set if a mailbox user releases mail; training then affects only this mailbox

	allowlister *allowlister // nil unless the action also allows the senders

	recipients int // number of recipients in the current batch

	quarantine  bool // the action applies to quarantined mail, so "release" means release from quarantine
	training    bool // also train the classifier: released mail is ham, removed mail is spam
	explicitIDs bool // the caller selected the messages by ID

	queueInUse spool.QueueName // the last queue that could not be rescanned
}

// selectItems returns the copies of a message to act on when the caller gave its ID. A queue action skips
// quarantined copies unless there are no others. In that case they are returned, and the spool reports which
// actions are possible. skipped reports whether a copy was left alone because its mailbox was not named.
func (w *actionWorker) selectItems(hits []Hit) (out []spool.Item, skipped bool) {
	var fallback []spool.Item
	for i := range hits {
		switch h := &hits[i]; {
		case !w.scope.covers(h):
		case !w.quarantine && !w.scope.isRescan && w.scope.skipsStored(h, &w.MailboxCounts): // a rescan explains its own skips
			skipped = true
		case w.rejectFormer(h):
		case h.trash == nil && h.Queue.IsQuarantine() != w.quarantine:
			fallback = append(fallback, h.item())
		default:
			out = append(out, h.item())
			w.countMessage(h)
		}
	}
	if len(out) == 0 && !skipped && !w.quarantine {
		return fallback, false
	}
	return out, skipped
}

// MaxBatchRecipients is the number of recipients at which a batch is proposed even if it has fewer than
// spool.MaxItems messages. Each recipient may have a folder entry to update, and no other command is applied in the
// meantime.
const MaxBatchRecipients = 5000

// countMessage adds a message's recipients to the batch count. In a dry run, it also adds the message's size to the
// progress report.
func (w *actionWorker) countMessage(h *Hit) {
	w.recipients += len(h.To)
	if w.DryRun {
		w.Bytes += h.Size
	}
}

func (w *actionWorker) runByIDs(ids []mail.ID) error {
	var items []spool.Item
	for _, id := range ids {
		hits, err := w.h.Search.ByID(endpoint.CallerOf(w.ctx), id)
		if err != nil {
			return err
		}
		failed := w.Failed
		selected, skipped := w.selectItems(hits)
		if len(selected) == 0 && !skipped && w.Failed == failed {
			w.Seen++
			w.Missing++
			w.warnIfDeleted(hits)
		}
		items = append(items, selected...)
		for len(items) >= spool.MaxItems {
			if err := w.applyBatch(items[:spool.MaxItems]); err != nil {
				return err
			}
			items = items[spool.MaxItems:]
		}
		if w.recipients >= MaxBatchRecipients {
			if err := w.applyBatch(items); err != nil {
				return err
			}
			items = nil
		}
	}
	return w.applyBatch(items)
}

func (w *actionWorker) runByFilter(m *Matcher) error {
	for _, name := range m.queues { // also if it has no matching mail
		w.warnPaused(name)
	}
	var err error
	items := make([]spool.Item, 0, spool.MaxItems)
	for h := range w.h.Search.find(m, Cursor{}, &err) {
		if !m.isSelected(&h) || w.scope.skipsStored(&h, &w.MailboxCounts) || w.rejectFormer(&h) {
			continue
		}
		if w.scope.skipsSpam(&h) {
			w.addWarnings(skippedSpamWarning)
			continue
		}
		w.countMessage(&h)
		if items = append(items, h.item()); len(items) == spool.MaxItems || w.recipients >= MaxBatchRecipients {
			if derr := w.applyBatch(items); derr != nil {
				return derr
			}
			items = make([]spool.Item, 0, spool.MaxItems)
		}
	}
	if endpoint.IsFatal(err) {
		return err
	}
	if derr := w.applyBatch(items); derr != nil {
		return derr
	}
	return err
}

// applyBatch applies the action to at most spool.MaxItems messages. The node waits for messages that may be in
// transit. Messages that are still busy afterward are reported as failed, and the action continues.
func (w *actionWorker) applyBatch(items []spool.Item) error {
	if w.recipients = 0; len(items) == 0 {
		return w.SendIfDue()
	}
	w.Seen += int64(len(items))
	if w.scope.isRescan {
		return w.rescanBatch(items)
	}
	items, err := w.filterPermitted(items)
	if err != nil {
		return w.abortError(err)
	}
	if items = w.skipUnaffected(items); len(items) == 0 {
		return w.SendIfDue()
	}
	samples, err := w.trainingSamples(items)
	if err == nil && w.allowlister != nil {
		err = w.allowSenders(items)
	}
	if err != nil {
		return w.abortError(err)
	}
	if w.DryRun {
		w.Done += int64(len(items))
		w.scope.count(&w.MailboxCounts, items, len(items))
		return w.SendIfDue()
	}
	if w.training && w.mailbox == "" {
		if err := w.train(samples); err != nil {
			return w.abortError(err)
		}
	}
	cmd := w.cmd
	cmd.Items = items
	act := w.h.Node.Act
	if w.quarantine && cmd.Action == spool.ActRelease {
		act = w.h.releaseQuarantine
	}
	result, err := w.runReportingWait(items, func() (spool.ActResult, error) { return act(w.ctx, cmd) })
	w.recordResult(items, result)
	if w.training && w.mailbox != "" && result.Done > 0 {
		w.trainMailbox(samples)
	}
	if err != nil && len(result.Busy) == 0 {
		return w.abortError(err)
	}
	for _, item := range result.Busy {
		w.Fail(fmt.Sprintf("%s: queue %s is being delivered and the message may be in transit; try again", item.ID, item.Queue))
	}
	return w.SendIfDue()
}

// waitReportDelay is how long an action may block before the reason is reported to the client.
const waitReportDelay = 2 * time.Second

// runReportingWait runs act. If that takes longer than waitReportDelay, it reports to the client which delivery the
// action is waiting for.
func (w *actionWorker) runReportingWait(items []spool.Item, act func() (spool.ActResult, error)) (out spool.ActResult, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		out, err = act()
	}()
	select {
	case <-done:
		return out, err
	case <-time.After(waitReportDelay):
	}
	if w.Waits = w.h.describeActiveDelivery(items); w.Waits != "" && w.SendErr == nil {
		w.SendErr = w.Send()
	}
	w.Waits = ""
	<-done
	return out, err
}

// describeActiveDelivery describes a delivery session that may be sending one of the items, or returns "" if there
// is none.
func (h *ActionHandler) describeActiveDelivery(items []spool.Item) string {
	now, last := h.Node.Now(), spool.QueueName("")
	for _, item := range items {
		if item.Queue == last {
			continue
		}
		last = item.Queue
		if q, ok, err := h.Node.Spool().Queue(item.Queue); err == nil && ok && q.Claim != nil && q.Claim.Until > now {
			return fmt.Sprintf("node %s is delivering mail from %s, so the message may be in transit", q.Claim.Node, item.Queue)
		}
	}
	return ""
}

func (w *actionWorker) abortError(err error) error {
	return mail.Failf(mail.KindOf(err), "stopped after %d messages: %w", w.Done, err)
}

// recordResult adds the result of one batch to the progress counts. It writes a mail log line per message only if
// the result shows what happened to each; otherwise it logs a summary.
func (w *actionWorker) recordResult(items []spool.Item, result spool.ActResult) {
	w.Done += int64(result.Done)
	w.scope.count(&w.MailboxCounts, items, result.Done)
	w.Missing += int64(result.Missing)
	for _, text := range result.Refused {
		w.Fail(text)
	}
	if result.Done+len(result.Busy) != len(items) {
		if result.Done == 0 {
			return
		}
		w.h.Log.Info("queue action applied", "action", w.cmd.Action.String(), "by", w.cmd.By, "reason", w.cmd.Reason,
			"done", result.Done, "missing", result.Missing, "refused", len(result.Refused))
		return
	}
	busy := make(map[spool.Item]bool, len(result.Busy))
	for _, item := range result.Busy {
		busy[item] = true
	}
	for _, item := range items {
		if !busy[item] {
			w.h.MailLog.OperatorAction(item.ID, string(item.Queue), w.cmd.Action.String(), w.cmd.By, w.cmd.Reason)
		}
	}
}
