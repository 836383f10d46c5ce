package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/lineaccess"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// blockTexts describes the blocks of an abuse case to help desk staff.
var blockTexts = map[string]string{"port": "port 25 is blocked", "filter": "the customer's connection is filtered", "relay": "outbound mail is deferred",
	"line": "the customer's line is closed"}

// caseCheck returns a failed check that describes an open abuse case.
func caseCheck(name string, rec *port25.Record, c *port25.Case, now mail.Time) wire.Check {
	out := lineaccess.CaseToWire(rec, c, now)
	problem, advice := out.Address+" is an open relay", "the customer must secure the server, clear its queue and request a retest"
	if c.Listed && c.OpenRelayForm == 0 {
		problem = out.Address + " is listed as an open relay"
	}
	if c.HasComplaint {
		problem, advice = "abuse complaint", "an operator must close the investigation"
		if out.Address != "" {
			problem += " about " + out.Address
		}
	}
	var blocks []string
	for _, b := range out.Blocks {
		blocks = append(blocks, blockTexts[b])
	}
	inbound := "queued inbound mail is still delivered"
	if rec.IsLineClosed() {
		advice, inbound = fmt.Sprintf("to reopen the line: bsmtpd port25 reopen-line %s --reason TEXT", rec.Login), "inbound mail is accepted and kept"
	}
	return endpoint.NewCheck(name, wire.Bad, fmt.Sprintf("%s; for details: bsmtpd port25 show %s %d", advice, rec.Login, c.Number),
		"case %d is open: %s; %s; %s", c.Number, problem, strings.Join(blocks, ", "), inbound)
}

// checkOpenRelay reports an open abuse case or, if there is none, the latest passed open relay test.
func (e *inboundExplainer) checkOpenRelay() wire.Check {
	const name = "open-relay"
	rec, err := e.h.Enforcer.Reader().Record(e.acct.Login)
	if err != nil {
		return endpoint.NewCheck(name, wire.Warn, "", "%v", err)
	}
	if i := slices.IndexFunc(rec.Cases, func(c port25.Case) bool { return c.IsOpen() }); i >= 0 {
		e.openCase = cmp.Or(rec.ClosingCase(), &rec.Cases[i])
		if e.openCase.HasComplaint && e.openCase.OpenRelayForm == 0 {
			return caseCheck("complaint", rec, e.openCase, mail.At(e.now))
		}
		return caseCheck(name, rec, e.openCase, mail.At(e.now))
	}
	var last *port25.RelayTest
	for i := range rec.Tests {
		if t := &rec.Tests[i]; t.Stage == port25.StageClosed && (last == nil || t.Since > last.Since) {
			last = t
		}
	}
	if last == nil {
		return endpoint.NewCheck(name, wire.Skipped, "", "no open case, and no passed open relay test on record")
	}
	return endpoint.NewCheck(name, wire.OK, "", "%s passed the open relay test %s", last.Address, e.formatAgo(last.Since))
}

// casePhrase returns the customer-facing phrase for checkOpenRelay.
func (t *translator) casePhrase() phrase {
	switch c := t.openCase; {
	case c == nil:
	case c.ClosesLine():
		return phrase{key: "line-closed"}
	case c.HasComplaint:
		return phrase{key: "open-relay-abused"}
	case c.Listed && c.OpenRelayForm == 0:
		return phrase{key: "open-relay-listed", adviceKey: "open-relay-bad"}
	}
	return phrase{}
}

// checkCases reports the abuse cases that block an account's outbound mail.
func (e *outboundExplainer) checkCases() (out []wire.Check, err error) {
	if e.acct.IsMailbox() && e.caller.Account == e.acct.Login { // the cases are the owner's; checkRejections shows their effect
		return nil, nil
	}
	rec, err := e.h.Enforcer.Reader().Record(e.acct.Customer())
	if err != nil {
		return []wire.Check{endpoint.NewCheck("case", wire.Bad, "", "%v", err)}, endpoint.IgnoreCorrupt(err)
	}
	for i := range rec.Cases {
		if rec.Blocks(&rec.Cases[i]).Relay {
			out = append(out, caseCheck("case", rec, &rec.Cases[i], e.now))
		}
	}
	return out, nil
}
