package spool

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/mail"
)

// heldLook is when mail that is past its life and held is looked at again. Once it is released, it
// has that long to be delivered: see Release.
const heldLook = 24 * time.Hour

// Apply does what the passing of time asks for, at most c.Limit rows of it.
func (c Expire) Apply(m *Moves) (Expired, error) {
	if c.Limit < 1 || c.Limit > MaxItems {
		return Expired{}, invalid("cannot expire %d records at once; use 1 to %d", c.Limit, MaxItems)
	}
	var out Expired
	left := c.Limit
	steps := []func(*Moves, int, *Expired) (int, error){c.expireMessages, expireStaged, expireTrash, c.expireRules}
	for _, step := range steps {
		n, err := step(m, left, &out)
		if err != nil {
			return Expired{}, err
		}
		if left -= n; left <= 0 {
			out.More = true
			break
		}
	}
	return out, nil
}

// Expirable implements reading.
func (r Reader) Expirable(now mail.Time) (bool, error) {
	if found, err := r.Bodies().HasExpired(now); found || err != nil {
		return found, err
	}
	for _, prefix := range []string{expiryPrefix, trashExpiry} {
		var err error
		for range r.R.Scan([]byte(prefix), u64([]byte(prefix), uint64(now)+1), &err) {
			return true, nil
		}
		if err != nil {
			return false, err
		}
	}
	rules, err := r.Suspensions()
	for _, s := range rules {
		if s.Hold.Until != 0 && s.Hold.Until <= now {
			return true, nil
		}
	}
	return false, err
}

// expiredKeys collects the keys of a prefix whose time has come, at most limit.
func expiredKeys(m *Moves, prefix string, limit int) ([][]byte, error) {
	var keys [][]byte
	var err error
	upper := u64([]byte(prefix), uint64(m.Now)+1)
	for k := range m.Tx.Scan([]byte(prefix), upper, &err) {
		keys = append(keys, append([]byte(nil), k...))
		if len(keys) == limit {
			break
		}
	}
	return keys, err
}

func (c *Expire) expireMessages(m *Moves, limit int, out *Expired) (int, error) {
	keys, err := expiredKeys(m, expiryPrefix, limit)
	if err != nil {
		return 0, err
	}
	for _, k := range keys {
		if err := m.Tx.Delete(k); err != nil {
			return 0, err
		}
		_, id, name, err := cutTimed(expiryPrefix, k)
		if err != nil {
			continue // no message has such a key
		}
		msg, ok, err := Reader{R: m.Tx}.Message(name, id)
		switch {
		case undecodable(err):
			err = m.mendQueue(name)
			out.Damaged++
		case err == nil && ok && c.SparesHeld && name.IsOut() && msg.Hold != nil:
			err = m.expireLater(&msg, m.Now.Add(heldLook))
		case err == nil && ok:
			err = c.expireMessage(m, &msg, out)
		}
		if err != nil {
			return 0, err
		}
	}
	return len(keys), nil
}

func (c *Expire) expireMessage(m *Moves, msg *Message, out *Expired) error {
	q, err := m.queue(msg.Queue)
	if err != nil {
		return err
	}
	if c.SparesQueues && msg.Queue.IsOut() {
		until, err := m.holdEnds().respite(q, msg)
		if err != nil {
			return err
		}
		if until > m.Now {
			return m.expireLater(msg, until)
		}
	}
	if q.claimed(m.Now) { // it may be on the wire: ask again when the session must have ended
		return m.expireLater(msg, q.Claim.Until)
	}
	if msg.Queue.IsQuarantine() {
		out.Quarantined++
		return errors.Join(m.pass(msg, PassedAway, msg.To, "", ""), m.takeOut(q, msg), m.dropBody(msg.Body), m.putQueue(q))
	}
	if c.Tells {
		if err := m.pass(msg, PassedBack, msg.To, "", q.LastWords); err != nil {
			return err
		}
	}
	age := m.Now.Sub(msg.Arrived)
	err = m.giveUp(q, msg, FailExpired, func(r *Recipient) mail.Reply {
		if r.Last.Code != 0 {
			return r.Last
		}
		return mail.Reply{Code: 451, Status: mail.Status{4, 4, 7}, Text: fmt.Sprintf("could not be delivered in %.1f days: %s", age.Hours()/24, q.LastWords)}
	})
	if err != nil {
		return err
	}
	out.Messages++
	if err := m.arrange(q); err != nil {
		return err
	}
	return m.putQueue(q)
}

// mendQueue is mend where nobody holds the queue's row.
func (m *Moves) mendQueue(name QueueName) error {
	q, err := m.queue(name)
	if err != nil {
		return err
	}
	if err := m.mend(q); err != nil {
		return err
	}
	if err := m.arrange(q); err != nil {
		return err
	}
	return m.putQueue(q)
}

func (m *Moves) expireLater(msg *Message, at mail.Time) error {
	msg.Expires = at
	if err := m.Tx.Set(timedKey(expiryPrefix, at, msg.ID, msg.Queue), nil); err != nil {
		return err
	}
	return m.putMessage(msg)
}

func expireStaged(m *Moves, limit int, out *Expired) (int, error) {
	done, err := m.bodies().Expire(limit)
	for _, why := range done.Damaged {
		m.report("", why)
	}
	out.Bodies += done.Dropped
	out.Damaged += len(done.Damaged)
	return done.Scanned, err
}

func (c *Expire) expireRules(m *Moves, limit int, out *Expired) (int, error) {
	rules, err := Reader{R: m.Tx}.Suspensions()
	if err != nil {
		return 0, err
	}
	n := 0
	for _, s := range rules {
		if n == limit {
			break
		}
		if s.Hold.Until == 0 || s.Hold.Until > m.Now {
			continue
		}
		if c.SparesQueues {
			if err := m.holdEnds().keepEnd(s.Scope, &s.Hold); err != nil {
				return n, err
			}
		}
		if err := m.Tx.Delete(suspendKey(s.Scope)); err != nil {
			return n, err
		}
		out.Holds++
		n++
	}
	return n, nil
}
