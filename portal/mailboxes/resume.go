package mailboxes

import (
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerResume adds the targets of the template forward-resume, for owners, users and operators.
func registerResume(s *web.Site) {
	s.HandleOwner("POST /groups/resume", func(req *web.Request) error { return resume(req, req.Base+"/groups") })
	s.HandleUser("POST /forward/resume", func(req *web.Request) error { return resume(req, req.Base+"/forward") })
	s.HandleStaffForm("resume-forward", "/customers/{login}/forwards/resume", nil, func(req *web.Request) error {
		return resume(req, "/customers/"+url.PathEscape(req.HTTP.PathValue("login"))+"/forwards")
	})
}

// resume resumes a removed destination of a forward, and returns to the page at back.
func resume(req *web.Request, back string) error {
	to := req.Form("to")
	request := wire.ResumeForward{To: []mail.Address{mail.Address(to)}, Kind: req.Form("kind")}
	_, err := req.API.ResumeForward(req.Ctx, req.Form("from"), request)
	if kind := mail.KindOf(err); kind == mail.Invalid || kind == mail.Conflict {
		return req.Caution(back, req.Text("forward.resume-failed", "address", to))
	}
	if err != nil {
		return err
	}
	return req.Confirm(back, req.Text("forward.resumed", "address", to))
}
