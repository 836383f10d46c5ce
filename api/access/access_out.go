package access

import (
	"net/netip"
	"slices"

	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Dossiers as the wire has them.

func (h *Handler) accessOut(d *port25.Record) wire.Access {
	now := h.Node.Now()
	out := wire.Access{Account: d.Login, Home: d.HomeOffice, Exceptions: []wire.AccessException{}, Cases: []wire.AccessCase{}}
	for _, x := range d.Exceptions {
		one := wire.AccessException{Address: x.Address.String(), Ground: string(x.Category), Why: x.Justification, State: string(x.State), Open: h.isOpen(d, x.Address),
			Asked: x.RequestedAt.Std(), AskedBy: x.RequestedBy, Decided: x.DecidedAt.Std(), DecidedBy: x.DecidedBy, Reason: x.Reason}
		if x.State == port25.Requested {
			one.Due, one.Late = x.Due().Std(), x.Due() < now
		}
		out.Exceptions = append(out.Exceptions, one)
	}
	for _, c := range slices.Backward(d.Cases) {
		out.Cases = append(out.Cases, CaseOut(d, &c, now))
	}
	sessions, _ := h.namedSessions(d.Login) // of a damaged row the list of logins tells
	for _, one := range sessions {
		line := wire.AccessSession{NAS: one.NAS, ID: one.ID}
		if p := d.Filter.ResultFor(&one); p != nil {
			line.Filtered, line.Failed = d.Filter.On && p.Failure == "", p.Failure
		}
		out.Sessions = append(out.Sessions, line)
	}
	return out
}

// isOpen reports whether the export has an address.
func (h *Handler) isOpen(d *port25.Record, a netip.Addr) bool {
	owns, err := h.Guard.Reader().Owns(d.Login, a)
	return owns && err == nil && d.IsGranted(a) && d.BlockingCase(a) == nil
}

func CaseOut(d *port25.Record, c *port25.Case, now mail.Time) wire.AccessCase {
	out := wire.AccessCase{Number: c.Number, Opened: c.Opened.Std(), Abused: c.HasComplaint, Relays: c.OpenRelayForm != 0, Closed: c.Closed.Std(), ClosedBy: c.ClosedBy, Reason: c.Reason}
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
	if d.Blocks(c).Filter {
		out.Blocks = append(out.Blocks, "filter")
	}
	if d.Blocks(c).Relay {
		out.Blocks = append(out.Blocks, "relay")
	}
	return out
}

func dialogueOut(lines []port25.TranscriptLine) (out []wire.AccessLine) {
	for _, l := range lines {
		out = append(out, wire.AccessLine{Text: l.Text, Ours: l.FromClient, Wrong: l.ShouldReject})
	}
	return out
}

// accessServers are the addresses of an account, each with its latest test.
func (h *Handler) accessServers(d *port25.Record) (out []wire.AccessServer, err error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), string(d.Login))
	if err != nil {
		return nil, err
	}
	rows, all := h.Guard.Reader(), slices.Clone(acct.Addresses)
	for server := range h.Node.Relay().Servers(d.Login, &err) {
		if owns, _ := rows.Owns(d.Login, server.Address()); owns && !slices.Contains(all, server.Address()) {
			all = append(all, server.Address())
		}
	}
	if err = endpoint.IgnoreCorrupt(err); err != nil {
		return nil, err
	}
	for _, a := range all {
		one := wire.AccessServer{Address: a.String(), Open: h.isOpen(d, a)}
		if why := h.Guard.CheckTestable(a); why != nil {
			one.Untestable = why.Error()
		}
		if t := d.LatestTest(a); t != nil {
			lines, err := rows.Transcript(d.Login, t)
			if err != nil {
				return nil, err
			}
			one.Test = &wire.AccessTest{State: string(t.Stage), Since: t.Since.Std(), Cause: string(t.Cause), Lists: t.Blocklists, Dialogue: dialogueOut(lines)}
			if t.Stage == port25.StageInconclusive {
				one.Test.Doubt = string(t.Inconclusive)
			}
		}
		out = append(out, one)
	}
	return out, nil
}
