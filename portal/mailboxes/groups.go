package mailboxes

import (
	"net/http"
	netmail "net/mail"
	"slices"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// groupsPage is the template data for the list of an account's groups, and for one of them.
type groupsPage struct {
	web.Frame
	Fields web.Fields

	Forwards []wire.Forward // the groups and the provider's forwards
	Group    mail.Address   // the group that is being edited; empty for the list
	Domains  []wire.Domain
}

// accountForwards returns the account's forwards without those of its users.
func accountForwards(req *web.Request) ([]wire.Forward, error) {
	forwards, err := web.All(req.API.Forwards(req.Ctx, req.Login(), web.ClientPage("", 0)))
	return slices.DeleteFunc(forwards, func(f wire.Forward) bool { return f.Kind == wire.ForwardUser }), err
}

// showGroups asks an owner to log in again before showing the form, so that the typed members are not lost.
func showGroups(req *web.Request) error {
	show := func(req *web.Request) error { return renderGroups(req, "") }
	if req.Me.Can("put-forward") {
		return web.RequireRecentLogin(show)(req)
	}
	return show(req)
}

// renderGroups shows the group that the request names, or else the list. If formError is not empty, the page shows it
// together with the posted values.
func renderGroups(req *web.Request, formError string) error {
	info, err := req.API.Account(req.Ctx, req.Login())
	if err != nil {
		return err
	}
	p := &groupsPage{Title: req.Text("groups.title"), Current: "settings", Fields: web.NewFields(), Domains: info.Domains}
	if p.Forwards, err = accountForwards(req); err != nil {
		return err
	}
	for _, f := range p.Forwards {
		if f.Kind != wire.ForwardGroup || string(f.From) != req.HTTP.FormValue("group") {
			continue
		}
		var members strings.Builder
		for _, to := range f.To {
			members.WriteString(string(to) + "\n")
		}
		p.Group = f.From
		p.Fields = web.NewFields("members", members.String())
	}
	for _, d := range info.Domains { // prefer a domain that is not forwarded as a whole, as an alias domain is
		isForwarded := slices.ContainsFunc(p.Forwards, func(f wire.Forward) bool { return string(f.From) == "@"+string(d.Name) })
		if p.Group == "" && !isForwarded {
			p.Fields = web.NewFields("domain", string(d.Name))
			break
		}
	}
	if formError == "" {
		return req.Render("groups", p)
	}
	p.Fields = req.PostedFields()
	p.Fields.Error = formError
	return req.RenderStatus("groups", http.StatusUnprocessableEntity, p)
}

// saveGroup replaces the members of the group that the form names, or else adds a group.
func saveGroup(req *web.Request) error {
	address := mail.Address(req.Form("group"))
	if address == "" {
		address = web.CompleteAddress(req.Form("name"), mail.Domain(req.Form("domain")))
		forwards, err := accountForwards(req)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(forwards, func(f wire.Forward) bool { return f.From == address }) {
			return renderGroups(req, req.Text("groups.error-exists"))
		}
	}
	group := wire.PutForward{Kind: wire.ForwardGroup}
	for line := range strings.Lines(req.Form("members")) {
		names, ok := parseMembers(line)
		if !ok {
			return renderGroups(req, req.Text("groups.error-line", "line", strings.Join(strings.Fields(line), " ")))
		}
		for _, name := range names {
			group.To = append(group.To, web.CompleteAddress(name, address.Domain()))
		}
	}
	if len(group.To) == 0 {
		return renderGroups(req, req.Text("groups.error-invalid"))
	}
	if err := req.API.PutForward(req.Ctx, string(address), group); err != nil {
		return renderGroupError(req, err)
	}
	forwards, err := accountForwards(req)
	if err != nil {
		return err
	}
	var skipped []string
	if i := slices.IndexFunc(forwards, func(f wire.Forward) bool { return f.From == address }); i >= 0 {
		for _, to := range forwards[i].Stopped {
			skipped = append(skipped, string(to))
		}
	}
	note := web.Note{Kind: "ok", Text: req.Text("groups.saved", "address", string(address))}
	if len(skipped) > 0 {
		note.Kind = "look"
		note.Advice = req.Text("groups.skipped", "members", strings.Join(skipped, ", "))
	}
	return req.RedirectWithNote(req.Base+"/groups", note)
}

// parseMembers returns the members in one line, which has either addresses, as a mail client may write them, or local
// parts separated by commas. It rejects other text, because a person's first name may be someone else's local part.
func parseMembers(line string) (members []string, ok bool) {
	line = strings.ReplaceAll(strings.TrimSpace(line), ";", ",")
	if strings.Contains(line, "<") {
		list, err := netmail.ParseAddressList(line)
		for _, a := range list {
			members = append(members, a.Address)
		}
		return members, err == nil
	}
	hasAddresses := strings.Contains(line, "@")
	for item := range strings.SplitSeq(line, ",") {
		words := strings.Fields(item)
		if len(words) > 1 && !hasAddresses {
			return nil, false
		}
		members = append(members, words...)
	}
	return members, !slices.ContainsFunc(members, func(m string) bool { return hasAddresses && !strings.Contains(m, "@") })
}

// renderGroupError shows the form again if the user can correct err.
func renderGroupError(req *web.Request, err error) error {
	switch mail.KindOf(err) {
	case mail.Invalid:
		return renderGroups(req, req.EnglishOr(err.Error(), "groups.error-invalid"))
	case mail.NotFound:
		return renderGroups(req, req.Text("groups.error-invalid"))
	case mail.Exists:
		return renderGroups(req, req.Text("groups.error-exists"))
	case mail.Limit:
		return renderGroups(req, req.Text("groups.error-limit"))
	}
	switch code := mail.CodeOf(err); code {
	case mail.CodeProviderOnly:
		return renderGroups(req, req.EnglishOr(err.Error(), "groups.error-exists"))
	case mail.CodeUpgradeIncomplete, mail.CodeForwardingLoop:
		return renderGroups(req, req.CodeText(code))
	}
	return err
}

func removeGroup(req *web.Request) error {
	if err := req.API.RemoveForwardOfKind(req.Ctx, req.Form("group"), wire.ForwardGroup); err != nil {
		return err
	}
	return req.Confirm(req.Base+"/groups", req.Text("groups.removed", "address", req.Form("group")))
}
