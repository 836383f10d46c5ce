package staff

import (
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

const (
	requestsPath     = "/senders/requests"
	maxRequestsShown = 500
)

// requestsPage is the template data of the list of customers' pending requests for sending servers.
type requestsPage struct {
	web.Frame
	Requests []wire.RelayRequest
	Pager    web.Pager
}

func showRelayRequests(req *web.Request) (err error) {
	p := &requestsPage{Title: "Sending server requests", Current: "dashboard"}
	if p.Requests, p.Pager, err = web.Paginate(req, requestsPath, req.API.PendingRelayRequests(req.Ctx), maxRequestsShown); err != nil {
		return err
	}
	return req.Render("server-requests", p)
}

func confirmRelayDecision(req *web.Request, formErr error) error {
	login, address, decision := mail.Login(req.HTTP.PathValue("login")), req.HTTP.FormValue("address"), req.HTTP.FormValue("decision")
	p := &confirmationPage{Current: "customers", Action: customerPath(login) + "/relay/decide", Back: requestsPath,
		Hidden: [][2]string{{"address", address}, {"decision", decision}}, Reason: "Reason (sent to the customer)"}
	switch decision {
	case "approve":
		p.Heading, p.Label, p.Undo = "Approve "+address+" for "+string(login)+"?", "Approve request", "Remove the server."
		p.Effects = []string{"Every client at this address can then send mail as this customer, without a password. Do not approve an address that others share, such as that of a web host, a mail provider or a NAT gateway.", "The customer is notified."}
	case "refuse":
		p.Heading, p.Label, p.Undo = "Refuse "+address+" for "+string(login)+"?", "Refuse request", "Approve the request on the customer’s outbound mail page."
		p.Effects, p.ReasonRequired = []string{"The one-time code stops working, and the customer cannot request this address again for 30 days.", "The customer is notified."}, true
	default:
		return web.NotFound()
	}
	return renderConfirmation(req, p, formErr)
}

func showRelayDecision(req *web.Request) error { return confirmRelayDecision(req, nil) }

func decideRelayRequest(req *web.Request) error {
	decision := wire.RelayDecision{Decision: req.Form("decision"), Reason: req.Form("reason")}
	if err := req.API.DecideRelayRequest(req.Ctx, mail.Login(req.HTTP.PathValue("login")), req.Form("address"), decision); err != nil {
		return confirmRelayDecision(req, err)
	}
	return req.Confirm(requestsPath, "Request for "+req.Form("address")+" "+decision.Decision+"d. The customer is notified.")
}
