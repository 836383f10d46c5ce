package machine

import (
	"fmt"
	"strconv"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/port25"
	"bsmtpd/cluster/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// What accounts' feeds are told, by the command that makes the change.

const eventsProtocol = 13

// loadFeedState reads what holds for all feeds. nil: no events are written, for no feed was ever on, they are paused, or a member
// is older and would not. The machine keeps the answer, so that mail costs no look at a row for it.
func loadFeedState(r kv.Reader) (*events.GlobalState, error) {
	global, used, err := events.Reader{R: r}.GlobalState()
	if err != nil || !used || global.Paused {
		return nil, err
	}
	protocol, _, err := membership.Reader{R: r}.CommonProtocol(eventsProtocol)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return nil, err
	}
	if protocol < eventsProtocol {
		return nil, nil
	}
	return &global, nil
}

// reloadFeedState reads that anew, after a command about feeds or members.
func (m *Machine) reloadFeedState(tx *kv.Overlay, changed cacheKind) (err error) {
	paused := m.feeds == nil && changed == memberCache
	if m.feeds, err = loadFeedState(tx); err != nil || m.feeds == nil || !paused {
		return err
	}
	m.feeds.Resumed = m.now
	if err := events.RecordInterruption(tx, m.now); err != nil {
		return err
	}
	return tx.Apply()
}

// handleEvents is the deed of a command of package events, which writes its own lines in the audit.
func handleEvents[C events.Command]() handler {
	return handleWithBody(func(tx *txn, c C, _ []byte) (events.Result, error) {
		res, err := c.Apply(tx.Tx, tx.Now)
		if res.Login != "" {
			tx.feedLogins[res.Login] = true
			tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectEvents, Login: res.Login})
		}
		return res, err
	})
}

// mayHaveFeed reports an account that may have a feed. For others no row is read.
func (tx *txn) mayHaveFeed(login mail.Login) bool {
	return tx.feeds != nil && login != "" && (tx.feeds.Enabled || tx.feedLogins[login])
}

// publish adds one to an account's feed, if it has one.
func (tx *txn) publish(login mail.Login, e events.Event) error {
	if !tx.mayHaveFeed(login) {
		return nil
	}
	published, err := events.Publish(tx.Tx, tx.Now, *tx.feeds, login, e)
	if published {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectEvents, Login: login})
	}
	return err
}

// historyObserver makes events of what the history is told.
type historyObserver struct{ *txn }

// OnAttempt implements history.Observer.
func (o historyObserver) OnAttempt(id history.AttemptID, a history.Attempt, at mail.Time) error {
	if !o.mayHaveFeed(a.Login) {
		return nil
	}
	return o.publish(a.Login, events.FromAttempt(id, &a, int64(o.Now-at)))
}

// OnEvent implements history.Observer.
func (o historyObserver) OnEvent(login mail.Login, id mail.ID, e history.Event) error {
	if !o.mayHaveFeed(login) {
		return nil
	}
	return o.publish(login, events.FromHistoryEvent(id, &e))
}

// publishStatus tells that something of an account is in another state.
func (tx *txn) publishStatus(login mail.Login, object, name, state string) error {
	return tx.publish(login, events.Event{Kind: events.Status, Object: object, Name: name, State: state})
}

// publishPresence tells of a session that has begun or ended.
func publishPresence(tx *txn, e directory.Event, res directory.EventResult) error {
	kind := events.Login
	if e.Kind == directory.EventStop {
		kind = events.Logout
	}
	if tx.feeds == nil || res.Duplicate || res.Unknown || kind == events.Login && !res.TriggersPush {
		return nil
	}
	event := events.Event{Kind: kind, By: e.Source, DelayMicros: min(max(e.Delay, 0), directory.MaxDelay).Microseconds()}
	if e.Address.IsValid() {
		event.Client = e.Address.Unmap().String()
	}
	return tx.publish(res.Login, event)
}

// putAccountsAndPublish does c, and tells of those that it closes or opens.
func putAccountsAndPublish(tx *txn, c directory.PutAccounts) ([]directory.PutResult, error) {
	if tx.feeds == nil {
		return c.Apply(tx.Tx, tx.Now)
	}
	overlay := kv.NewOverlay(tx.Tx)
	results, err := c.Apply(overlay, tx.Now)
	var changed []*directory.Account
	seen := map[mail.Login]bool{} // c may name one twice
	for i, p := range results {
		a, aerr := directory.CheckAccount(c.Items[i].Account)
		if aerr != nil || p.Err() != nil || seen[a.Login] {
			continue
		}
		seen[a.Login] = true
		prev, oldErr := directory.Reader{R: tx.Tx}.Account(a.Login)
		updated, newErr := directory.Reader{R: overlay}.Account(a.Login)
		for _, err := range []error{oldErr, newErr} {
			if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
				return nil, err
			}
		}
		if prev != nil && updated != nil && (prev.Inactive == "") != (updated.Inactive == "") {
			changed = append(changed, updated)
		}
	}
	if err == nil {
		err = overlay.Apply()
	}
	for _, a := range changed {
		if err == nil {
			err = tx.publishStatus(a.Login, "account", "", ifElse(a.Inactive == "", "active", "inactive"))
		}
	}
	return results, err
}

func ifElse(cond bool, yes, no string) string {
	if cond {
		return yes
	}
	return no
}

// applyPort25 does c, and tells of the requests for port 25 and the cases that it brings into another state.
func applyPort25(tx *txn, c port25.Command) (port25.Result, error) {
	if tx.feeds == nil {
		return c.Apply(tx.Tx, tx.Now)
	}
	overlay := kv.NewOverlay(tx.Tx)
	res, err := c.Apply(overlay, tx.Now)
	if err != nil {
		return res, err
	}
	prev, oldErr := port25.Reader{R: tx.Tx}.Record(res.Login)
	updated, newErr := port25.Reader{R: overlay}.Record(res.Login)
	for _, err := range []error{oldErr, newErr} {
		if err != nil && (kv.IsDamage(err) || !isCommandError(err)) {
			return res, err
		}
	}
	if err := overlay.Apply(); err != nil || prev == nil || updated == nil {
		return res, err
	}
	for _, x := range updated.Exceptions {
		if old := prev.Exception(x.Address); err == nil && (old == nil || old.State != x.State) {
			err = tx.publishStatus(res.Login, "port25", x.Address.String(), string(x.State))
		}
	}
	for _, abuseCase := range updated.Cases {
		if old := prev.Case(abuseCase.Number); err == nil && (old == nil || old.IsOpen() != abuseCase.IsOpen()) {
			err = tx.publishStatus(res.Login, "case", strconv.Itoa(abuseCase.Number), ifElse(abuseCase.IsOpen(), "open", "closed"))
		}
	}
	return res, err
}

// publishQueueHold tells that an account's queue is held, or released.
func publishQueueHold(tx *txn, c spool.HoldQueue) error {
	e := events.Event{Kind: events.Status, Object: "queue", Name: string(c.Queue), State: "held", Until: c.Until}
	if c.Release {
		e.State, e.Until = "released", 0
	}
	return tx.publish(c.Queue.Login(), e)
}

// publishQuotaThreshold tells which mark of its quota an account's mail has reached.
func publishQuotaThreshold(tx *txn, c SendQuotaWarning) error {
	return tx.publishStatus(c.Login, "quota", "", ifElse(c.Threshold == 0, "room", fmt.Sprintf("%d%%", c.Threshold)))
}

// SendWebhookNotice is the letter about a webhook that gets no calls any more, and the note that it was written: both are
// done, or neither.
type SendWebhookNotice struct {
	Mark   events.MarkNotified `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c SendWebhookNotice) notice() (notice, error) {
	return newNotice(c.Notice, "a webhook notification")
}

func (c SendWebhookNotice) record(tx *txn) (send bool, err error) {
	return true, c.Mark.Apply(tx.Tx)
}
