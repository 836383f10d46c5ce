package customer

import (
	"cmp"
	"fmt"
	"io"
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

// messageRef returns the message identified by the request path.
func messageRef(req *web.Request) (client.MailRef, error) {
	ref := client.MailRef{Login: req.Login(), Folder: parseNumber(req.HTTP.PathValue("folder")), UID: parseNumber(req.HTTP.PathValue("uid"))}
	if ref.Folder == 0 || ref.UID == 0 {
		return ref, web.NotFound()
	}
	return ref, nil
}

// messagePage is the template data for one webmail message.
type messagePage struct {
	web.Frame
	folderNav
	Mail         wire.MailMessage
	PageURL      string
	Text         []textSegment // the body, unless AsHTML is set
	AsHTML       bool
	RemoteImages bool // the user chose to load remote images
}

// HasSpam reports whether the message is marked as spam.
func (p *messagePage) HasSpam() bool { return p.Mail.Spam }

func showMessage(req *web.Request) error {
	ref, err := messageRef(req)
	if err != nil {
		return err
	}
	p := &messagePage{PageURL: fmt.Sprintf("%s/%d", folderPath(req, ref.Folder), ref.UID), RemoteImages: req.Query("pictures") != ""}
	if p.folderNav, err = loadFolders(req); err != nil {
		return err
	}
	if p.Mail, err = req.API.MailMessage(req.Ctx, ref); mail.KindOf(err) == mail.NotFound {
		return req.RedirectWithNote(folderPath(req, ref.Folder), goneNote(req))
	} else if err != nil {
		return err
	}
	isPrefetch := req.HTTP.Method != http.MethodGet || req.HTTP.Header.Get("Sec-Purpose") != ""
	if !p.Mail.Seen && !isPrefetch && !req.InEmergencyInbox() {
		// Ignore errors, so that the message can be read even while the cluster cannot commit changes.
		_, _ = req.API.ActOnMail(req.Ctx, ref.Login, ref.Folder, wire.MailAction{Action: "seen", UIDs: []int64{ref.UID}, UIDValidity: p.Folder.UIDValidity})
	}
	p.Title, p.Current = cmp.Or(p.Mail.Subject, req.Text("quarantine.no-subject")), "mail"
	if p.AsHTML = p.Mail.HTML && req.Query("text") == ""; p.AsHTML {
		req.Writer.Header().Set("Content-Security-Policy", web.ContentSecurityPolicy+"; frame-src 'self'")
	} else {
		p.Text = splitLinks(p.Mail.Text)
	}
	return req.Render("customer-webmail-message", p)
}

// goneNote returns the note about a message that is no longer in its folder.
func goneNote(req *web.Request) web.Note {
	if req.InEmergencyInbox() {
		return web.Note{Kind: "look", Text: req.Text("inbox.message-gone")}
	}
	return web.Note{Kind: "look", Text: req.Text("message.gone")}
}

// textSegment is a run of plain text or a link in a message body.
type textSegment struct {
	Text string
	Link bool
}

var linkPattern = regexp.MustCompile(`https?://[^\s<>"]*[^\s<>".,;:!?)\]']`)

const maxLinks = 1000 // per message; later URLs are shown as plain text

// splitLinks splits text into plain segments and links, and removes control characters.
func splitLinks(text string) (out []textSegment) {
	text, offset := stripControls(text), 0
	for _, span := range linkPattern.FindAllStringIndex(text, maxLinks) {
		out, offset = append(out, textSegment{text[offset:span[0]], false}, textSegment{text[span[0]:span[1]], true}), span[1]
	}
	return append(out, textSegment{Text: text[offset:]})
}

// stripControls removes control and bidirectional control characters from a message body. Unlike web.Sanitize, it
// keeps newlines, tabs and the joiner characters that some scripts need.
func stripControls(text string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) {
			return -1
		}
		return r
	}, text)
}

// showMessageFrame serves a message's HTML for the iframe. The sandbox policy is sent as a header, so it also
// applies if the URL is opened directly.
func showMessageFrame(req *web.Request) error {
	ref, err := messageRef(req)
	if err != nil {
		return err
	}
	h, remoteImages := req.Writer.Header(), req.Query("pictures") != ""
	h.Set("Content-Security-Policy", wire.MailContentSecurityPolicy(remoteImages)) // set first, so that an error page can be shown in the frame too
	page, err := req.API.MailHTML(req.Ctx, ref, remoteImages)
	if err != nil {
		return err
	}
	h.Set("Content-Type", "text/html; charset=utf-8")
	h.Set("Referrer-Policy", "no-referrer")
	return streamBody(req, page)
}

func downloadSource(req *web.Request) error {
	ref, err := messageRef(req)
	if err != nil {
		return err
	}
	download, err := req.API.MailSource(req.Ctx, ref)
	return sendDownload(req, download, err)
}

func downloadAttachment(req *web.Request) error {
	ref, err := messageRef(req)
	part := parseNumber(req.HTTP.PathValue("part"))
	if err != nil || part == 0 {
		return web.NotFound()
	}
	download, err := req.API.Attachment(req.Ctx, ref, part)
	return sendDownload(req, download, err)
}

// sendDownload sends a file with headers that make the browser save it instead of displaying it. It returns err if
// that is not nil.
func sendDownload(req *web.Request, file client.Download, err error) error {
	if err != nil {
		return err
	}
	req.Writer.Header().Set("Content-Type", "application/octet-stream")
	req.Writer.Header().Set("Content-Disposition", wire.DownloadDisposition(file.Name))
	return streamBody(req, file)
}

// chunkWriteTimeout is the write timeout for each chunk of a download. A whole large file may take longer than the
// timeout for a page.
const chunkWriteTimeout = time.Minute

// streamBody copies src to the response and closes it. An error aborts the connection, so that the browser does not
// save a truncated file.
func streamBody(req *web.Request, src io.ReadCloser) error {
	defer src.Close()
	rc := http.NewResponseController(req.Writer)
	for {
		rc.SetWriteDeadline(time.Now().Add(chunkWriteTimeout))
		if _, err := io.CopyN(req.Writer, src, 32<<10); err == io.EOF {
			return nil
		} else if err != nil {
			panic(http.ErrAbortHandler)
		}
	}
}
