package customer

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// registerWebmail adds the webmail pages. The API restricts them to the customer. An emergency inbox has only
// the read-only pages and the compose form.
func registerWebmail(s *web.Site) {
	s.HandleUser("POST /mail/folders", addFolder)
	s.HandleUser("POST /mail/{folder}", actOnMessages)
	s.HandleUserOrInbox("GET /mail", showFolder)
	s.HandleUserOrInbox("GET /mail/write", showCompose)
	s.HandleUserOrInbox("POST /mail/write", submitCompose)
	s.HandleUserOrInbox("GET /mail/{folder}", requireVisibleFolder(showFolder))
	s.HandleUserOrInbox("GET /mail/{folder}/{uid}", requireVisibleFolder(showMessage))
	s.HandleUserOrInbox("GET /mail/{folder}/{uid}/html", showMessageFrame)
	s.HandleUserOrInbox("GET /mail/{folder}/{uid}/source", downloadSource)
	s.HandleUserOrInbox("GET /mail/{folder}/{uid}/files/{part}", downloadAttachment)
}

// Fixed folder IDs.
const (
	inboxID   = 1
	waitingID = 2 // the account's delivery queue
)

// startFolder returns the ID of the folder that webmail opens first.
func startFolder(req *web.Request) int64 {
	if req.InEmergencyInbox() {
		return waitingID
	}
	return inboxID
}

// requireVisibleFolder redirects the holder of an inbox link who requests any folder but the queue.
func requireVisibleFolder(h web.Handler) web.Handler {
	return func(req *web.Request) error {
		if req.InEmergencyInbox() && parseNumber(req.HTTP.PathValue("folder")) != waitingID {
			return req.RedirectToInbox()
		}
		return h(req)
	}
}

// parseNumber parses a folder ID, message UID or part number. It returns 0 if text is invalid.
func parseNumber(text string) int64 {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return int64(n)
}

// folderView is a folder with its display name.
type folderView struct {
	wire.MailFolder
	Label string
}

// IsWaiting reports whether the folder is the account's delivery queue.
func (f folderView) IsWaiting() bool { return f.Use == wire.UseWaiting }

// ConfirmsDelete reports whether deleting from the folder needs confirmation, because it is permanent or prevents
// delivery to the customer's server.
func (f folderView) ConfirmsDelete() bool { return f.IsWaiting() || f.Use == wire.UseTrash }

// IsDrafts reports whether the folder's messages can be edited.
func (f folderView) IsDrafts() bool { return f.Use == wire.UseDrafts }

// IsSentOrDrafts reports whether the folder holds messages that the customer wrote, that is, whether it is Sent or
// Drafts.
func (f folderView) IsSentOrDrafts() bool { return f.Use == wire.UseSent || f.Use == wire.UseDrafts }

// folderNav is the folder list and storage usage shown on the folder and message pages.
type folderNav struct {
	Usage   wire.Mailbox
	Folders []folderView
	Folder  folderView // the current folder
}

// Targets returns the folders to which messages can be moved from the current one.
func (n folderNav) Targets() []folderView {
	return slices.DeleteFunc(slices.Clone(n.Folders), func(f folderView) bool { return f.ID == n.Folder.ID || f.IsWaiting() })
}

// InJunk reports whether the current folder is the Junk folder.
func (n folderNav) InJunk() bool { return n.Folder.Use == wire.UseJunk }

// OffersSpam reports whether the current folder has a Spam button. In the queue, it would prevent delivery.
func (n folderNav) OffersSpam() bool {
	return !n.InJunk() && !n.Folder.IsWaiting() && !n.Folder.IsSentOrDrafts()
}

// loadFolders loads the account's folders. The current folder is the one in the path, or else the start folder.
func loadFolders(req *web.Request) (out folderNav, err error) {
	if out.Usage, err = req.API.Mailbox(req.Ctx, req.Login()); err != nil {
		return out, err
	}
	order := []string{wire.UseInbox, wire.UseWaiting, wire.UseDrafts, wire.UseSent, "archive", wire.UseJunk, wire.UseTrash, ""}
	for _, f := range out.Usage.Folders {
		view := folderView{f, f.Name}
		if strings.EqualFold(f.Name, f.Use) && slices.Contains(order, f.Use) { // translate the name unless the customer has renamed the folder
			view.Label = req.Text("folder." + f.Use)
		}
		if req.InEmergencyInbox() {
			view.Label = req.Text("inbox.title")
		}
		out.Folders = append(out.Folders, view)
	}
	slices.SortFunc(out.Folders, func(a, b folderView) int {
		return cmp.Or(slices.Index(order, a.Use)-slices.Index(order, b.Use), strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)))
	})
	id := parseNumber(cmp.Or(req.HTTP.PathValue("folder"), strconv.FormatInt(startFolder(req), 10)))
	i := slices.IndexFunc(out.Folders, func(f folderView) bool { return f.ID == id })
	if i < 0 {
		return out, web.NotFound()
	}
	out.Folder = out.Folders[i]
	return out, nil
}

func folderPath(req *web.Request, id int64) string { return fmt.Sprintf("%s/mail/%d", req.Base, id) }

// folderPage is the template data for the message list of a folder.
type folderPage struct {
	web.Frame
	folderNav
	wire.MailList
	Search, SearchField string
	Older, First        string // URLs of the next page and the first page
	Query               string // this page's query string, for returning to it after an action
	NewName             string // the submitted name of a folder that could not be created
}

// HasSpam reports whether a listed message is marked as spam.
func (p *folderPage) HasSpam() bool {
	return slices.ContainsFunc(p.MailList.Letters, func(l wire.MailSummary) bool { return l.Spam })
}

func showFolder(req *web.Request) error { return renderFolder(req, http.StatusOK, &folderPage{}) }

func renderFolder(req *web.Request, status int, p *folderPage) (err error) {
	if p.folderNav, err = loadFolders(req); err != nil {
		return err
	}
	p.Title, p.Current, p.Search, p.SearchField, p.Query = p.Folder.Label, "mail", req.Query("q"), req.Query("in"), req.HTTP.URL.RawQuery
	query := wire.MailQuery{Before: parseNumber(req.Query("after")), Words: p.Search, In: p.SearchField}
	if p.MailList, err = req.API.ListMail(req.Ctx, req.Login(), p.Folder.ID, query); err != nil {
		return err
	}
	q := req.HTTP.URL.Query()
	if q.Del("after"); query.Before != 0 {
		p.First = strings.TrimSuffix(folderPath(req, p.Folder.ID)+"?"+q.Encode(), "?")
	}
	if q.Set("after", strconv.FormatInt(p.Next, 10)); p.Next != 0 {
		p.Older = folderPath(req, p.Folder.ID) + "?" + q.Encode()
	}
	return req.RenderStatus("customer-folder", status, p)
}

func addFolder(req *web.Request) error {
	f, err := req.API.AddFolder(req.Ctx, req.Login(), req.Form("name"))
	errorKey := map[mail.Kind]string{mail.Exists: "folder.exists", mail.Invalid: "folder.no-name", mail.Limit: "folder.too-many"}[mail.KindOf(err)]
	switch {
	case err == nil:
		return req.Confirm(folderPath(req, f.ID), req.Text("folder.created"))
	case errorKey == "":
		return err
	}
	return renderFolder(req, http.StatusUnprocessableEntity, &folderPage{Note: &web.Note{Kind: "wrong", Text: req.Text(errorKey)}, NewName: req.Form("name")})
}

// confirmDeletePage is the template data for confirming a deletion that is permanent or prevents delivery.
type confirmDeletePage struct {
	web.Frame
	Folder      folderView
	UIDs        []int64
	Back, Query string
}

// actOnMessages flags, moves or deletes the checked messages, or the message being viewed.
func actOnMessages(req *web.Request) error {
	nav, err := loadFolders(req)
	if err != nil {
		return err
	}
	a := wire.MailAction{Action: req.Form("do"), To: parseNumber(req.Form("to")), UIDValidity: nav.Folder.UIDValidity}
	for _, uid := range req.HTTP.PostForm["uid"] {
		a.UIDs = append(a.UIDs, parseNumber(uid))
	}
	q, _ := url.ParseQuery(req.Form("back")) // keep the valid parameters
	returnURL := strings.TrimSuffix(folderPath(req, nav.Folder.ID)+"?"+q.Encode(), "?")
	switch {
	case len(a.UIDs) == 0:
		return req.Caution(returnURL, req.Text("quarantine.none-selected"))
	case req.Form("uid_validity") != "" && parseNumber(req.Form("uid_validity")) != int64(nav.Folder.UIDValidity): // the UIDs now name other messages
		return req.RedirectWithNote(returnURL, web.Note{Kind: "wrong", Text: req.Text("messages.renumbered")})
	case a.Action == "move" && a.To == 0:
		return req.Caution(req.Referrer(returnURL), req.Text("messages.no-folder"))
	case req.Form("sure") == "" && (a.Action == "delete" || a.Action == "trash" && nav.Folder.ConfirmsDelete()):
		return req.Render("customer-webmail-delete", &confirmDeletePage{web.Frame{Title: nav.Folder.Label, Current: "mail"}, nav.Folder, a.UIDs, returnURL, q.Encode()})
	}
	result, err := req.API.ActOnMail(req.Ctx, req.Login(), nav.Folder.ID, a)
	if errorKey := (map[mail.Kind]string{mail.Conflict: "messages.busy", mail.OverQuota: "messages.quota-exceeded"})[mail.KindOf(err)]; errorKey != "" {
		return req.RedirectWithNote(returnURL, web.Note{Kind: "wrong", Text: req.Text(errorKey)})
	}
	if err != nil {
		return err
	}
	if req.Form("stay") != "" {
		returnURL = fmt.Sprintf("%s/%d", folderPath(req, nav.Folder.ID), a.UIDs[0])
	}
	did := a.Action
	if did == "not_junk" {
		did = map[bool]string{true: "inbox", false: "unmark"}[nav.InJunk()]
	}
	n := web.Note{Kind: "ok", Text: req.Text("messages.did-"+did, "count", result.Done)}
	if nav.Folder.IsWaiting() && result.Done > 0 && !slices.Contains([]string{"seen", "unseen", "flag", "unflag", "unmark"}, did) {
		n.Text += " " + req.Text("messages.not-pushed", "count", result.Done)
	}
	if result.Done < len(a.UIDs) {
		n.Kind, n.Text = "look", n.Text+" "+req.Text("messages.rest")
	}
	return req.RedirectWithNote(returnURL, n)
}
