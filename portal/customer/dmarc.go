package customer

import (
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// addDMARC adds the DMARC record to a domain's DNS table. It is advice, so the domain does not need a change for it.
func addDMARC(req *web.Request, view *domainView) {
	check := view.DNS.DMARC
	if check == nil {
		return
	}
	row := dnsRecord{Kind: "TXT (DMARC)", Name: check.Name, Found: strings.Join(check.Found, "\n"), State: "repair"}
	switch {
	case check.Applies():
		row.State = "ok"
	case check.Verdict == wire.DMARCUnknown:
		row.State = "unknown"
	case check.Suggested != nil:
		row.State, row.Expected = "suggested", check.Suggested.Text
	}
	view.Records = append(view.Records, row)
	if advice, known := req.DMARCAdvice(check); known {
		view.Consequences = append(view.Consequences, advice)
	}
}
