package portal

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
)

// mailPages are webmail. The API gives it to the customer alone.
func (s *Server) mailPages() {
	s.owner("GET /mail", customerFolder)
	s.owner("POST /mail/folders", customerAddFolder)
	s.owner("GET /mail/write", customerWrite)
	s.owner("POST /mail/write", customerSend)
	s.owner("GET /mail/{folder}", customerFolder)
	s.owner("POST /mail/{folder}", customerSort)
	s.owner("GET /mail/{folder}/{uid}", customerLetter)
	s.owner("GET /mail/{folder}/{uid}/html", customerLetterFrame)
	s.owner("GET /mail/{folder}/{uid}/source", customerLetterSource)
	s.owner("GET /mail/{folder}/{uid}/files/{part}", customerLetterFile)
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

// shelves reads the folders; the path names one of them, or none for the inbox.
func (v *visit) shelves() (out shelves, err error) {
	if out.Room, err = v.api.Mailbox(v.ctx, v.login()); err != nil {
		return out, err
	}
	order := []string{wire.UseInbox, wire.UseWaiting, wire.UseDrafts, wire.UseSent, "archive", "junk", wire.UseTrash, ""}
	for _, f := range out.Room.Folders {
		one := folder{f, f.Name}
		if strings.EqualFold(f.Name, f.Use) && slices.Contains(order, f.Use) { // he has not renamed it
			one.Called = v.say("folder." + f.Use)
		}
		out.Folders = append(out.Folders, one)
	}
	slices.SortFunc(out.Folders, func(a, b folder) int {
		return cmp.Or(slices.Index(order, a.Use)-slices.Index(order, b.Use), strings.Compare(strings.ToLower(a.Name), strings.ToLower(b.Name)))
	})
	id := number(cmp.Or(v.r.PathValue("folder"), strconv.Itoa(inbox)))
	i := slices.IndexFunc(out.Folders, func(f folder) bool { return f.ID == id })
	if i < 0 {
		return out, noPage()
	}
	out.Folder = out.Folders[i]
	return out, nil
}

func (v *visit) folderPath(id int64) string { return fmt.Sprintf("%s/mail/%d", v.base, id) }

type folderPage struct {
	Frame
	shelves
	wire.Letters
	Words, In    string
	Older, First string // pages
	Query        string // of this page, for whoever comes back to it
	NewName      string // of a folder that could not be made
}

func customerFolder(v *visit) error { return v.showFolder(http.StatusOK, &folderPage{}) }

func (v *visit) showFolder(status int, p *folderPage) (err error) {
	if p.shelves, err = v.shelves(); err != nil {
		return err
	}
	p.Title, p.Current, p.Words, p.In, p.Query = p.Folder.Called, "mail", v.query("q"), v.query("in"), v.r.URL.RawQuery
	of := wire.LetterQuery{Before: number(v.query("after")), Words: p.Words, In: p.In}
	if p.Letters, err = v.api.Letters(v.ctx, v.login(), p.Folder.ID, of); err != nil {
		return err
	}
	q := v.r.URL.Query()
	if q.Del("after"); of.Before != 0 {
		p.First = strings.TrimSuffix(v.folderPath(p.Folder.ID)+"?"+q.Encode(), "?")
	}
	if q.Set("after", strconv.FormatInt(p.Next, 10)); p.Next != 0 {
		p.Older = v.folderPath(p.Folder.ID) + "?" + q.Encode()
	}
	return v.showAs("customer-folder", status, p)
}

func customerAddFolder(v *visit) error {
	f, err := v.api.AddFolder(v.ctx, v.login(), v.form("name"))
	why := map[mail.Kind]string{mail.Exists: "folder.exists", mail.Invalid: "folder.no-name", mail.Limit: "folder.too-many"}[mail.KindOf(err)]
	switch {
	case err == nil:
		return v.did(v.folderPath(f.ID), Note{Kind: "ok", Text: v.say("folder.made")})
	case why == "":
		return err
	}
	return v.showFolder(http.StatusUnprocessableEntity, &folderPage{Frame: Frame{Note: &Note{Kind: "wrong", Text: v.say(why)}}, NewName: v.form("name")})
}

// discardPage asks before mail is lost, or kept from his server.
type discardPage struct {
	Frame
	Folder      folder
	UIDs        []int64
	Back, Query string
}

// customerSort does something with the messages that are ticked, or with the one that he reads.
func customerSort(v *visit) error {
	s, err := v.shelves()
	if err != nil {
		return err
	}
	a := wire.LetterAction{Action: v.form("do"), To: number(v.form("to"))}
	for _, uid := range v.r.PostForm["uid"] {
		a.UIDs = append(a.UIDs, number(uid))
	}
	q, _ := url.ParseQuery(v.form("back")) // as far as it is one
	back := strings.TrimSuffix(v.folderPath(s.Folder.ID)+"?"+q.Encode(), "?")
	switch {
	case len(a.UIDs) == 0:
		return v.did(back, Note{Kind: "look", Text: v.say("quarantine.none-picked")})
	case a.Action == "move" && a.To == 0:
		return v.did(v.before(back), Note{Kind: "look", Text: v.say("messages.no-folder")})
	case v.form("sure") == "" && (a.Action == "delete" || a.Action == "trash" && s.Folder.Asks()):
		return v.show("customer-discard", &discardPage{Frame{Title: s.Folder.Called, Current: "mail"}, s.Folder, a.UIDs, back, q.Encode()})
	}
	done, err := v.api.ActOnLetters(v.ctx, v.login(), s.Folder.ID, a)
	if why := (map[mail.Kind]string{mail.Conflict: "messages.busy", mail.OverQuota: "messages.no-room"})[mail.KindOf(err)]; why != "" {
		return v.did(back, Note{Kind: "wrong", Text: v.say(why)})
	}
	if err != nil {
		return err
	}
	n := Note{Kind: "ok", Text: v.say("messages.did-"+a.Action, "count", done.Done)}
	if s.Folder.IsWaiting() && done.Done > 0 && a.Action != "seen" && a.Action != "unseen" {
		n.Text += " " + v.say("messages.not-pushed", "count", done.Done)
	}
	if done.Done < len(a.UIDs) {
		n.Kind, n.Text = "look", n.Text+" "+v.say("messages.rest")
	}
	return v.did(back, n)
}
