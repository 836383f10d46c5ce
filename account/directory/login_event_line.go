package directory

import (
	"net/netip"
	"slices"
)

// This file has the rules for a line with several accounting sessions. They apply to a TimedEvent that has Details.

// applyToParent applies the event of a service session whose parent session is known, and reports whether there is
// one. Such a service session is not stored. It therefore needs no Stop, and does not count toward MaxSessions.
func (h *eventHandler) applyToParent() bool {
	parent := h.findSession(h.Details.Parent)
	if h.Details.Parent == "" || parent == nil {
		return false
	}
	switch {
	case h.Kind == EventStop:
		h.result.Duplicate, h.result.LineStaysUp = !parent.IsOnline(), true
	case parent.IsOnline() || parent.TimedOut:
		h.Kind, h.Session, h.MultiSessionID, h.Details = EventInterim, parent.ID, "", EventDetails{SelfReported: h.Details.SelfReported}
		if parent.Address.IsValid() {
			h.Address = netip.Addr{}
		}
		h.applyWithID()
	default:
		h.result.Duplicate = true
	}
	return true
}

// dropServiceSessions removes the service sessions that were reported before their parent, the event's session.
func (h *eventHandler) dropServiceSessions() {
	h.presence.Sessions = slices.DeleteFunc(h.presence.Sessions, func(s Session) bool { return s.NAS == h.NAS && s.Parent == h.Session })
}

// SharesLine reports whether two sessions belong to one access line.
func (s Session) SharesLine(t Session) bool {
	return s.isLinkedTo(t) || s.NAS == t.NAS && s.Line != "" && s.Line == t.Line
}

// isLinkedTo reports whether one session refers to the other, or both to a third.
func (s Session) isLinkedTo(t Session) bool {
	ids := []string{t.ID, t.Parent, t.MultiSessionID}
	return s.NAS != "" && s.NAS == t.NAS && slices.ContainsFunc([]string{s.ID, s.Parent, s.MultiSessionID}, func(id string) bool {
		return id != "" && slices.Contains(ids, id)
	})
}

// replaces reports whether s is on the line of old but has another IPv4 address. It is then either a reconnect or a
// second client; see eventHandler.checkReconnect.
func (s Session) replaces(old Session) bool {
	return s.SharesLine(old) && !s.isLinkedTo(old) && s.Address.Is4() && old.Address.Is4() && s.Address != old.Address
}
