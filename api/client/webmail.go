package client

import (
	"context"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"strconv"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func mailPath(login mail.Login) string { return "/accounts/" + esc(login) + "/mail" }

func folderPath(login mail.Login, folder int64) string {
	return fmt.Sprintf("%s/folders/%d", mailPath(login), folder)
}

// MailRef identifies a message in an account's mailbox by folder ID and UID.
type MailRef struct {
	Login       mail.Login
	Folder, UID int64
}

func (p MailRef) path() string {
	return fmt.Sprintf("%s/letters/%d", folderPath(p.Login, p.Folder), p.UID)
}

// ListMail lists or searches the messages in a folder, one page at a time.
func (c *Client) ListMail(ctx context.Context, login mail.Login, folder int64, filter wire.MailQuery) (wire.MailList, error) {
	q := url.Values{"before": {strconv.FormatInt(filter.Before, 10)}, "limit": {strconv.Itoa(filter.Limit)}}
	add(q, "words", filter.Words)
	add(q, "in", filter.In)
	return c.get[wire.MailList](ctx, folderPath(login, folder)+"/letters", q)
}

// MailMessage returns a mailbox message, decoded for display. It does not mark the message as seen.
func (c *Client) MailMessage(ctx context.Context, msg MailRef) (wire.MailMessage, error) {
	return c.get[wire.MailMessage](ctx, msg.path(), nil)
}

// Download is a streamed response body. The caller must close it.
type Download struct {
	io.ReadCloser
	Name string // suggested file name
}

func (c *Client) download(ctx context.Context, path string, q url.Values) (Download, error) {
	resp, err := c.send(ctx, http.MethodGet, path, q, nil)
	if err != nil {
		return Download{}, err
	}
	_, params, _ := mime.ParseMediaType(resp.Header.Get("Content-Disposition")) // absent for MailHTML
	return Download{resp.Body, params["filename"]}, nil
}

// MailHTML returns a message as sanitized HTML, which must be served with the Content Security Policy from
// wire.MailContentSecurityPolicy.
func (c *Client) MailHTML(ctx context.Context, msg MailRef, remoteImages bool) (Download, error) {
	return c.download(ctx, msg.path()+"/html", url.Values{"remote_pictures": {strconv.FormatBool(remoteImages)}})
}

// MailSource returns the raw source of a mailbox message.
func (c *Client) MailSource(ctx context.Context, msg MailRef) (Download, error) {
	return c.download(ctx, msg.path()+"/source", nil)
}

// Attachment returns the attachment with the given part number.
func (c *Client) Attachment(ctx context.Context, msg MailRef, part int64) (Download, error) {
	return c.download(ctx, fmt.Sprintf("%s/files/%d", msg.path(), part), nil)
}

// Draft returns a prefilled reply to original, or a new message if original.UID is 0. If replyAll is true, the
// reply also goes to the other recipients.
func (c *Client) Draft(ctx context.Context, original MailRef, replyAll bool) (wire.Draft, error) {
	q := url.Values{"folder": {strconv.FormatInt(original.Folder, 10)}, "uid": {strconv.FormatInt(original.UID, 10)}, "all": {strconv.FormatBool(replyAll)}}
	return c.get[wire.Draft](ctx, mailPath(original.Login)+"/draft", q)
}

// ForwardDraft returns a prefilled message that forwards original with its attachments.
func (c *Client) ForwardDraft(ctx context.Context, original MailRef) (wire.DraftMessage, error) {
	return c.draftFrom(ctx, original, "forward")
}

// OpenDraft returns a message in the Drafts folder for editing.
func (c *Client) OpenDraft(ctx context.Context, saved MailRef) (wire.DraftMessage, error) {
	return c.draftFrom(ctx, saved, "edit")
}

func (c *Client) draftFrom(ctx context.Context, msg MailRef, mode string) (wire.DraftMessage, error) {
	q := url.Values{"folder": {strconv.FormatInt(msg.Folder, 10)}, "uid": {strconv.FormatInt(msg.UID, 10)}, "mode": {mode}}
	return c.get[wire.DraftMessage](ctx, mailPath(msg.Login)+"/draft", q)
}

// UploadFile uploads an attachment for SaveDraft or SendDraft, which must be called on the same node. contentType may
// be empty.
func (c *Client) UploadFile(ctx context.Context, login mail.Login, name, contentType string, content io.Reader) (wire.DraftFile, error) {
	return c.post[wire.DraftFile](ctx, mailPath(login)+"/uploads", url.Values{"name": {name}, "type": {contentType}}, content)
}

// SendMail is like SendDraft, for a message without attachments.
func (c *Client) SendMail(ctx context.Context, login mail.Login, d wire.Draft) (wire.DraftSent, error) {
	return c.SendDraft(ctx, login, wire.DraftMessage{Draft: d})
}
