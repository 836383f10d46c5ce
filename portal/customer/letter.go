package customer

import (
	"cmp"
	"fmt"
	"io"
	"mime"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// place is the message that the path names.
func place(v *web.Request) (client.Place, error) {
	at := client.Place{Login: v.Login(), Folder: number(v.HTTP.PathValue("folder")), UID: number(v.HTTP.PathValue("uid"))}
	if at.Folder == 0 || at.UID == 0 {
		return at, web.NotFound()
	}
	return at, nil
}

type letterPage struct {
	web.Frame
	shelves
	Mail     wire.Letter
	Here     string    // its path
	Text     []passage // where it is shown as text
	AsPage   bool
	Pictures bool // from elsewhere are wanted
}

func customerLetter(v *web.Request) error {
	at, err := place(v)
	if err != nil {
		return err
	}
	p := &letterPage{Here: fmt.Sprintf("%s/%d", folderPath(v, at.Folder), at.UID), Pictures: v.Query("pictures") != ""}
	if p.shelves, err = loadFolders(v); err != nil {
		return err
	}
	if p.Mail, err = v.API.Letter(v.Ctx, at); mail.KindOf(err) == mail.NotFound {
		return v.RedirectWithNote(folderPath(v, at.Folder), web.Note{Kind: "look", Text: v.Text("message.gone")})
	} else if err != nil {
		return err
	}
	// A browser that fetches a page in case it is wanted has not read it.
	if !p.Mail.Seen && v.HTTP.Method == http.MethodGet && v.HTTP.Header.Get("Sec-Purpose") == "" {
		// He reads it also while nothing can be changed.
		_, _ = v.API.ActOnLetters(v.Ctx, at.Login, at.Folder, wire.LetterAction{Action: "seen", UIDs: []int64{at.UID}})
	}
	p.Title, p.Current = cmp.Or(p.Mail.Subject, v.Text("quarantine.no-subject")), "mail"
	if p.AsPage = p.Mail.HTML && v.Query("text") == ""; p.AsPage {
		v.Writer.Header().Set("Content-Security-Policy", web.ContentSecurityPolicy+"; frame-src 'self'")
	} else {
		p.Text = passages(p.Mail.Text)
	}
	return v.Render("customer-letter", p)
}

// passage is a piece of a plain text.
type passage struct {
	Text string
	Link bool
}

var aLink = regexp.MustCompile(`https?://[^\s<>"]*[^\s<>".,;:!?)\]']`)

const maxLinks = 1000 // of one text; those behind them are text

// passages finds the links in a text.
func passages(text string) (out []passage) {
	text, at := lines(text), 0
	for _, l := range aLink.FindAllStringIndex(text, maxLinks) {
		out, at = append(out, passage{text[at:l[0]], false}, passage{text[l[0]:l[1]], true}), l[1]
	}
	return append(out, passage{Text: text[at:]})
}

// lines is plain for a whole text. It keeps what joins letters: some languages need that.
func lines(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return -1
		}
		return r
	}, text)
}

// customerLetterFrame is what stands in the frame. Its policy holds also for who opens it by itself.
func customerLetterFrame(v *web.Request) error {
	at, err := place(v)
	if err != nil {
		return err
	}
	h, pictures := v.Writer.Header(), v.Query("pictures") != ""
	h.Set("Content-Security-Policy", wire.LetterPolicy(pictures)) // an error is read in the frame, too
	page, err := v.API.LetterPage(v.Ctx, at, pictures)
	if err != nil {
		return err
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Referrer-Policy", "no-referrer")
	return pass(v, page)
}

func customerLetterSource(v *web.Request) error {
	at, err := place(v)
	if err != nil {
		return err
	}
	download, err := v.API.LetterSource(v.Ctx, at)
	return save(v, download, err)
}

func customerLetterFile(v *web.Request) error {
	at, err := place(v)
	part := number(v.HTTP.PathValue("part"))
	if err != nil || part == 0 {
		return web.NotFound()
	}
	download, err := v.API.LetterFile(v.Ctx, at, part)
	return save(v, download, err)
}

// save answers with a file, which no browser shows.
func save(v *web.Request, file client.Download, err error) error {
	if err != nil {
		return err
	}
	v.Writer.Header().Set("Content-Type", "application/octet-stream")
	v.Writer.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": file.Name}))
	return pass(v, file)
}

// pieceTime is how long a browser may take over each piece of a file: all of a large one takes longer than a page may.
const pieceTime = time.Minute

// pass hands on an answer while it comes. Where that ends early the connection does, so that nobody keeps half a file.
func pass(v *web.Request, from io.ReadCloser) error {
	defer from.Close()
	rc := http.NewResponseController(v.Writer)
	for {
		rc.SetWriteDeadline(time.Now().Add(pieceTime))
		if _, err := io.CopyN(v.Writer, from, 32<<10); err == io.EOF {
			return nil
		} else if err != nil {
			panic(http.ErrAbortHandler)
		}
	}
}

type writePage struct {
	web.Frame
	wire.Draft
	Wrong, Said string // why it was not sent, and the API's words for that
	Field       string // which of them is wrong
	Back        string
}

func showDraft(v *web.Request, status int, p *writePage) error {
	p.Title, p.Current, p.Back = v.Text("write.title"), "mail", v.Base+"/mail"
	if p.UID != 0 {
		p.Title, p.Back = v.Text("write.answer"), fmt.Sprintf("%s/%d", folderPath(v, p.Folder), p.UID)
	}
	return v.RenderStatus("customer-write", status, p)
}

func customerWrite(v *web.Request) error {
	to := client.Place{Login: v.Login(), Folder: number(v.Query("folder")), UID: number(v.Query("uid"))}
	d, err := v.API.Draft(v.Ctx, to, v.Query("all") != "")
	if err != nil {
		return err
	}
	if d.Text != "" {
		l, err := v.API.Letter(v.Ctx, to)
		if err != nil {
			return err
		}
		d.Text = "\n\n" + wrote(v, &l.LetterHead) + "\n" + lines(d.Text)
	}
	return showDraft(v, http.StatusOK, &writePage{Draft: d})
}

// wrote is the line above a quotation. It is read on other days, so it has the whole date.
func wrote(v *web.Request, l *wire.LetterHead) string {
	who := l.From.Address
	if l.From.Name != "" {
		who = l.From.Name + " <" + who + ">"
	}
	if who == "" {
		return v.Text("write.quote")
	}
	at := l.Arrived.In(v.Site.Zone)
	day := fmt.Sprintf("%d %s %d", at.Day(), web.Months[v.Lang][at.Month()-1], at.Year())
	return v.Text("write.wrote", "day", day, "hour", at.Format("15:04"), "who", web.Plain(who))
}

// customerSend gives the form back as it was typed, whatever keeps the message from leaving.
func customerSend(v *web.Request) error {
	d := wire.Draft{Key: v.Form("key"), From: v.Form("from"), To: v.Form("to"), Cc: v.Form("cc"), Subject: v.Form("subject"),
		Text: v.HTTP.PostFormValue("text"), References: v.Form("references"), Folder: number(v.Form("folder")), UID: number(v.Form("uid"))}
	sent, err := v.API.SendLetter(v.Ctx, v.Login(), d)
	if err != nil {
		kind := mail.KindOf(err)
		p := &writePage{Draft: d, Wrong: v.Text("write.later"), Said: v.EnglishOr(v.PublicErrorText(kind, err), web.ErrorKeys[kind.String()])}
		if kind != mail.Other && kind != mail.Broken && web.SMTPReply.MatchString(err.Error()) {
			p.Said = v.LocalReply(err.Error())
		}
		switch field, _, _ := strings.Cut(err.Error(), ": "); {
		case kind == mail.Invalid && (field == "from" || field == "to" || field == "cc"):
			p.Wrong, p.Field = v.Text("write.wrong-"+field), field
		case kind == mail.Invalid || kind == mail.Denied:
			p.Wrong = v.Text("write.refused")
		case kind != mail.Limit:
			p.Wrong = v.Text("write.unsure")
		}
		return showDraft(v, wire.StatusOf(kind), p)
	}
	n := web.Note{Kind: "ok", Text: v.Text("write.sent")}
	if sent.Again {
		n.Text = v.Text("write.again")
	}
	if sent.NoCopy != "" {
		n.Kind, n.Text = "look", n.Text+" "+v.Text("write.no-copy", "why", v.EnglishOr(sent.NoCopy, "write.no-copy-why"))
	}
	return v.RedirectWithNote(folderPath(v, cmp.Or(d.Folder, inbox)), n)
}
