package tracking

import (
	"slices"
	"strings"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/spool/history"
)

// FromAccess returns what a caller may do with the From addresses in the history.
func (h *HistoryHandler) FromAccess(c endpoint.Caller) wire.FromAccess {
	return c.HistoryFromAccess(h.KeepSubjects())
}

// MatchHeaderFrom makes the sender patterns of a search match the From header too, as far as the caller may.
func (h *HistoryHandler) MatchHeaderFrom(c endpoint.Caller, q *history.Query) {
	switch h.FromAccess(c) {
	case wire.FromFull:
		q.HeaderFrom = history.FromMatching{Addresses: true, Patterns: true, Login: c.Account} // see Caller.CanReadContent
	case wire.FromAddress:
		q.HeaderFrom = history.FromMatching{Addresses: true}
	}
}

// HeaderFrom returns the From addresses of an entry that the caller may see. q is the search that found the entry, or
// nil. A caller with wire.FromAddress gets only the addresses that they named in it.
func (h *HistoryHandler) HeaderFrom(c endpoint.Caller, q *history.Query, e *history.Entry) (visible []string) {
	access := h.FromAccess(c)
	if access == wire.FromFull && c.CanReadHistoryOf(e.Login) {
		return e.Headers.FromAddresses()
	}
	if access != wire.FromAddress || q == nil {
		return nil
	}
	for _, address := range e.Headers.FromAddresses() {
		address = strings.ToLower(address)
		isNamed := address == string(q.From.ExactAddress()) || address == string(q.FromOrTo.ExactAddress())
		if isNamed && !slices.Contains(visible, address) {
			visible = append(visible, address)
		}
	}
	return visible
}
