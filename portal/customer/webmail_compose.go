package customer

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// composePage is the template data for writing a message.
type composePage struct {
	web.Frame
	wire.DraftMessage
	Error   string   // why the message was not sent or saved
	Details []string // the API's error text, or the refused files
	Field   string   // name of the invalid form field
	Saved   bool     // despite the error, the message was saved as a draft
	Back    string

	// FormID identifies the form of a new message, even after the browser has loaded it again. It is the key for sending.
	// Drafts get another key, because a bookmark may repeat it. It is empty while a saved draft is edited.
	FormID string

	mailbox wire.Mailbox
}

// MaxBytes returns the limit on the total size of the attachments.
func (p *composePage) MaxBytes() int64 {
	return cmp.Or(p.mailbox.MaxAttachmentBytes, wire.MaxDraftFileBytes)
}

// AttachmentValue returns the form value that keeps a file attached.
func (p *composePage) AttachmentValue(file wire.DraftFile) string { return attachmentValue(file) }

// OneLine returns an address list for an input field, which would drop its line breaks and so join two addresses.
func (p *composePage) OneLine(list string) string {
	return strings.Join(strings.FieldsFunc(list, func(r rune) bool { return r == '\r' || r == '\n' }), "; ")
}

// folderOrStart returns the path of the first folder that matches, or else that of the start folder.
func (p *composePage) folderOrStart(req *web.Request, match func(wire.MailFolder) bool) string {
	if i := slices.IndexFunc(p.mailbox.Folders, match); i >= 0 {
		return folderPath(req, p.mailbox.Folders[i].ID)
	}
	return folderPath(req, startFolder(req))
}

func (p *composePage) render(req *web.Request, status int) error {
	p.Title, p.Current, p.Back = req.Text("compose.title"), "mail", req.Base+"/mail"
	if p.UID != 0 {
		p.Title, p.Back = req.Text("compose.reply"), fmt.Sprintf("%s/%d", folderPath(req, p.Folder), p.UID)
	}
	if p.Forward {
		p.Title = req.Text("message.forward")
	}
	if p.Replaces.UID != 0 {
		p.Title, p.Back = req.Text("compose.edit"), p.draftsPath(req)
	}
	if req.InEmergencyInbox() {
		p.From = string(req.Me.Address)
	}
	return req.RenderStatus("customer-webmail-compose", status, p)
}

func (p *composePage) draftsPath(req *web.Request) string {
	return p.folderOrStart(req, func(f wire.MailFolder) bool { return f.Use == wire.UseDrafts })
}

// showCompose shows the form for a new message, a reply, a forward or a saved draft.
func showCompose(req *web.Request) (err error) {
	if q := req.HTTP.URL.Query(); !q.Has("form") {
		q.Set("form", web.NewFormID())
		return req.Redirect(req.Base + "/mail/write?" + q.Encode())
	}
	p := &composePage{}
	if p.mailbox, err = req.API.Mailbox(req.Ctx, req.Login()); err != nil {
		return err
	}
	ref := client.MailRef{Login: req.Login(), Folder: parseNumber(req.Query("folder")), UID: parseNumber(req.Query("uid"))}
	switch req.Query("mode") {
	case "edit":
		if p.DraftMessage, err = req.API.OpenDraft(req.Ctx, ref); mail.KindOf(err) == mail.NotFound {
			return req.Caution(p.draftsPath(req), req.Text("compose.draft-gone"))
		}
	case "forward":
		p.DraftMessage, err = req.API.ForwardDraft(req.Ctx, ref)
		p.Text = "\n\n" + translateForward(req, stripControls(p.Text))
	default:
		p.Draft, err = replyDraft(req, ref)
	}
	if mail.KindOf(err) == mail.NotFound {
		return req.RedirectWithNote(req.Base+"/mail", goneNote(req))
	} else if err != nil {
		return err
	}
	if p.Replaces.UID == 0 {
		p.FormID = req.Query("form")
	}
	return p.render(req, http.StatusOK)
}

// replyDraft returns a reply to a message, or a new message if ref.UID is 0.
func replyDraft(req *web.Request, ref client.MailRef) (wire.Draft, error) {
	d, err := req.API.Draft(req.Ctx, ref, req.Query("all") != "")
	if err != nil || d.Text == "" {
		return d, err
	}
	msg, err := req.API.MailMessage(req.Ctx, ref)
	d.Text = "\n\n" + attributionLine(req, &msg.MailSummary) + "\n" + stripControls(d.Text)
	return d, err
}

// attributionLine returns the line that introduces the quoted text in a reply. It uses the full date, because the
// reply may be read much later.
func attributionLine(req *web.Request, msg *wire.MailSummary) string {
	author := msg.From.Address
	if msg.From.Name != "" {
		author = msg.From.Name + " <" + author + ">"
	}
	if author == "" {
		return req.Text("compose.quote")
	}
	arrived := msg.Arrived.In(req.Site.Zone)
	day := fmt.Sprintf("%d %s %d", arrived.Day(), web.Months[req.Lang][arrived.Month()-1], arrived.Year())
	return req.Text("compose.wrote", "day", day, "hour", arrived.Format("15:04"), "who", web.Sanitize(author))
}

// translateForward translates the summary of the original's header at the start of a forward.
func translateForward(req *web.Request, text string) string {
	summary, body, _ := strings.Cut(text, "\n\n")
	return strings.NewReplacer(wire.ForwardedLine, "-------- "+req.Text("compose.forwarded")+" --------",
		"\nFrom:", "\n"+req.Text("message.from")+":", "\nDate:", "\n"+req.Text("message.date")+":",
		"\nSubject:", "\n"+req.Text("messages.in-subject")+":", "\nTo:", "\n"+req.Text("message.to")+":").Replace(summary) + "\n\n" + body
}

// submitCompose sends or saves the composed message. On any error, it shows the form again with the user's input.
// It also tries to save a message that was not sent, because uploads stay on one node for a limited time. An
// emergency inbox has no drafts.
func submitCompose(req *web.Request) error {
	p := &composePage{}
	p.mailbox, _ = req.API.Mailbox(req.Ctx, req.Login()) // if this fails, so does the call below, which keeps the input
	form, err := readComposeForm(req, p.MaxBytes())
	if err != nil {
		return err
	}
	p.DraftMessage, p.FormID = form.draft(), form.value("form")
	outgoing := p.DraftMessage
	outgoing.Key = cmp.Or(p.FormID, p.Key)
	status, action := http.StatusUnprocessableEntity, form.value("do")
	saves := action == "save" || action == "attach"
	switch {
	case len(form.refused) > 0:
		p.Error, p.Details, p.Field = req.Text("compose.files-refused"), form.refused, "attachments"
	case saves && req.InEmergencyInbox(): // the form keeps the uploaded files
		status = http.StatusOK
	case saves:
		saved, err := req.API.SaveDraft(req.Ctx, req.Login(), p.DraftMessage)
		if err == nil {
			target := fmt.Sprintf("%s/mail/write?folder=%d&uid=%d&mode=edit", req.Base, saved.Folder, saved.UID)
			if action == "attach" {
				target += "#attachments"
			}
			return req.Confirm(target, req.Text("compose.saved"))
		}
		p.explain(req, err)
		if p.Error = req.Text("compose.not-saved"); mail.KindOf(err) == mail.OverQuota {
			p.Error, p.Details = req.Text("compose.not-saved-full"), nil
		}
		return p.render(req, wire.StatusOf(mail.KindOf(err)))
	case req.WasSubmitted(outgoing.Key): // the API would take it for a new message if anything has changed
		return p.renderAlreadySent(req)
	default:
		sent, err := req.API.SendDraft(req.Ctx, req.Login(), outgoing)
		if sent.Again {
			return p.renderAlreadySent(req)
		}
		if err == nil {
			req.MarkSubmitted(outgoing.Key)
			return req.RedirectWithNote(p.folderOrStart(req, func(f wire.MailFolder) bool { return f.ID == p.Folder }), sentNote(req, sent))
		}
		p.explain(req, err)
		status = wire.StatusOf(mail.KindOf(err))
	}
	if !form.truncated && !req.InEmergencyInbox() { // part of a form must not replace a whole draft
		if saved, err := req.API.SaveDraft(req.Ctx, req.Login(), p.DraftMessage); err == nil {
			p.Saved, p.Key, p.Replaces = true, saved.Key, saved.DraftRef
		}
	}
	return p.render(req, status)
}

// renderAlreadySent shows the form again with a new ID, so that the user can send the text deliberately.
func (p *composePage) renderAlreadySent(req *web.Request) error {
	p.Note = &web.Note{Kind: "look", Text: req.Text("compose.already-sent")}
	p.FormID = web.NewFormID()
	p.Replaces = wire.DraftRef{}
	return p.render(req, http.StatusConflict)
}

func sentNote(req *web.Request, sent wire.DraftSent) web.Note {
	n := web.Note{Kind: "ok", Text: req.Text("compose.sent")}
	if req.InEmergencyInbox() {
		n.Text = req.Text("inbox.sent")
	}
	if sent.NoCopy != "" {
		n.Kind, n.Text = "look", n.Text+" "+req.Text("compose.no-copy", "why", req.EnglishOr(sent.NoCopy, "compose.no-copy-why"))
	}
	return n
}

// explain describes on the page why the API did not send the message.
func (p *composePage) explain(req *web.Request, err error) {
	if code := mail.CodeOf(err); code == mail.CodeInboxSendLimit || code == mail.CodeInboxCopyOverQuota {
		p.Error = req.CodeText(code)
		return
	}
	kind, field := mail.KindOf(err), mail.FieldOf(err)
	switch {
	case kind == mail.Invalid && slices.Contains([]string{"from", "to", "cc", "bcc", "subject", "text", "attachments"}, field):
		p.Error, p.Field = req.Text("compose.wrong-"+field), field
	case kind == mail.Invalid || kind == mail.Denied:
		p.Error = req.Text("compose.refused")
	case kind == mail.Limit:
		p.Error = req.Text("compose.later")
	default:
		p.Error = req.Text("compose.unsure")
	}
	p.Details = []string{p.sendErrorDetail(req, err)}
}

// sendErrorDetail returns the reason why the API did not send the message, in the page's language.
func (p *composePage) sendErrorDetail(req *web.Request, err error) string {
	invalid, ok := errors.AsType[*mail.FieldError](err)
	switch code := mail.CodeOf(err); {
	case code == mail.CodeSubmissionRejected:
		return req.TranslateReply(err.Error())
	case !ok:
	case code == mail.CodeAddressSyntax:
		return req.CodeText(code, "text", invalid.Value)
	case code == mail.CodeAttachmentMissing:
		return req.CodeText(code, "name", invalid.Value)
	case invalid.Field == "to":
		return req.Text("compose.recipients-limit", "max", wire.MaxDraftRecipients)
	case invalid.Field == "attachments":
		return req.Text("compose.files-limit", "max", wire.MaxDraftFiles, "size", req.Site.Formatter(req.Lang).Size(p.MaxBytes()))
	}
	return errorDetail(req, err)
}

// errorDetail returns the text of an API error in the page's language.
func errorDetail(req *web.Request, err error) string {
	return req.EnglishOr(req.PublicErrorText(err), web.ErrorKeys[mail.KindOf(err).String()])
}
