package diagnose

import (
	"cmp"
	"slices"

	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/lineaccess"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
)

// caseFinding describes an open abuse case.
func caseFinding(rec *port25.Record, c *port25.Case, now mail.Time) finding.Finding {
	out := lineaccess.CaseToWire(rec, c, now)
	kind := ""
	switch {
	case c.HasComplaint:
		kind = "/complaint"
	case c.Listed && c.OpenRelayForm == 0:
		kind = "/listed"
	}
	var blocks []i18n.Text
	for _, b := range out.Blocks {
		blocks = append(blocks, i18n.T("blocked/"+b))
	}
	args := []any{"account", rec.Login, "number", c.Number, "address", out.Address, "blocks", blocks,
		"problem", i18n.T("case-problem" + kind), "remedy", i18n.T("case-remedy" + kind)}
	if rec.IsLineClosed() {
		kind = "/line-closed"
	}
	f := finding.Bad("open-relay/case"+kind, args...)
	if c.HasComplaint && c.OpenRelayForm == 0 {
		f.Name = "complaint"
	}
	return f
}

// checkOpenRelay reports an open abuse case or, if there is none, the latest passed open relay test.
func (e *inboundExplainer) checkOpenRelay() finding.Finding {
	rec, err := e.h.Enforcer.Reader().Record(e.acct.Login)
	if err != nil {
		return finding.Warn("open-relay/unreadable", "error", err)
	}
	if i := slices.IndexFunc(rec.Cases, func(c port25.Case) bool { return c.IsOpen() }); i >= 0 {
		e.openCase = cmp.Or(rec.ClosingCase(), &rec.Cases[i])
		return caseFinding(rec, e.openCase, mail.At(e.now))
	}
	var last *port25.RelayTest
	for i := range rec.Tests {
		if t := &rec.Tests[i]; t.Stage == port25.StageClosed && (last == nil || t.Since > last.Since) {
			last = t
		}
	}
	if last == nil {
		return finding.Skipped("open-relay/untested")
	}
	return finding.OK("open-relay/passed", "address", last.Address, "age", e.since(last.Since))
}

// checkCases reports the abuse cases that block an account's outbound mail.
func (e *outboundExplainer) checkCases() (out []finding.Finding, err error) {
	if e.acct.IsMailbox() && e.caller.Account == e.acct.Login { // the cases are the owner's; checkRejections shows their effect
		return nil, nil
	}
	rec, err := e.h.Enforcer.Reader().Record(e.acct.Customer())
	if err != nil {
		return only(finding.Bad("out-case/unreadable", "error", err)), endpoint.IgnoreCorrupt(err)
	}
	for i := range rec.Cases {
		if rec.Blocks(&rec.Cases[i]).Relay {
			f := caseFinding(rec, &rec.Cases[i], e.now).Wrap("case")
			f.Name = "case"
			out = append(out, f)
			e.hasCase = true
		}
	}
	return out, nil
}
