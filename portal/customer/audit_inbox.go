package customer

import (
	"encoding/json"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// describeInboxLinks describes the audit record of inbox links that were created, revoked or used.
func describeInboxLinks(req *web.Request, r *wire.AuditRecord) (out []string) {
	var links struct {
		Addresses []string
		Expires   time.Time
		From      string // the client's IP address
	}
	if json.Unmarshal([]byte(r.After), &links) != nil {
		return nil
	}
	out = append(out, strings.Join(links.Addresses, ", "))
	if r.Action == "inbox link add" {
		out = append(out, req.Text("inbox-links.until", "time", req.Site.Formatter(req.Lang).Timestamp(links.Expires)))
	}
	if links.From != "" {
		out = append(out, req.Text("audit.inbox-from", "ip", links.From))
	}
	return out
}
