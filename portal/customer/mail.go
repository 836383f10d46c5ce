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

// mailPages are webmail. The API gives it to the customer alone.
func mailPages(s *web.Site) {
	s.HandleOwner("GET /mail", customerFolder)
	s.HandleOwner("POST /mail/folders", customerAddFolder)
	s.HandleOwner("GET /mail/write", customerWrite)
	s.HandleOwner("POST /mail/write", customerSend)
	s.HandleOwner("GET /mail/{folder}", customerFolder)
	s.HandleOwner("POST /mail/{folder}", customerSort)
	s.HandleOwner("GET /mail/{folder}/{uid}", customerLetter)
	s.HandleOwner("GET /mail/{folder}/{uid}/html", customerLetterFrame)
	s.HandleOwner("GET /mail/{folder}/{uid}/source", customerLetterSource)
	s.HandleOwner("GET /mail/{folder}/{uid}/files/{part}", customerLetterFile)
}

const inbox = 1 // its folder

// number reads that of a folder, a message or a part; 0: it is none.
func number(text string) int64 {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		return 0
	}
	return int64(n)
}

// folder is one as its customer knows it.
type folder struct {
	wire.MailFolder
	Called string
}

// IsWaiting reports the queue.
func (f folder) IsWaiting() bool { return f.Use == wire.UseWaiting }

// Asks says that deleting asks first there: it is for good, or keeps mail from his server.
func (f folder) Asks() bool { return f.IsWaiting() || f.Use == wire.UseTrash }

// IsOwn says that he has written what is in it.
func (f folder) IsOwn() bool { return f.Use == wire.UseSent || f.Use == wire.UseDrafts }

// shelves are what all pages of a folder have.
type shelves struct {
	Room    wire.Mailbox
	Folders []folder
	Folder  folder // of this page
}

// Targets are the folders to which mail can be moved from here.
func (s shelves) Targets() []folder {
	return slices.DeleteFunc(slices.Clone(s.Folders), func(f folder) bool { return f.ID == s.Folder.ID || f.IsWaiting() })
}

// loadFolders reads the folders; the path names one of them, or none for the inbox.
func loadFolders(v *web.Request) (out shelves, err error) {
	if out.Room, err = v.API.Mailbox(v.Ctx, v.Login()); err != nil {
		return out, err
	}
	order := []string{wire.UseInbox, wire.UseWaiting, wire.UseDrafts, wire.UseSent, "archive", "junk", wire.UseTrash, ""}
	for _, f := range out.Room.Folders {
		one := folder{f, f.Name}
		if strings.EqualFold(f.Name, f.Use) && slices.Contains(order, f.Use) { // he has not renamed it
			one.Called = v.Text("folder." + f.Use)
		}
		out.Folders = append(out.Folders, one)
	}
	slices.SortFunc(out.Folders, func(a, b folder) int {
		return cmp.Or(slices.Index(order, a.Use)-slices.Index(order, b.Use), strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)))
	})
	id := number(cmp.Or(v.HTTP.PathValue("folder"), strconv.Itoa(inbox)))
	i := slices.IndexFunc(out.Folders, func(f folder) bool { return f.ID == id })
	if i < 0 {
		return out, web.NotFound()
	}
	out.Folder = out.Folders[i]
	return out, nil
}

func folderPath(v *web.Request, id int64) string { return fmt.Sprintf("%s/mail/%d", v.Base, id) }

type folderPage struct {
	web.Frame
	shelves
	wire.Letters
	Words, In    string
	Older, First string // pages
	Query        string // of this page, for whoever comes back to it
	NewName      string // of a folder that could not be made
}

func customerFolder(v *web.Request) error { return showFolder(v, http.StatusOK, &folderPage{}) }

func showFolder(v *web.Request, status int, p *folderPage) (err error) {
	if p.shelves, err = loadFolders(v); err != nil {
		return err
	}
	p.Title, p.Current, p.Words, p.In, p.Query = p.Folder.Called, "mail", v.Query("q"), v.Query("in"), v.HTTP.URL.RawQuery
	of := wire.LetterQuery{Before: number(v.Query("after")), Words: p.Words, In: p.In}
	if p.Letters, err = v.API.Letters(v.Ctx, v.Login(), p.Folder.ID, of); err != nil {
		return err
	}
	q := v.HTTP.URL.Query()
	if q.Del("after"); of.Before != 0 {
		p.First = strings.TrimSuffix(folderPath(v, p.Folder.ID)+"?"+q.Encode(), "?")
	}
	if q.Set("after", strconv.FormatInt(p.Next, 10)); p.Next != 0 {
		p.Older = folderPath(v, p.Folder.ID) + "?" + q.Encode()
	}
	return v.RenderStatus("customer-folder", status, p)
}

func customerAddFolder(v *web.Request) error {
	f, err := v.API.AddFolder(v.Ctx, v.Login(), v.Form("name"))
	why := map[mail.Kind]string{mail.Exists: "folder.exists", mail.Invalid: "folder.no-name", mail.Limit: "folder.too-many"}[mail.KindOf(err)]
	switch {
	case err == nil:
		return v.RedirectWithNote(folderPath(v, f.ID), web.Note{Kind: "ok", Text: v.Text("folder.made")})
	case why == "":
		return err
	}
	return showFolder(v, http.StatusUnprocessableEntity, &folderPage{Frame: web.Frame{Note: &web.Note{Kind: "wrong", Text: v.Text(why)}}, NewName: v.Form("name")})
}

// discardPage asks before mail is lost, or kept from his server.
type discardPage struct {
	web.Frame
	Folder      folder
	UIDs        []int64
	Back, Query string
}

// customerSort does something with the messages that are ticked, or with the one that he reads.
func customerSort(v *web.Request) error {
	s, err := loadFolders(v)
	if err != nil {
		return err
	}
	a := wire.LetterAction{Action: v.Form("do"), To: number(v.Form("to"))}
	for _, uid := range v.HTTP.PostForm["uid"] {
		a.UIDs = append(a.UIDs, number(uid))
	}
	q, _ := url.ParseQuery(v.Form("back")) // as far as it is one
	back := strings.TrimSuffix(folderPath(v, s.Folder.ID)+"?"+q.Encode(), "?")
	switch {
	case len(a.UIDs) == 0:
		return v.RedirectWithNote(back, web.Note{Kind: "look", Text: v.Text("quarantine.none-picked")})
	case a.Action == "move" && a.To == 0:
		return v.RedirectWithNote(v.Referrer(back), web.Note{Kind: "look", Text: v.Text("messages.no-folder")})
	case v.Form("sure") == "" && (a.Action == "delete" || a.Action == "trash" && s.Folder.Asks()):
		return v.Render("customer-discard", &discardPage{web.Frame{Title: s.Folder.Called, Current: "mail"}, s.Folder, a.UIDs, back, q.Encode()})
	}
	done, err := v.API.ActOnLetters(v.Ctx, v.Login(), s.Folder.ID, a)
	if why := (map[mail.Kind]string{mail.Conflict: "messages.busy", mail.OverQuota: "messages.no-room"})[mail.KindOf(err)]; why != "" {
		return v.RedirectWithNote(back, web.Note{Kind: "wrong", Text: v.Text(why)})
	}
	if err != nil {
		return err
	}
	n := web.Note{Kind: "ok", Text: v.Text("messages.did-"+a.Action, "count", done.Done)}
	if s.Folder.IsWaiting() && done.Done > 0 && a.Action != "seen" && a.Action != "unseen" {
		n.Text += " " + v.Text("messages.not-pushed", "count", done.Done)
	}
	if done.Done < len(a.UIDs) {
		n.Kind, n.Text = "look", n.Text+" "+v.Text("messages.rest")
	}
	return v.RedirectWithNote(back, n)
}
