package lineaccess

import (
	"net/netip"
	"slices"

	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// This file converts port 25 records to their API form.

func (h *Handler) recordToWire(rec *port25.Record) wire.Port25Status {
	now := h.Node.Now()
	out := wire.Port25Status{Account: rec.Login, Home: rec.HomeOffice, Exceptions: []wire.Port25Exception{}, Cases: []wire.Port25Case{}}
	for _, x := range rec.Exceptions {
		item := wire.Port25Exception{Address: x.Address.String(), Ground: string(x.Category), Why: x.Justification, State: string(x.State), Open: h.isOpen(rec, x.Address),
			Asked: x.RequestedAt.Std(), AskedBy: x.RequestedBy, Decided: x.DecidedAt.Std(), DecidedBy: x.DecidedBy, Reason: x.Reason}
		item.Due, item.Late, item.NeedsInformation = x.Due().Std(), x.IsLate(now), x.AwaitsCustomer()
		for _, q := range x.Questions {
			item.Questions = append(item.Questions, wire.Port25Question{Text: q.Text, Asked: q.AskedAt.Std(), AskedBy: q.AskedBy, Answer: q.Answer, Answered: q.AnsweredAt.Std(), AnsweredBy: q.AnsweredBy})
		}
		out.Exceptions = append(out.Exceptions, item)
	}
	for _, c := range slices.Backward(rec.Cases) {
		out.Cases = append(out.Cases, CaseToWire(rec, &c, now))
	}
	sessions, _ := h.onlineSessionsWithID(rec.Login) // the login list reports a corrupt record
	for _, item := range sessions {
		session := wire.Port25Session{NAS: item.NAS, ID: item.ID}
		if p := rec.Filter.ResultFor(&item); p != nil {
			session.Filtered, session.Failed = rec.Filter.On && p.Failure == "", p.Failure
		}
		out.Sessions = append(out.Sessions, session)
	}
	return out
}

// isOpen reports whether port 25 is open for an address, that is, whether the firewall export includes it.
func (h *Handler) isOpen(rec *port25.Record, a netip.Addr) bool {
	owns, err := h.Enforcer.Reader().Owns(rec.Login, a)
	return owns && err == nil && rec.IsGranted(a) && rec.BlockingCase(a) == nil
}

// CaseToWire converts an abuse case to its API form, without its notes.
func CaseToWire(rec *port25.Record, c *port25.Case, now mail.Time) wire.Port25Case {
	out := wire.Port25Case{Number: c.Number, Opened: c.Opened.Std(), Abused: c.HasComplaint, Relays: c.OpenRelayForm != 0, Closed: c.Closed.Std(), ClosedBy: c.ClosedBy, Reason: c.Reason,
		Listed: c.Listed, CanCloseLine: rec.CanCloseLine() && c.IsOverdue(now)}
	if c.Address.IsValid() {
		out.Address = c.Address.String()
	}
	if !c.IsOpen() {
		return out
	}
	out.Turn, out.Due, out.Late, out.Blocks = "customer", c.Due.Std(), c.Due < now, []string{"port"}
	if c.AwaitsProvider {
		out.Turn = "provider"
	}
	if rec.Blocks(c).Filter {
		out.Blocks = append(out.Blocks, "filter")
	}
	if rec.Blocks(c).Relay {
		out.Blocks = append(out.Blocks, "relay")
	}
	if rec.Blocks(c).Line {
		out.Blocks = append(out.Blocks, "line")
		out.LineClosure = &wire.Port25Closure{At: c.Closure.At.Std(), By: c.Closure.By, Reason: c.Closure.Reason}
	}
	return out
}

func transcriptToWire(lines []port25.TranscriptLine) (out []wire.RelayTestLine) {
	for _, l := range lines {
		out = append(out, wire.RelayTestLine{Text: l.Text, Ours: l.FromClient, Wrong: l.ShouldReject})
	}
	return out
}

// serversToWire returns an account's IP addresses, each with its latest open relay test.
func (h *Handler) serversToWire(rec *port25.Record) (out []wire.Port25Server, err error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), rec.Login)
	if err != nil {
		return nil, err
	}
	reader, addrs := h.Enforcer.Reader(), slices.Clone(acct.Addresses)
	for server := range h.Node.Relay().Servers(rec.Login, &err) {
		if owns, _ := reader.Owns(rec.Login, server.Address()); owns && !slices.Contains(addrs, server.Address()) {
			addrs = append(addrs, server.Address())
		}
	}
	if err = endpoint.IgnoreCorrupt(err); err != nil {
		return nil, err
	}
	for _, a := range addrs {
		item := wire.Port25Server{Address: a.String(), Open: h.isOpen(rec, a)}
		if reason := h.Enforcer.CheckTestable(a); reason != nil {
			item.Untestable = reason.Error()
		}
		if t := rec.LatestTest(a); t != nil {
			lines, err := reader.Transcript(rec.Login, t)
			if err != nil {
				return nil, err
			}
			item.Test = &wire.RelayTest{State: string(t.Stage), Since: t.Since.Std(), Cause: string(t.Cause), Lists: t.Blocklists, Dialogue: transcriptToWire(lines)}
			if t.Stage == port25.StageInconclusive {
				item.Test.Doubt = string(t.Inconclusive)
			}
		}
		out = append(out, item)
	}
	return out, nil
}
