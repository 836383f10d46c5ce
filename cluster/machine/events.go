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

const eventsLevel = 13

// feedsIn reads what holds for all feeds. nil: no events are written, for no feed was ever on, they are paused, or a member
// is older and would not. The machine keeps the answer, so that mail costs no look at a row for it.
func feedsIn(r kv.Reader) (*events.GlobalState, error) {
	all, used, err := events.Reader{R: r}.GlobalState()
	if err != nil || !used || all.Paused {
		return nil, err
	}
	level, _, err := membership.Reader{R: r}.Speaks(eventsLevel)
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return nil, err
	}
	if level < eventsLevel {
		return nil, nil
	}
	return &all, nil
}

// followFeeds reads that anew, after a command about feeds or members.
func (m *Machine) followFeeds(tx *kv.Overlay, changed subject) (err error) {
	paused := m.feeds == nil && changed == members
	if m.feeds, err = feedsIn(tx); err != nil || m.feeds == nil || !paused {
		return err
	}
	m.feeds.Resumed = m.now
	if err := events.RecordInterruption(tx, m.now); err != nil {
		return err
	}
	return tx.Apply()
}

// feeding is the deed of a command of package events, which writes its own lines in the audit.
func feeding[C events.Command]() deed {
	return handleWithBody(func(m *moves, c C, _ []byte) (events.Result, error) {
		done, err := c.Apply(m.Tx, m.Now)
		if done.Login != "" {
			m.fed[done.Login] = true
			m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectEvents, Login: done.Login})
		}
		return done, err
	})
}

// mayFeed reports an account that may have a feed. For others no row is read.
func (m *moves) mayFeed(login mail.Login) bool {
	return m.feeds != nil && login != "" && (m.feeds.Enabled || m.fed[login])
}

// event adds one to an account's feed, if it has one.
func (m *moves) event(login mail.Login, e events.Event) error {
	if !m.mayFeed(login) {
		return nil
	}
	told, err := events.Publish(m.Tx, m.Now, *m.feeds, login, e)
	if told {
		m.Effects = append(m.Effects, spool.Effect{Kind: spool.EffectEvents, Login: login})
	}
	return err
}

// listener makes events of what the history is told.
type listener struct{ *moves }

// OnAttempt implements history.Observer.
func (l listener) OnAttempt(p history.AttemptID, a history.Attempt, at mail.Time) error {
	if !l.mayFeed(a.Login) {
		return nil
	}
	return l.event(a.Login, events.FromAttempt(p, &a, int64(l.Now-at)))
}

// OnEvent implements history.Observer.
func (l listener) OnEvent(login mail.Login, id mail.ID, e history.Event) error {
	if !l.mayFeed(login) {
		return nil
	}
	return l.event(login, events.FromHistoryEvent(id, &e))
}

// status tells that something of an account is in another state.
func (m *moves) status(login mail.Login, of, name, state string) error {
	return m.event(login, events.Event{Kind: events.Status, Object: of, Name: name, State: state})
}

// publishPresence tells of a session that has begun or ended.
func publishPresence(m *moves, e directory.Event, seen directory.EventResult) error {
	kind := events.Login
	if e.Kind == directory.EventStop {
		kind = events.Logout
	}
	if m.feeds == nil || seen.Duplicate || seen.Unknown || kind == events.Login && !seen.TriggersPush {
		return nil
	}
	told := events.Event{Kind: kind, By: e.Source, DelayMicros: min(max(e.Delay, 0), directory.MaxDelay).Microseconds()}
	if e.Address.IsValid() {
		told.Client = e.Address.Unmap().String()
	}
	return m.event(seen.Login, told)
}

// applyAccounts does c, and tells of those that it closes or opens.
func applyAccounts(m *moves, c directory.PutAccounts) ([]directory.PutResult, error) {
	if m.feeds == nil {
		return c.Apply(m.Tx, m.Now)
	}
	over := kv.NewOverlay(m.Tx)
	puts, err := c.Apply(over, m.Now)
	var changed []*directory.Account
	seen := map[mail.Login]bool{} // c may name one twice
	for i, p := range puts {
		a, aerr := directory.CheckAccount(c.Items[i].Account)
		if aerr != nil || p.Err() != nil || seen[a.Login] {
			continue
		}
		seen[a.Login] = true
		was, werr := directory.Reader{R: m.Tx}.Account(a.Login)
		is, ierr := directory.Reader{R: over}.Account(a.Login)
		for _, err := range []error{werr, ierr} {
			if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
				return nil, err
			}
		}
		if was != nil && is != nil && (was.Inactive == "") != (is.Inactive == "") {
			changed = append(changed, is)
		}
	}
	if err == nil {
		err = over.Apply()
	}
	for _, a := range changed {
		if err == nil {
			err = m.status(a.Login, "account", "", either(a.Inactive == "", "active", "inactive"))
		}
	}
	return puts, err
}

func either(is bool, yes, no string) string {
	if is {
		return yes
	}
	return no
}

// applyAccess does c, and tells of the requests for port 25 and the cases that it brings into another state.
func applyAccess(m *moves, c port25.Command) (port25.Result, error) {
	if m.feeds == nil {
		return c.Apply(m.Tx, m.Now)
	}
	over := kv.NewOverlay(m.Tx)
	done, err := c.Apply(over, m.Now)
	if err != nil {
		return done, err
	}
	was, werr := port25.Reader{R: m.Tx}.Record(done.Login)
	is, ierr := port25.Reader{R: over}.Record(done.Login)
	for _, err := range []error{werr, ierr} {
		if err != nil && (kv.IsDamage(err) || !isAnswer(err)) {
			return done, err
		}
	}
	if err := over.Apply(); err != nil || was == nil || is == nil {
		return done, err
	}
	for _, x := range is.Exceptions {
		if old := was.Exception(x.Address); err == nil && (old == nil || old.State != x.State) {
			err = m.status(done.Login, "port25", x.Address.String(), string(x.State))
		}
	}
	for _, one := range is.Cases {
		if old := was.Case(one.Number); err == nil && (old == nil || old.IsOpen() != one.IsOpen()) {
			err = m.status(done.Login, "case", strconv.Itoa(one.Number), either(one.IsOpen(), "open", "closed"))
		}
	}
	return done, err
}

// queueHeld tells that an account's queue is held, or released.
func queueHeld(m *moves, c spool.HoldQueue) error {
	e := events.Event{Kind: events.Status, Object: "queue", Name: string(c.Queue), State: "held", Until: c.Until}
	if c.Release {
		e.State, e.Until = "released", 0
	}
	return m.event(c.Queue.Login(), e)
}

// quotaMarked tells which mark of its quota an account's mail has reached.
func quotaMarked(m *moves, c Warn) error {
	return m.status(c.Login, "quota", "", either(c.Mark == 0, "room", fmt.Sprintf("%d%%", c.Mark)))
}

// HookEnded is the letter about a webhook that gets no calls any more, and the note that it was written: both are
// done, or neither.
type HookEnded struct {
	Told   events.MarkNotified `cbor:"1,keyasint"`
	Letter spool.Enqueue       `cbor:"2,keyasint"` // without Targets: nobody can be told
}

func (c HookEnded) notice() (notice, error) { return newNotice(c.Letter, "a webhook notification") }

func (c HookEnded) record(m *moves) (send bool, err error) {
	return true, c.Told.Apply(m.Tx)
}
