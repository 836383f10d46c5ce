package filter

import (
	"slices"
	"strings"

	"bsmtpd/filter/policy"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/reportmail"
)

// prepareDMARCReport keeps the DMARC result and the verdicts of an inbound message until Finish. A message with
// several recipients counts once, with the mildest verdict.
func (sc *messageScan) prepareDMARCReport(outcomes []policy.Outcome) {
	if sc.config.DMARCReports == "" || sc.filter.deps.ReportDMARC == nil || sc.authResult == nil ||
		sc.client.Submitter != "" || !sc.clientIP.IsValid() || sc.isReportTraffic() {
		return
	}
	sc.handling = &msgauth.Handling{Client: sc.clientIP, Report: sc.authResult, Action: msgauth.PolicyQuarantine, MailingList: sc.view.Header.Get("List-Id") != ""}
	if slices.ContainsFunc(outcomes, func(o policy.Outcome) bool { return o.Verdict == policy.Accept }) {
		sc.handling.Action = msgauth.PolicyNone
	}
}

// isReportTraffic reports whether the message is a DMARC or TLS report, or a response to one. Two servers that counted
// those would send each other reports forever. Only authenticated mail may have text before the subject of a report,
// or a forger could hide any message from the reports.
func (sc *messageScan) isReportTraffic() bool {
	at := strings.Index(strings.ToLower(sc.view.Header.Get("Subject")), strings.ToLower(reportmail.SubjectPrefix))
	return at == 0 || at > 0 && sc.auth.DMARC.Result == msgauth.Pass ||
		!slices.ContainsFunc(sc.rcpts, func(r recipient) bool {
			return !strings.EqualFold(string(r.addr), string(sc.config.DMARCReportSender()))
		})
}

// Finish counts the message for DMARC aggregate reports, once it has been queued or permanently rejected. It must not
// be called for a deferred message, which the client will send again.
func (tx *Transaction) Finish(queued bool) {
	h := tx.handling
	if h == nil {
		return
	}
	if tx.handling = nil; !queued {
		h.Action = msgauth.PolicyReject
	}
	tx.filter.deps.ReportDMARC(*h)
}
