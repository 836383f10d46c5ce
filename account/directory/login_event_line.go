package directory

import (
	"net/netip"
	"slices"
)

// This file has the rules for a line with several accounting sessions. They apply to a TimedEvent that has Details.

// applyToParent applies the event of a service session whose parent session is known, and reports whether there is
// one. Such a service session is not stored. It therefore needs no Stop, and does not count toward MaxSessions.
func (h *eventHandler) applyToParent() bool {
	parent := h.presence.findSession(h.NAS, h.Details.Parent, h.boot)
	if h.Details.Parent == "" || parent == nil {
		return false
	}
	switch {
	case h.Kind == EventStop:
		h.result.Duplicate, h.result.LineStaysUp = !parent.IsOnline(), true
	case parent.IsOnline() || parent.TimedOut:
		h.Kind, h.Session, h.MultiSessionID = EventInterim, parent.ID, ""
		h.Details = EventDetails{SelfReported: h.Details.SelfReported, Networks: h.Details.Networks}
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

// onOneLine is Presence.OnOneLine for an event that has Details, and otherwise false.
func (h *eventHandler) onOneLine(s, t Session) bool { return h.detailed && h.presence.OnOneLine(s, t) }

// OnOneLine reports whether two of the login's sessions belong to one access line. The line of a tunneled session
// includes the sessions at the tunnel's other end, even after it has ended: the two ends report a reconnect in any order.
func (p *Presence) OnOneLine(s, t Session) bool {
	if s.sharesLine(t) || s.isOtherEndOf(t) {
		return true
	}
	return slices.ContainsFunc(p.Sessions, func(via Session) bool {
		atFirst := via.sharesLine(s) && via.isOtherEndOf(t)
		atSecond := via.sharesLine(t) && via.isOtherEndOf(s)
		return atFirst || atSecond
	})
}

// isOtherEndOf reports whether s and t are one tunneled session, as reported by both ends of the tunnel, such as an L2TP
// access concentrator and network server. Tunnel IDs are not globally unique, so the addresses must not conflict.
func (s Session) isOtherEndOf(t Session) bool {
	sameID := s.Tunnel != "" && s.Tunnel == t.Tunnel
	sameEnds := s.TunnelEnds != "" && s.TunnelEnds == t.TunnelEnds
	sameTunnel := sameID || sameEnds
	return sameTunnel && s.NAS != t.NAS && !addressesConflict(s.Address, t.Address)
}

// addressesConflict reports whether a and b are different addresses of one family.
func addressesConflict(a, b netip.Addr) bool { return a.BitLen() == b.BitLen() && a != b }

// sharesLine reports whether two sessions belong to one line of one access server.
func (s Session) sharesLine(t Session) bool {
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
	return s.sharesLine(old) && !s.isLinkedTo(old) && s.Address.Is4() && old.Address.Is4() && s.Address != old.Address
}
