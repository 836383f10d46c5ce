package diagnose

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/port25"
	"bsmtpd/api/access"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// blockWords are the blocks of a case for the help desk.
var blockWords = map[string]string{"port": "port 25 is blocked", "filter": "the customer's connection is filtered", "relay": "outbound mail is deferred"}

// caseCheck tells of an open case.
func caseCheck(name string, d *port25.Record, c *port25.Case, now mail.Time) wire.Check {
	out := access.CaseOut(d, c, now)
	what, do := out.Address+" is an open relay", "the customer must secure the server, clear its queue and request a retest"
	if c.HasComplaint {
		what, do = "abuse complaint", "an operator must close the investigation"
		if out.Address != "" {
			what += " about " + out.Address
		}
	}
	var blocks []string
	for _, b := range out.Blocks {
		blocks = append(blocks, blockWords[b])
	}
	return endpoint.NewCheck(name, wire.Bad, fmt.Sprintf("%s; for details: bsmtpd port25 show %s %d", do, d.Login, c.Number),
		"case %d is open: %s; %s; queued inbound mail is still delivered", c.Number, what, strings.Join(blocks, ", "))
}

// openRelay tells of an open case, or else of the latest test.
func (e *explaining) openRelay() wire.Check {
	const name = "open-relay"
	d, err := e.h.Guard.Reader().Record(e.acct.Login)
	if err != nil {
		return endpoint.NewCheck(name, wire.Warn, "", "%v", err)
	}
	if i := slices.IndexFunc(d.Cases, func(c port25.Case) bool { return c.IsOpen() }); i >= 0 {
		e.inCase = &d.Cases[i]
		if e.inCase.HasComplaint && e.inCase.OpenRelayForm == 0 {
			return caseCheck("complaint", d, e.inCase, mail.At(e.now))
		}
		return caseCheck(name, d, e.inCase, mail.At(e.now))
	}
	var last *port25.RelayTest
	for i := range d.Tests {
		if t := &d.Tests[i]; t.Stage == port25.StageClosed && (last == nil || t.Since > last.Since) {
			last = t
		}
	}
	if last == nil {
		return endpoint.NewCheck(name, wire.Skipped, "", "no open case, and no passed open relay test on record")
	}
	return endpoint.NewCheck(name, wire.OK, "", "%s passed the open relay test %s", last.Address, e.since(last.Since))
}

// ofCase is the same for the customer.
func (t *telling) ofCase() words {
	if t.inCase != nil && t.inCase.HasComplaint {
		return words{key: "open-relay-abused"}
	}
	return words{}
}

// cases are those that keep an account's mail from leaving.
func (e *outlook) cases() (out []wire.Check, err error) {
	d, err := e.h.Guard.Reader().Record(e.acct.Login)
	if err != nil {
		return []wire.Check{endpoint.NewCheck("case", wire.Bad, "", "%v", err)}, endpoint.IgnoreCorrupt(err)
	}
	for i := range d.Cases {
		if d.Blocks(&d.Cases[i]).Relay {
			out = append(out, caseCheck("case", d, &d.Cases[i], e.now))
		}
	}
	return out, nil
}
