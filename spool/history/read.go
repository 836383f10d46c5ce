package history

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Way is all that is known of an attempt, for each account that it was about, or with only
// for that one. What others have is not even read then: nobody hears of its damage.
func (r Reader) Way(p Place, only mail.Login) (out []Entry, err error) {
	gone, err := r.gone()
	if err != nil {
		return nil, err
	}
	var broken error
	events := events{r: r.R}
	lower := appendID([]byte(indexRows), p.ID)
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
		key, ok := cutKey(k)
		if !ok || key.place != p || only != "" && key.login() != only {
			continue
		}
		if at, removed := gone[key.login()]; removed && string(appendID(nil, p.ID)) >= at {
			continue
		}
		of, err := events.of(&key)
		if err != nil {
			return nil, err
		}
		e, err := entryOf(key.login(), p, v, of)
		if err != nil {
			broken = err
			continue
		}
		out = append(out, e)
	}
	if err == nil {
		err = broken
	}
	return out, err
}

// Client is who has brought a message; not valid: that is not known, or no more.
func (r Reader) Client(id mail.ID) (from netip.Addr, err error) {
	lower := appendID([]byte(indexRows), id)
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
		if key, ok := cutKey(k); !ok || key.place != (Place{ID: id}) {
			continue
		}
		a, _, err := decode(v)
		return a.Client, err
	}
	return from, err
}

// placeOf reads what stands behind the name in a row of an account's list.
func placeOf(rest []byte) (p Place, ok bool) {
	if len(rest) != idBytes && len(rest) != idBytes+nBytes {
		return p, false
	}
	p.ID = mail.ID(^binary.BigEndian.Uint64(rest))
	if len(rest) > idBytes {
		p.N = binary.BigEndian.Uint16(rest[idBytes:])
	}
	return p, true
}

// entryOf puts an attempt together with its events.
func entryOf(login mail.Login, p Place, v []byte, events [][]byte) (Entry, error) {
	a, at, err := decode(v)
	if err != nil {
		return Entry{}, brokenRow(attemptKey(login, p), err)
	}
	a.Login = login
	out := Entry{Attempt: a, Place: p, At: at}
	for _, v := range events {
		e, err := decodeEvent(v)
		if err != nil {
			return out, brokenRow(eventKey(login, p.ID), err)
		}
		out.Events = append(out.Events, e)
	}
	out.State = stateOf(&out.Attempt, out.Events)
	return out, nil
}

// stateAtOnce is the state of an attempt, without decoding it. It is sure where there is one
// recipient.
func stateAtOnce(v []byte, events [][]byte) (now State, sure bool) {
	r := row{b: v}
	r.take(2)
	now = beginning(Verdict(r.byte()))
	r.time()
	r.take(uint64(r.byte()))
	r.text()
	if r.uvarint() > 1 && len(events) > 0 || r.err != nil {
		return now, false
	}
	for _, e := range events {
		if len(e) < 2 {
			return now, false
		}
		now = after(now, What(e[1]))
	}
	return now, true
}

// weights says which of several recipients' states is told: the first here.
var weights = [...]State{StateQuarantined, StateWaiting, StateReturned, StateExpired, StateRemoved, StateDelivered}

// stateOf is the state of an attempt after all that happened to it.
func stateOf(a *Attempt, events []Event) State {
	now := beginning(a.Verdict)
	if now == StateRefused {
		return now
	}
	if len(a.To) < 2 || len(events) == 0 { // mostly
		for _, e := range events {
			now = after(now, e.What)
		}
		return now
	}
	states := make([]State, len(a.To))
	for i := range states {
		states[i] = now
	}
	for _, e := range events {
		for i, to := range a.To {
			if e.To == nil || slices.Contains(e.To, to) {
				states[i] = after(states[i], e.What)
			}
		}
	}
	for _, s := range weights {
		if slices.Contains(states, s) {
			return s
		}
	}
	return now
}

// beginning is the state of an attempt to which nothing has happened yet.
func beginning(v Verdict) State {
	switch {
	case v.Refused():
		return StateRefused
	case v == Quarantine:
		return StateQuarantined
	}
	return StateWaiting
}

// after is a recipient's state after something happened to all that were where it happens:
// who was delivered to before is not removed.
func after(s State, what What) State {
	here := s == StateWaiting || s == StateQuarantined
	switch {
	case what == Restored && !here && s != StateDelivered:
		return StateWaiting
	case what == Released && s == StateQuarantined:
		return StateWaiting
	case !here:
		return s
	case what == Delivered, what == Collected, what == Forwarded: // those to whom it went have states of their own
		return StateDelivered
	case what == Returned:
		return StateReturned
	case what == Removed, what == Purged, what == Deleted:
		return StateRemoved
	case what == Expired:
		return StateExpired
	case what == Quarantined:
		return StateQuarantined
	}
	return s
}
