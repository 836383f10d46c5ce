package directory

import (
	"bytes"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// This file finds the account of a Stop or Interim-Update without User-Name, which is optional (RFC 2866 section 5.13).
//
// An index maps an access server and an Acct-Session-Id to the logins that have such a session. Few access servers omit
// the name, so the first such event builds the index from the presence records. That includes the sessions from before
// an upgrade. All later events maintain it.

const (
	indexBatch      = 500 // presence records that one command adds to the index
	maxSessionUsers = 256 // logins with one session ID; an ID that has more identifies none

	// clockTolerance allows for the rounding of Event-Timestamp and Acct-Delay-Time to seconds.
	clockTolerance = 2 * time.Second
)

// indexProgress records how much of the session index has been built. There is no index without this record.
type indexProgress struct {
	After    mail.Login `cbor:"1,keyasint,omitempty"` // the last login that was indexed
	Complete bool       `cbor:"2,keyasint,omitempty"`
}

var indexProgressTable = kv.Table[indexProgress]{Prefix: indexProgressKey, DecodeError: damagedRecord}

func sessionUsersOf(nas, id string) []byte {
	return []byte(sessionIndexPrefix + nas + "\x00" + id + "\x00")
}

// updateSessionIndex adjusts the index, if there is one, for a change in a login's sessions.
func updateSessionIndex(tx kv.Tx, login mail.Login, before, after []Session) error {
	if slices.EqualFunc(before, after, Session.hasSameID) {
		return nil
	}
	progress, err := tx.Get([]byte(indexProgressKey))
	if err != nil || progress == nil {
		return err
	}
	if err := kv.DeleteKeys(tx, sessionKeys(login, before, after)); err != nil {
		return err
	}
	return addIndexKeys(tx, sessionKeys(login, after, before))
}

func (s Session) hasSameID(t Session) bool { return s.NAS == t.NAS && s.ID == t.ID }

// sessionKeys returns the index keys of the sessions that are not in except.
func sessionKeys(login mail.Login, sessions, except []Session) (keys [][]byte) {
	for _, s := range sessions {
		if s.NAS != "" && s.ID != "" && !slices.ContainsFunc(except, s.hasSameID) {
			keys = append(keys, append(sessionUsersOf(s.NAS, s.ID), login...))
		}
	}
	return keys
}

func addIndexKeys(tx kv.Tx, keys [][]byte) error {
	for _, key := range keys {
		if err := tx.Set(key, []byte{}); err != nil {
			return err
		}
	}
	return nil
}

// extendSessionIndex adds the next indexBatch presence records to the index, and reports whether it is complete.
func extendSessionIndex(tx kv.Tx) (complete bool, err error) {
	progress, err := indexProgressTable.Get(tx, []byte(indexProgressKey))
	if err = mail.IgnoreUndecodable(err); err != nil {
		return false, err
	}
	if progress == nil {
		progress = &indexProgress{}
	}
	if progress.Complete {
		return true, nil
	}
	var keys [][]byte
	next, scanned := indexProgress{Complete: true}, 0
	for k, v := range tx.Scan(append(presenceKey(progress.After), 0), kv.PrefixEnd([]byte(presencePrefix)), &err) {
		login := mail.Login(k[len(presencePrefix):])
		if p, decodeErr := presenceTable.Decode(k, v); decodeErr == nil {
			keys = append(keys, sessionKeys(login, p.Sessions, nil)...)
		}
		if scanned++; scanned == indexBatch {
			next = indexProgress{After: login}
			break
		}
	}
	if err != nil {
		return false, err
	}
	if err := addIndexKeys(tx, keys); err != nil {
		return false, err
	}
	return next.Complete, tx.Set([]byte(indexProgressKey), kv.Encode(next))
}

// applyUnnamed applies an event without User-Name to the session that it identifies. The result is Unknown if there is none.
func (e Event) applyUnnamed(r *repairer, lifetime time.Duration, rules eventRules) (EventResult, error) {
	complete, err := extendSessionIndex(r.tx)
	if err != nil || !complete {
		return EventResult{Unknown: true, IndexIncomplete: true}, err
	}
	match, err := e.findUnnamedSession(r, lifetime)
	if err != nil || match.login == "" {
		return EventResult{Unknown: true}, err
	}
	e.Login = match.login
	if !match.isConfirmed {
		// The ID may have passed to a subscriber without an account, who must not get the mail. The event's line is
		// not stored either, because it would confirm that subscriber's next event.
		e.Address, e.MultiSessionID, e.Details = netip.Addr{}, "", EventDetails{}
	}
	return e.applySession(r, lifetime, rules)
}

// sessionMatch is a session to which an event without User-Name may belong.
type sessionMatch struct {
	login       mail.Login
	started     mail.Time
	isConfirmed bool // the event also has the customer's line or address
}

// isBetterThan prefers a confirmed match, and then the newer session, because an access server reuses only a free ID.
func (m sessionMatch) isBetterThan(other sessionMatch) bool {
	if m.isConfirmed != other.isConfirmed {
		return m.isConfirmed
	}
	return m.started >= other.started
}

// findUnnamedSession returns the best match for an event without User-Name. Its login is empty if there is none.
func (e Event) findUnnamedSession(r *repairer, lifetime time.Duration) (best sessionMatch, err error) {
	nas, err := r.server(e.NAS)
	if err != nil {
		return best, err
	}
	prefix := sessionUsersOf(e.NAS, e.Session)
	keys, err := kv.Keys(r.tx, kv.Prefix(string(prefix)), maxSessionUsers+1)
	if err != nil || len(keys) > maxSessionUsers {
		return best, err
	}
	dir := Reader{R: r.tx}
	addressOwner, err := dir.ByAddress(e.Address)
	if err != nil {
		return best, err
	}
	for _, key := range keys {
		login := mail.Login(bytes.TrimPrefix(key, prefix))
		p, err := dir.Presence(login, r.now, lifetime)
		if mail.IgnoreUndecodable(err) != nil {
			return best, err
		}
		s := p.findSession(e.NAS, e.Session, nas.BootCount)
		if s == nil || e.predates(s, r.now) {
			continue
		}
		isCustomersClaim := s.SelfReported && s.Source != e.Source // a customer can report any session ID
		isConfirmed, isContradicted := e.compareWith(s, login, addressOwner)
		if isCustomersClaim || isContradicted {
			continue
		}
		if s.TimedOut && e.Kind == EventInterim && !isConfirmed { // resuming it would push mail to its old address
			continue
		}
		match := sessionMatch{login: login, started: s.Started, isConfirmed: isConfirmed}
		if match.isBetterThan(best) {
			best = match
		}
	}
	return best, nil
}

// predates reports whether the event is too old for s, and thus a late packet of an earlier session with the same ID.
func (e Event) predates(s *Session, now mail.Time) bool {
	if s.Started.Sub(e.occurredAt(now)) > clockTolerance {
		return true
	}
	return e.At != 0 && s.At.Sub(e.At) > e.Delay+clockTolerance // At may be too early by Delay
}

// compareWith reports whether the event's line and address confirm or contradict that it belongs to a login's session.
// addressOwner is the account that has the event's address as a fixed address, if any. The line outweighs a dynamic
// address, because an access server that restarts reuses addresses as well as IDs.
func (e Event) compareWith(s *Session, login, addressOwner mail.Login) (isConfirmed, isContradicted bool) {
	switch {
	case addressOwner == login:
		return true, false
	case s.Line != "" && e.Details.Line != "":
		return s.Line == e.Details.Line, s.Line != e.Details.Line
	case s.Address.IsValid() && s.Address == e.Address:
		return true, false
	}
	return false, addressOwner != "" || addressesConflict(s.Address, e.Address)
}
