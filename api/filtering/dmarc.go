package filtering

import (
	"context"
	"log/slog"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// DMARCReporter gives access to the DMARC aggregate reports of all nodes.
type DMARCReporter interface {
	// List returns the reports for a policy domain, or all reports if domain is empty.
	List(ctx context.Context, domain mail.Domain) wire.DMARCReports
	// SendNow ends the current reporting period and makes all pending reports due.
	SendNow(ctx context.Context) wire.DMARCReports
}

// DMARCHandler serves the endpoints for outgoing DMARC aggregate reports.
type DMARCHandler struct {
	Reporter DMARCReporter // may be nil
	Log      *slog.Logger
}

var errNoReporter = mail.Fail(mail.Conflict, "this server does not support DMARC reports")

// Register adds the handler's endpoints to the API.
func (h *DMARCHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "filter")
	g.WithFreshness(endpoint.AllowStale).WithReadScope().Handle("GET", "/dmarc/reports", "list-dmarc-reports",
		"List the pending and recently sent DMARC aggregate reports of all nodes", h.list)
	g.Handle("POST", "/dmarc/reports/send", "send-dmarc-reports", "End the reporting period and send all pending DMARC aggregate reports", h.send)
}

func (h *DMARCHandler) list(ctx context.Context, in *struct {
	Domain string `query:"domain" doc:"list only the reports for this policy domain"`
}) (*endpoint.Response[wire.DMARCReports], error) {
	if h.Reporter == nil {
		return nil, errNoReporter
	}
	var domain mail.Domain
	if in.Domain != "" {
		var err error
		if domain, err = endpoint.ParseDomain(in.Domain); err != nil {
			return nil, err
		}
	}
	return endpoint.Respond(h.Reporter.List(ctx, domain)), nil
}

func (h *DMARCHandler) send(ctx context.Context, _ *struct{}) (*endpoint.Response[wire.DMARCReports], error) {
	if h.Reporter == nil {
		return nil, errNoReporter
	}
	h.Log.Info("sending DMARC reports on request", "by", endpoint.CallerOf(ctx).Name)
	return endpoint.Respond(h.Reporter.SendNow(ctx)), nil
}
