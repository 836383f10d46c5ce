package inbox

import (
	"encoding/base64"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// createdPage is the template data of the only page that shows new links. They are not stored, so the CSV file is part
// of the page, as a data URL.
type createdPage struct {
	page
	wire.InboxLinksCreated
	CSV string // in base64; empty for the link of one address
}

// Code returns the code in a link, for reading it out.
func (*createdPage) Code(link wire.NewInboxLink) string { return path.Base(link.URL) }

// CodePage returns the URL of the page on which the code of a link can be typed.
func (p *createdPage) CodePage(link wire.NewInboxLink) string {
	return strings.TrimSuffix(link.URL, "/"+p.Code(link))
}

func createLinks(req *web.Request) error {
	p := &createdPage{page: newPage(req)}
	request, err := postedRequest(req)
	if err != nil {
		return renderCreateError(req, err)
	}
	p.InboxLinksCreated, err = req.API.CreateInboxLinks(req.Ctx, p.Login, request)
	if err != nil {
		return renderCreateError(req, err)
	}
	if len(p.Links) == 0 {
		return req.Caution(p.PageURL, req.Text("inbox-links.nothing-waits"))
	}
	if request.Waiting {
		p.CSV = base64.StdEncoding.EncodeToString(linksCSV(p.Links, req.Site.Zone))
	}
	return req.Render("inbox-links-created", p)
}

// postedRequest returns the request in the posted form.
func postedRequest(req *web.Request) (wire.InboxLinkRequest, error) {
	days, err := strconv.Atoi(req.Form("days"))
	if err != nil {
		return wire.InboxLinkRequest{}, mail.InvalidField("days", "enter a number of days")
	}
	request := wire.InboxLinkRequest{Waiting: req.Form("waiting") != "", Days: days, Reason: req.Form("reason")}
	if request.Waiting {
		return request, nil
	}
	request.Address = req.Form("address")
	if request.Address == "" {
		return request, mail.InvalidField("address", "enter an email address")
	}
	return request, nil
}

func linksCSV(links []wire.NewInboxLink, zone *time.Location) []byte {
	rows := [][]string{{"address", "link", "expires", "waiting_messages"}}
	for _, link := range links {
		rows = append(rows, []string{string(link.Address), link.URL, link.Expires.In(zone).Format(time.DateTime), strconv.Itoa(link.Messages)})
	}
	return web.CSVFile(rows)
}

// renderCreateError shows the form again with the reason why no link was created. It returns other errors unchanged.
func renderCreateError(req *web.Request, err error) error {
	fields := req.PostedFields()
	switch code := mail.CodeOf(err); {
	case code == mail.CodeAddressNotPushed:
		fields.Error, fields.ErrorField = req.CodeText(code), "address"
	case code == mail.CodeTooManyInboxLinks:
		fields.Error = req.CodeText(code)
	case web.IsFieldError(err, "address"):
		fields.Error, fields.ErrorField = req.Text("inbox-links.error-address"), "address"
	case web.IsFieldError(err, "days"):
		fields.Error = req.Text("inbox-links.error-days", "max", wire.MaxInboxLinkDays)
	case req.IsStaff() && mail.KindOf(err) == mail.Conflict: // the API's text names the setting or command that helps
		fields.Error = err.Error()
	case code == mail.CodeAccountDisabled, code == mail.CodeAccountMoving, code == mail.CodeAccountMoved:
		fields.Error = req.CodeText(code)
	case code == mail.CodeUpgradeIncomplete:
		fields.Error = req.Text("inbox-links.error-upgrade")
	case mail.KindOf(err) == mail.Conflict:
		fields.Error = req.Text("inbox-links.error-not-set-up")
	default:
		return err
	}
	return renderLinks(req, http.StatusUnprocessableEntity, fields)
}
