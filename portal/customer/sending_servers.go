package customer

import (
	"errors"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerSending(s *web.Site) {
	s.HandleOwner("GET /sending", func(req *web.Request) error { return renderSending(req, nil) })
	s.HandleOwner("POST /sending/secret", generateSecret)
	s.HandleOwner("POST /sending/address", addAddress)
	s.HandleOwner("POST /sending/account", addSendingAccount)
	s.HandleOwner("POST /sending/withdraw", withdrawRequest)
	s.HandleOwner("GET /sending/remove", confirmRemoveServer)
	s.HandleOwner("POST /sending/remove", removeServer)
}

// renderServerError shows an API error on the outbound mail page. English pages show the API's own text. Others use
// the catalog entry for the form and the kind of error.
func renderServerError(req *web.Request, form string, err error) error {
	kind := mail.KindOf(err)
	keys := map[mail.Kind]string{mail.Invalid: form + "-invalid", mail.Exists: form + "-exists", mail.Conflict: form + "-conflict", mail.Limit: "limit", mail.NotFound: "gone"}
	key, ok := keys[kind]
	if !ok {
		return err
	}
	text := req.ErrorText(err)
	if key = "sending.error-" + key; req.HasText(key) {
		text = req.EnglishOr(err.Error(), key)
	}
	return renderSending(req, &mail.Error{Kind: kind, Err: errors.New(text)})
}

func addAddress(req *web.Request) error {
	if req.Form("address") == "" {
		return renderSending(req, mail.Fail(mail.Invalid, req.Text("sending.error-address-invalid")))
	}
	added, err := req.API.AddRelayServer(req.Ctx, req.Login(), wire.AddRelayServer{Address: req.Form("address"), Note: req.Form("note")})
	if err != nil {
		return renderServerError(req, "address", err)
	}
	key := "sending.added"
	if added.Request != nil {
		key = "sending.requested"
	}
	return req.Confirm(req.Base+"/sending", req.Text(key, "server", added.Server))
}

// addSendingAccount creates a sending account. Like generateSecret, it shows the password only in the response.
func addSendingAccount(req *web.Request) error {
	if req.Form("name") == "" {
		return renderSending(req, mail.Fail(mail.Invalid, req.Text("sending.error-account-invalid")))
	}
	added, err := req.API.AddRelayServer(req.Ctx, req.Login(), wire.AddRelayServer{Name: req.Form("name")})
	if err != nil {
		return renderServerError(req, "account", err)
	}
	return renderSecret(req, *added.Password)
}

func withdrawRequest(req *web.Request) error {
	if err := req.API.WithdrawRelayRequest(req.Ctx, req.Login(), req.Form("request")); err != nil {
		return renderServerError(req, "withdraw", err)
	}
	return req.Confirm(req.Base+"/sending", req.Text("sending.withdrawn", "server", req.Form("request")))
}

// removeServerPage is the template data for confirming the removal of a server.
type removeServerPage struct {
	web.Frame
	Server string
}

func confirmRemoveServer(req *web.Request) error {
	name := strings.ToLower(req.Query("server"))
	for s, err := range req.API.RelayServers(req.Ctx, req.Login(), client.Page{}) {
		if err != nil {
			return err
		}
		if s.Server == name && !s.Added.IsZero() {
			return req.Render("customer-server-remove", &removeServerPage{web.Frame{Title: req.Text("sending.remove-title", "server", name), Current: "sending"}, name})
		}
	}
	return req.Redirect(req.Base + "/sending")
}

func removeServer(req *web.Request) error {
	if err := req.API.RemoveRelayServer(req.Ctx, req.Login(), req.Form("server")); err != nil {
		return renderServerError(req, "remove", err)
	}
	return req.Confirm(req.Base+"/sending", req.Text("sending.removed", "server", req.Form("server")))
}
