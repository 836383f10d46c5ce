package history

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Lookup is all that is known of an attempt, for each account that it was about, or with only
// for that one. What others have is not even read then: nobody hears of its damage.
func (r Reader) Lookup(id AttemptID, login mail.Login) (out []Entry, err error) {
	tombstones, err := r.tombstones()
	if err != nil {
		return nil, err
	}
	var decodeErr error
	events := eventReader{r: r.R}
	lower := appendID([]byte(attemptPrefix), id.ID)
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
		key, ok := parseKey(k)
		if !ok || key.attempt != id || login != "" && key.login() != login {
			continue
		}
		if deletedAt, removed := tombstones[key.login()]; removed && string(appendID(nil, id.ID)) >= deletedAt {
			continue
		}
		rawEvents, err := events.forAttempt(&key)
		if err != nil {
			return nil, err
		}
		e, err := decodeEntry(key.login(), id, v, rawEvents)
		if err != nil {
			decodeErr = err
			continue
		}
		out = append(out, e)
	}
	if err == nil {
		err = decodeErr
	}
	return out, err
}

// ClientAddr is who has brought a message; not valid: that is not known, or no more.
func (r Reader) ClientAddr(id mail.ID) (addr netip.Addr, err error) {
	lower := appendID([]byte(attemptPrefix), id)
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
		if key, ok := parseKey(k); !ok || key.attempt != (AttemptID{ID: id}) {
			continue
		}
		a, _, err := decodeAttempt(v)
		return a.Client, err
	}
	return addr, err
}

// decodeAttemptID reads what stands behind the name in a row of an account's list.
func decodeAttemptID(rest []byte) (id AttemptID, ok bool) {
	if len(rest) != idBytes && len(rest) != idBytes+seqBytes {
		return id, false
	}
	id.ID = mail.ID(^binary.BigEndian.Uint64(rest))
	if len(rest) > idBytes {
		id.Seq = binary.BigEndian.Uint16(rest[idBytes:])
	}
	return id, true
}

// decodeEntry puts an attempt together with its events.
func decodeEntry(login mail.Login, id AttemptID, v []byte, events [][]byte) (Entry, error) {
	a, at, err := decodeAttempt(v)
	if err != nil {
		return Entry{}, corruptError(attemptKey(login, id), err)
	}
	a.Login = login
	out := Entry{Attempt: a, AttemptID: id, At: at}
	for _, v := range events {
		e, err := decodeEvent(v)
		if err != nil {
			return out, corruptError(eventKey(login, id.ID), err)
		}
		out.Events = append(out.Events, e)
	}
	out.State = stateOf(&out.Attempt, out.Events)
	return out, nil
}

// peekState is the state of an attempt, without decoding it. It is sure where there is one
// recipient.
func peekState(v []byte, events [][]byte) (state State, exact bool) {
	r := recordReader{b: v}
	r.take(2)
	state = initialState(Verdict(r.byte()))
	r.time()
	r.take(uint64(r.byte()))
	r.text()
	if r.uvarint() > 1 && len(events) > 0 || r.err != nil {
		return state, false
	}
	for _, e := range events {
		if len(e) < 2 {
			return state, false
		}
		state = nextState(state, EventKind(e[1]))
	}
	return state, true
}

// statePriority says which of several recipients' states is told: the first here.
var statePriority = [...]State{StateQuarantined, StateWaiting, StateBounced, StateExpired, StateRemoved, StateDelivered}

// stateOf is the state of an attempt after all that happened to it.
func stateOf(a *Attempt, events []Event) State {
	state := initialState(a.Verdict)
	if state == StateRefused {
		return state
	}
	if len(a.To) < 2 || len(events) == 0 { // mostly
		for _, e := range events {
			state = nextState(state, e.Kind)
		}
		return state
	}
	states := make([]State, len(a.To))
	for i := range states {
		states[i] = state
	}
	for _, e := range events {
		for i, to := range a.To {
			if e.To == nil || slices.Contains(e.To, to) {
				states[i] = nextState(states[i], e.Kind)
			}
		}
	}
	for _, s := range statePriority {
		if slices.Contains(states, s) {
			return s
		}
	}
	return state
}

// initialState is the state of an attempt to which nothing has happened yet.
func initialState(v Verdict) State {
	switch {
	case v.IsRefusal():
		return StateRefused
	case v == Quarantine:
		return StateQuarantined
	}
	return StateWaiting
}

// nextState is a recipient's state after something happened to all that were where it happens:
// who was delivered to before is not removed.
func nextState(s State, kind EventKind) State {
	pending := s == StateWaiting || s == StateQuarantined
	switch {
	case kind == Restored && !pending && s != StateDelivered:
		return StateWaiting
	case kind == Released && s == StateQuarantined:
		return StateWaiting
	case !pending:
		return s
	case kind == Delivered, kind == Collected, kind == Forwarded: // those to whom it went have states of their own
		return StateDelivered
	case kind == Bounced:
		return StateBounced
	case kind == Removed, kind == Purged, kind == Deleted:
		return StateRemoved
	case kind == Expired:
		return StateExpired
	case kind == Quarantined:
		return StateQuarantined
	}
	return s
}
