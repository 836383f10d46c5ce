package history

import (
	"encoding/binary"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Lookup returns an attempt with its events, as one Entry for each account involved. If login is not empty, it
// returns only the entries of that account and of the given mailboxes. The other accounts' records are then not
// decoded, so their damage is not revealed.
func (r Reader) Lookup(id AttemptID, login mail.Login, mailboxes ...mail.Login) ([]Entry, error) {
	entries, err := r.decodeEntries(id, login, mailboxes...)
	for i := range entries {
		r.complete(&entries[i])
	}
	return entries, err
}

// decodeEntries is Lookup without Reader.complete.
func (r Reader) decodeEntries(id AttemptID, login mail.Login, mailboxes ...mail.Login) (out []Entry, err error) {
	tombstones, err := r.tombstones()
	if err != nil {
		return nil, err
	}
	var decodeErr error
	events := eventReader{r: r.R}
	lower := appendID([]byte(attemptPrefix), id.ID)
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(lower), &err) {
		key, ok := parseKey(k)
		if !ok || key.attempt != id || login != "" && key.login() != login && !slices.Contains(mailboxes, key.login()) {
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

// ClientAddrs returns the IP address of the client that sent each message. ids must be in descending order, and may
// repeat. An address is invalid if it was never recorded, has expired or cannot be decoded.
func (r Reader) ClientAddrs(ids ...mail.ID) ([]netip.Addr, error) {
	addrs := make([]netip.Addr, len(ids))
	for done := 0; done < len(ids); {
		n, err := r.scanClientAddrs(ids[done:], addrs[done:])
		if err != nil {
			return addrs, err
		}
		done += n
	}
	return addrs, nil
}

// scanClientAddrs fills a prefix of addrs and returns its length, which is at least 1. It stops where a new seek is
// faster. The keys sort by descending ID, like ids.
func (r Reader) scanClientAddrs(ids []mail.ID, addrs []netip.Addr) (n int, err error) {
	lower, last := appendID([]byte(attemptPrefix), ids[0]), appendID([]byte(attemptPrefix), ids[len(ids)-1])
	skipped := 0
	for k, v := range r.R.Scan(lower, kv.PrefixEnd(last), &err) {
		key, ok := parseKey(k)
		skipped++
		for ok && n < len(ids) && ids[n] > key.attempt.ID { // the message has no record
			n++
		}
		for ; ok && n < len(ids) && key.attempt == (AttemptID{ID: ids[n]}); n++ {
			addrs[n], skipped = peekClient(v), 0
		}
		if n == len(ids) || n > 0 && skipped > maxSkipped {
			return n, err
		}
	}
	return len(ids), err
}

// peekClient returns the client address of an encoded attempt.
func peekClient(v []byte) netip.Addr {
	r := recordReader{b: v}
	r.checkVersion()
	r.take(2) // flags and verdict
	r.time()
	if addr, _ := netip.AddrFromSlice(r.take(uint64(r.byte()))); r.err == nil {
		return addr
	}
	return netip.Addr{}
}

// decodeAttemptID decodes the part of an account index key that follows the login.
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

// NewEntry returns the entry of an attempt after the given events.
func NewEntry(id AttemptID, a Attempt, events ...Event) Entry {
	return Entry{Attempt: a, AttemptID: id, State: stateOf(&a, events), Events: events}
}

// decodeEntry decodes an attempt and its events into an Entry.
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

// peekState returns the state of an attempt without fully decoding it. exact is false if a record is damaged, or if
// the attempt has both several recipients and events.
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

// statePriority ranks the states of recipients. An attempt has the first state that any of its recipients has.
var statePriority = [...]State{StateQuarantined, StateWaiting, StateBounced, StateExpired, StateRemoved, StateDelivered}

// stateOf returns the state of an attempt after all its events.
func stateOf(a *Attempt, events []Event) State {
	state := initialState(a.Verdict)
	if state == StateRefused {
		return state
	}
	if len(a.To) < 2 || len(events) == 0 { // the common case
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

// initialState returns the state of an attempt that has no events yet.
func initialState(v Verdict) State {
	switch {
	case v.IsRefusal():
		return StateRefused
	case v == Quarantine:
		return StateQuarantined
	}
	return StateWaiting
}

// nextState returns a recipient's state after an event. An event affects only recipients in a state to which it
// applies; for example, a delivered recipient does not become removed.
func nextState(s State, kind EventKind) State {
	pending := s == StateWaiting || s == StateQuarantined
	switch {
	case kind == Restored && !pending && s != StateDelivered:
		return StateWaiting
	case kind == Released && s == StateQuarantined:
		return StateWaiting
	case !pending:
		return s
	case kind == Delivered, kind == Collected, kind == Forwarded: // the forwarding addresses have their own states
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
