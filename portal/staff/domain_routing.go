package staff

import (
	"bsmtpd/api/wire"
	"bsmtpd/portal/web"
)

// This file has the form for a domain's subdomains, fallback route and backup MX setting.

func newDomainRoutingForm(d wire.Domain, f web.Fields) *domainForm {
	return &domainForm{Title: "Routing options for " + string(d.Name), Current: "customers", Domain: d, Fields: f}
}

func showDomainRoutingForm(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	subdomains, backupMX, fallback := "", "", ""
	if d.BackupMX != nil && *d.BackupMX {
		backupMX = "yes"
	}
	if d.Subdomains != nil && *d.Subdomains {
		subdomains = "yes"
	}
	if d.FallbackRoute != nil {
		fallback = *d.FallbackRoute
	}
	return req.Render("domain-routing", newDomainRoutingForm(d, web.NewFields("subdomains", subdomains, "backup-mx", backupMX, "fallback", fallback)))
}

func setDomainRouting(req *web.Request) error {
	d, err := loadDomain(req)
	if err != nil {
		return err
	}
	patch := wire.DomainPatch{
		Subdomains:            web.IfChanged(req, "subdomains", req.Form("subdomains") != ""),
		BackupMX:              web.IfChanged(req, "backup-mx", req.Form("backup-mx") != ""),
		FallbackRoute:         web.IfChanged(req, "fallback", req.Form("fallback")),
		FallbackRoutePassword: req.HTTP.PostFormValue("fallback-password"),
	}
	put, err := req.API.SetDomain(req.Ctx, d.Name, patch)
	if err != nil {
		p := newDomainRoutingForm(d, req.PostedFields())
		return req.RenderFormError("domain-routing", p, &p.Fields, err, "fallback=fallback_route")
	}
	return confirmPut(req, domainPath(d.Login, d.Name), "Saved.", put)
}
