package machine

import (
	"fmt"
	"strconv"

	"bsmtpd/account/directory"
	"bsmtpd/account/events"
	"bsmtpd/account/port25"
	"bsmtpd/cluster/members/membership"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// This file publishes events to the feeds of accounts. An event is written by the same command that makes the
// change.

const eventsProtocol = 13

// loadFeedState returns the state that all feeds share. It returns nil if no events are to be published: no feed
// was ever enabled, events are paused, or a member is below eventsProtocol and would not write them. The Machine
// caches the result, which saves a read for each message.
func loadFeedState(r kv.Reader) (*events.GlobalState, error) {
	global, used, err := events.Reader{R: r}.GlobalState()
	if err != nil || !used || global.Paused {
		return nil, err
	}
	protocol, _, err := membership.Reader{R: r}.CommonProtocol(eventsProtocol)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	if protocol < eventsProtocol {
		return nil, nil
	}
	return &global, nil
}

// reloadFeedState refreshes the cached feed state after a command that affects feeds or members. If a membership
// change has resumed publishing, it records the interruption.
func (m *Machine) reloadFeedState(tx *kv.Overlay, changed properties) (err error) {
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

// handleEvents returns the handler for a command of package events. These commands write their own audit records.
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

// mayHaveFeeds reports whether any feed may be enabled. It uses only cached state, so that a cluster without feeds
// pays no read.
func (tx *txn) mayHaveFeeds() bool {
	return tx.feeds != nil && (tx.feeds.Enabled || len(tx.feedLogins) > 0)
}

// publish appends e to the account's feed, if the feed is enabled. The message events of a user mailbox go to its
// owner. Its status events are dropped, because a consumer would take them for the account's.
func (tx *txn) publish(subject mail.Login, e events.Event) error {
	if subject == "" || !tx.mayHaveFeeds() {
		return nil
	}
	login, err := directory.Reader{R: tx.Tx}.Customer(subject)
	if err != nil && !mail.IsUndecodable(err) {
		return err
	}
	hasFeed := tx.feeds.Enabled || tx.feedLogins[login]
	isMailboxStatus := login != subject && e.Kind == events.Status
	if !hasFeed || isMailboxStatus {
		return nil
	}
	if state, err := tx.moveState(login); err != nil || state.IsFrozen() { // the feed continues in the other cluster
		return err
	}
	published, err := events.Publish(tx.Tx, tx.Now, *tx.feeds, login, e)
	if published {
		tx.Effects = append(tx.Effects, spool.Effect{Kind: spool.EffectEvents, Login: login})
	}
	return err
}

// historyObserver publishes an event for each attempt and event that is recorded in the history.
type historyObserver struct{ *txn }

// OnAttempt implements history.Observer.
func (o historyObserver) OnAttempt(id history.AttemptID, a history.Attempt, at mail.Time) error {
	if !o.mayHaveFeeds() {
		return nil
	}
	return o.publish(a.Login, events.FromAttempt(id, &a, int64(o.Now-at)))
}

// OnEvent implements history.Observer.
func (o historyObserver) OnEvent(login mail.Login, id mail.ID, e history.Event) error {
	if !o.mayHaveFeeds() {
		return nil
	}
	return o.publish(login, events.FromHistoryEvent(id, &e))
}

// publishStatus publishes an event for a state change of one of the account's objects, such as a queue or a server.
func (tx *txn) publishStatus(login mail.Login, object, name, state string) error {
	return tx.publish(login, events.Event{Kind: events.Status, Object: object, Name: name, State: state})
}

// publishPresence publishes a login or logout event when a customer comes online or goes offline.
func publishPresence(tx *txn, e directory.Event, res directory.EventResult) error {
	kind := events.Login
	if e.Kind == directory.EventStop {
		kind = events.Logout
	}
	if tx.feeds == nil || res.Duplicate || res.Unknown || res.LineStaysUp || kind == events.Login && !res.TriggersPush {
		return nil
	}
	event := events.Event{Kind: kind, By: e.Source, DelayMicros: min(max(e.Delay, 0), directory.MaxDelay).Microseconds()}
	if e.Address.IsValid() {
		event.Client = e.Address.Unmap().String()
	}
	return tx.publish(res.Login, event)
}

// putAccountsAndPublish applies c, and publishes a status event for each account that c disables or enables.
func putAccountsAndPublish(tx *txn, c directory.PutAccounts) ([]directory.PutResult, error) {
	if tx.feeds == nil {
		return c.ApplyWith(tx.Tx, tx.Now, tx.directory().Servers)
	}
	overlay := kv.NewOverlay(tx.Tx)
	results, err := c.ApplyWith(overlay, tx.Now, tx.directory().Servers)
	var changed []*directory.Account
	seen := map[mail.Login]bool{} // c may list an account twice
	for i, p := range results {
		a, aerr := directory.CheckAccount(c.Items[i].Account)
		if aerr != nil || p.Err() != nil || seen[a.Login] {
			continue
		}
		seen[a.Login] = true
		prev, oldErr := directory.Reader{R: tx.Tx}.Account(a.Login)
		updated, newErr := directory.Reader{R: overlay}.Account(a.Login)
		for _, err := range []error{oldErr, newErr} {
			if err != nil && !mail.IsUndecodable(err) {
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

// applyPort25 applies c, and publishes a status event for each port 25 exception and abuse case whose state
// changes.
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
		if old := prev.Exception(x.Address); err == nil && (old == nil || exceptionStatus(old) != exceptionStatus(&x)) {
			err = tx.publishStatus(res.Login, "port25", x.Address.String(), exceptionStatus(&x))
		}
	}
	for _, abuseCase := range updated.Cases {
		if old := prev.Case(abuseCase.Number); err == nil && (old == nil || caseStatus(old) != caseStatus(&abuseCase)) {
			err = tx.publishStatus(res.Login, "case", strconv.Itoa(abuseCase.Number), caseStatus(&abuseCase))
		}
	}
	return res, err
}

// publishQueueHold publishes a status event when an account's queue is held or released.
func publishQueueHold(tx *txn, c spool.HoldQueue) error {
	e := events.Event{Kind: events.Status, Object: "queue", Name: string(c.Queue), State: "held", Until: c.Until}
	if c.Release {
		e.State, e.Until = "released", 0
	}
	return tx.publish(c.Queue.Login(), e)
}

// publishQuotaThreshold publishes a status event with the quota threshold that an account has reached.
func publishQuotaThreshold(tx *txn, login mail.Login, threshold int) error {
	return tx.publishStatus(login, "quota", "", ifElse(threshold == 0, "room", fmt.Sprintf("%d%%", threshold)))
}

// SendWebhookNotice is the command that queues the notice that deliveries to a webhook have stopped and marks the
// notice as sent, atomically.
type SendWebhookNotice struct {
	Mark   events.MarkNotified `cbor:"1,keyasint"`
	Notice spool.Enqueue       `cbor:"2,keyasint"` // has no Targets if there is no contact address
}

func (c SendWebhookNotice) notice() (notice, error) {
	return newNotice(c.Notice, "a webhook notification")
}

func (c SendWebhookNotice) record(tx *txn) (send bool, err error) {
	return true, c.Mark.Apply(tx.Tx)
}
