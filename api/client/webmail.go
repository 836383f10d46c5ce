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

func mailPath(login mail.Login) string { return "/accounts/" + esc(string(login)) + "/mail" }

func folderPath(login mail.Login, folder int64) string {
	return fmt.Sprintf("%s/folders/%d", mailPath(login), folder)
}

// Place is where a message is in an account's folders.
type Place struct {
	Login       mail.Login
	Folder, UID int64
}

func (p Place) path() string {
	return fmt.Sprintf("%s/letters/%d", folderPath(p.Login, p.Folder), p.UID)
}

// Letters gives a stretch of a folder, or what is found in one.
func (c *Client) Letters(ctx context.Context, login mail.Login, folder int64, filter wire.LetterQuery) (wire.Letters, error) {
	q := url.Values{"before": {strconv.FormatInt(filter.Before, 10)}, "limit": {strconv.Itoa(filter.Limit)}}
	add(q, "words", filter.Words)
	add(q, "in", filter.In)
	return call[wire.Letters](ctx, c, http.MethodGet, folderPath(login, folder)+"/letters", q, nil)
}

// Letter gives a message as people read it. That does not mark it as seen.
func (c *Client) Letter(ctx context.Context, msg Place) (wire.Letter, error) {
	return call[wire.Letter](ctx, c, http.MethodGet, msg.path(), nil, nil)
}

// Download is an answer that is read while it comes. Its caller closes it.
type Download struct {
	io.ReadCloser
	Name string // under which it is saved
}

func (c *Client) download(ctx context.Context, path string, q url.Values) (Download, error) {
	resp, err := c.send(ctx, http.MethodGet, path, q, nil)
	if err != nil {
		return Download{}, err
	}
	_, params, _ := mime.ParseMediaType(resp.Header.Get("Content-Disposition")) // a page has none
	return Download{resp.Body, params["filename"]}, nil
}

// LetterPage gives a message as cleaned HTML, to be shown with wire.LetterPolicy.
func (c *Client) LetterPage(ctx context.Context, msg Place, remoteImages bool) (Download, error) {
	return c.download(ctx, msg.path()+"/html", url.Values{"remote_pictures": {strconv.FormatBool(remoteImages)}})
}

// LetterSource gives the whole message as it has come.
func (c *Client) LetterSource(ctx context.Context, msg Place) (Download, error) {
	return c.download(ctx, msg.path()+"/source", nil)
}

// LetterFile gives an attachment.
func (c *Client) LetterFile(ctx context.Context, msg Place, part int64) (Download, error) {
	return c.download(ctx, fmt.Sprintf("%s/files/%d", msg.path(), part), nil)
}

// Draft begins a message: the answer to one, or a new one where to has no UID. all: for its other recipients, too.
func (c *Client) Draft(ctx context.Context, original Place, replyAll bool) (wire.Draft, error) {
	q := url.Values{"folder": {strconv.FormatInt(original.Folder, 10)}, "uid": {strconv.FormatInt(original.UID, 10)}, "all": {strconv.FormatBool(replyAll)}}
	return call[wire.Draft](ctx, c, http.MethodGet, mailPath(original.Login)+"/draft", q, nil)
}
