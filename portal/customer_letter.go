package portal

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
)

// place is the message that the path names.
func (v *visit) place() (client.Place, error) {
	at := client.Place{Login: v.login(), Folder: number(v.r.PathValue("folder")), UID: number(v.r.PathValue("uid"))}
	if at.Folder == 0 || at.UID == 0 {
		return at, noPage()
	}
	return at, nil
}

type letterPage struct {
	Frame
	shelves
	Mail     wire.Letter
	Here     string    // its path
	Text     []passage // where it is shown as text
	AsPage   bool
	Pictures bool // from elsewhere are wanted
}

func customerLetter(v *visit) error {
	at, err := v.place()
	if err != nil {
		return err
	}
	p := &letterPage{Here: fmt.Sprintf("%s/%d", v.folderPath(at.Folder), at.UID), Pictures: v.query("pictures") != ""}
	if p.shelves, err = v.shelves(); err != nil {
		return err
	}
	if p.Mail, err = v.api.Letter(v.ctx, at); mail.KindOf(err) == mail.NotFound {
		return v.did(v.folderPath(at.Folder), Note{Kind: "look", Text: v.say("message.gone")})
	} else if err != nil {
		return err
	}
	// A browser that fetches a page in case it is wanted has not read it.
	if !p.Mail.Seen && v.r.Method == http.MethodGet && v.r.Header.Get("Sec-Purpose") == "" {
		// He reads it also while nothing can be changed.
		_, _ = v.api.ActOnLetters(v.ctx, at.Login, at.Folder, wire.LetterAction{Action: "seen", UIDs: []int64{at.UID}})
	}
	p.Title, p.Current = cmp.Or(p.Mail.Subject, v.say("quarantine.no-subject")), "mail"
	if p.AsPage = p.Mail.HTML && v.query("text") == ""; p.AsPage {
		v.w.Header().Set("Content-Security-Policy", policy+"; frame-src 'self'")
	} else {
		p.Text = passages(p.Mail.Text)
	}
	return v.show("customer-letter", p)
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
func customerLetterFrame(v *visit) error {
	at, err := v.place()
	if err != nil {
		return err
	}
	h, pictures := v.w.Header(), v.query("pictures") != ""
	h.Set("Content-Security-Policy", wire.LetterPolicy(pictures)) // an error is read in the frame, too
	page, err := v.api.LetterPage(v.ctx, at, pictures)
	if err != nil {
		return err
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Referrer-Policy", "no-referrer")
	return v.pass(page)
}

func customerLetterSource(v *visit) error {
	at, err := v.place()
	if err != nil {
		return err
	}
	return v.save(v.api.LetterSource(v.ctx, at))
}

func customerLetterFile(v *visit) error {
	at, err := v.place()
	part := number(v.r.PathValue("part"))
	if err != nil || part == 0 {
		return noPage()
	}
	return v.save(v.api.LetterFile(v.ctx, at, part))
}

// save answers with a file, which no browser shows.
func (v *visit) save(file client.Download, err error) error {
	if err != nil {
		return err
	}
	v.w.Header().Set("Content-Type", "application/octet-stream")
	v.w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": file.Name}))
	return v.pass(file)
}

// pieceTime is how long a browser may take over each piece of a file: all of a large one takes longer than a page may.
const pieceTime = time.Minute

// pass hands on an answer while it comes. Where that ends early the connection does, so that nobody keeps half a file.
func (v *visit) pass(from io.ReadCloser) error {
	defer from.Close()
	rc := http.NewResponseController(v.w)
	for {
		rc.SetWriteDeadline(time.Now().Add(pieceTime))
		if _, err := io.CopyN(v.w, from, 32<<10); err == io.EOF {
			return nil
		} else if err != nil {
			panic(http.ErrAbortHandler)
		}
	}
}

type writePage struct {
	Frame
	wire.Draft
	Wrong, Said string // why it was not sent, and the API's words for that
	Field       string // which of them is wrong
	Back        string
}

func (v *visit) showDraft(status int, p *writePage) error {
	p.Title, p.Current, p.Back = v.say("write.title"), "mail", v.base+"/mail"
	if p.UID != 0 {
		p.Title, p.Back = v.say("write.answer"), fmt.Sprintf("%s/%d", v.folderPath(p.Folder), p.UID)
	}
	return v.showAs("customer-write", status, p)
}

func customerWrite(v *visit) error {
	to := client.Place{Login: v.login(), Folder: number(v.query("folder")), UID: number(v.query("uid"))}
	d, err := v.api.Draft(v.ctx, to, v.query("all") != "")
	if err != nil {
		return err
	}
	if d.Text != "" {
		l, err := v.api.Letter(v.ctx, to)
		if err != nil {
			return err
		}
		d.Text = "\n\n" + v.wrote(&l.LetterHead) + "\n" + lines(d.Text)
	}
	return v.showDraft(http.StatusOK, &writePage{Draft: d})
}

// wrote is the line above a quotation. It is read on other days, so it has the whole date.
func (v *visit) wrote(l *wire.LetterHead) string {
	who := l.From.Address
	if l.From.Name != "" {
		who = l.From.Name + " <" + who + ">"
	}
	if who == "" {
		return v.say("write.quote")
	}
	at := l.Arrived.In(v.s.zone)
	day := fmt.Sprintf("%d %s %d", at.Day(), months[v.lang][at.Month()-1], at.Year())
	return v.say("write.wrote", "day", day, "hour", at.Format("15:04"), "who", plain(who))
}

// customerSend gives the form back as it was typed, whatever keeps the message from leaving.
func customerSend(v *visit) error {
	d := wire.Draft{Key: v.form("key"), From: v.form("from"), To: v.form("to"), Cc: v.form("cc"), Subject: v.form("subject"),
		Text: v.r.PostFormValue("text"), References: v.form("references"), Folder: number(v.form("folder")), UID: number(v.form("uid"))}
	sent, err := v.api.SendLetter(v.ctx, v.login(), d)
	if err != nil {
		kind := mail.KindOf(err)
		p := &writePage{Draft: d, Wrong: v.say("write.later"), Said: v.englishOr(v.tells(kind, err), errorKeys[kind.String()])}
		if kind != mail.Other && kind != mail.Broken && smtpReply.MatchString(err.Error()) {
			p.Said = v.localReply(err.Error())
		}
		switch field, _, _ := strings.Cut(err.Error(), ": "); {
		case kind == mail.Invalid && (field == "from" || field == "to" || field == "cc"):
			p.Wrong, p.Field = v.say("write.wrong-"+field), field
		case kind == mail.Invalid || kind == mail.Denied:
			p.Wrong = v.say("write.refused")
		case kind != mail.Limit:
			p.Wrong = v.say("write.unsure")
		}
		return v.showDraft(wire.StatusOf(kind), p)
	}
	n := Note{Kind: "ok", Text: v.say("write.sent")}
	if sent.Again {
		n.Text = v.say("write.again")
	}
	if sent.NoCopy != "" {
		n.Kind, n.Text = "look", n.Text+" "+v.say("write.no-copy", "why", v.englishOr(sent.NoCopy, "write.no-copy-why"))
	}
	return v.did(v.folderPath(cmp.Or(d.Folder, inbox)), n)
}
